//! `explain` prints the manual's page about an error code, such as `StackLocked`.
//!
//! The pages in `docs/reference/errors` are compiled into the program, so the command works offline. At the end of this file, the core
//! passes all error codes to the macro `pages`, so a code without a page does not compile.

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use clap::Args;

use crate::screen::terminal::Terminal;

#[derive(Args)]
pub struct Explain {
    /// The name of the error, such as `StackLocked`
    error: String,
}

impl Explain {
    pub fn run(self, terminal: &Terminal) -> Result<()> {
        let name = self.error.trim_end_matches(':');
        let Some(code) = Code::ALL.iter().find(|code| code.name().eq_ignore_ascii_case(name)) else {
            let error = Error::with_code(Code::InvalidInput, format!("cdkd has no error `{name}`"));
            let names = Code::ALL.iter().map(|code| code.name());
            return Err(match cdkd_core::error::nearest(name, names) {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None => error.hint("if it is an AWS error, see the documentation of the service"),
            });
        };
        terminal.print(page(*code));
        Ok(())
    }
}

macro_rules! pages {
    ($($name:ident)*) => {
        /// Returns the page that explains an error, in Markdown.
        const fn page(code: Code) -> &'static str {
            match code {
                $(Code::$name => include_str!(concat!("../../../../../docs/reference/errors/", stringify!($name), ".md")),)*
            }
        }
    };
}

cdkd_core::with_code_names!(pages);
