//! What has to be true after each deploy. That nothing is wrongly refused is decided in `refusals.rs`.

pub mod data;
pub mod equal;
pub mod live;
pub mod plan;
pub mod restored;

use crate::Result;

/// Returns an error that lists the faults, if there are any.
fn none(title: &str, faults: &[String]) -> Result<()> {
    if faults.is_empty() { Ok(()) } else { Err(format!("{title}:\n  {}", faults.join("\n  "))) }
}
