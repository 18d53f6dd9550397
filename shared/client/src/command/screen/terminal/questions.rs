//! Asks the user, and reads the answer from the standard input. Start at `Terminal::confirm`.

use std::io::{self, IsTerminal as _, Write as _};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use super::Terminal;

impl Terminal {
    /// Asks a question, and returns the response.
    pub fn ask(&self, question: &str) -> Result<String> {
        let failed = |error: io::Error| {
            Error::with_code(Code::FileUnusable, format!("could not ask a question on the terminal: {error}"))
        };
        self.clear();
        let question = self.progress_style.render(self.progress_style.fit(question).trim_end());
        write!(io::stderr(), "{question} ").map_err(failed)?;
        io::stderr().flush().map_err(failed)?;
        let mut response = String::new();
        io::stdin().read_line(&mut response).map_err(failed)?;
        Ok(response.trim().to_owned())
    }

    /// Asks a yes-or-no question, and returns whether the answer is yes. It asks whenever the standard input is a
    /// terminal, even if `can_ask` is false because the output is redirected.
    ///
    /// # Errors
    /// Fails with `NotConfirmed` if the standard input is no terminal.
    pub fn confirm(&self, question: &str) -> Result<bool> {
        if !io::stdin().is_terminal() {
            let error = Error::with_code(
                Code::NotConfirmed,
                "this command needs a confirmation, but there is no terminal to prompt on",
            );
            return Err(error.hint("add `--yes`"));
        }
        let is_confirmed = is_yes(&self.ask(&format!("{question} [y/N] "))?);
        if !is_confirmed {
            self.note("Cancelled.");
        }
        Ok(is_confirmed)
    }
}

pub fn is_yes(response: &str) -> bool {
    ["y", "yes"].contains(&response.to_lowercase().as_str())
}
