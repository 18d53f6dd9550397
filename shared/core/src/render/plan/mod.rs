//! Renders the [views](crate::stack_plan::view) of plans as text, as Markdown and as a page. Equal views give equal bytes.

mod grantees;
mod groups;
mod hotfixes;
mod lines;
mod markdown;
mod new_stack;
mod page;
pub(crate) mod permission;
mod readable;
mod summary;
mod text;
mod without_moves;
mod words;

pub use markdown::{failure_as_markdown, markdown};
pub use page::page;
pub use text::{Remarks, report, report_in, security, security_in, text};
pub use without_moves::without_moves;
