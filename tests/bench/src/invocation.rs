//! Runs a program that measures functions. Its only argument is a task, and it prints its measurements.

#![allow(clippy::print_stdout, reason = "it is what it is for")]

use std::time::Duration;

use cdkd_aws::edge::{self, StartupError};
use cdkd_aws::{Invocation, system};
use serde_json::Value;

/// The longest time that Lambda allows an invocation.
const LIMIT: Duration = Duration::from_mins(15);

/// Reads the task, passes it to `work` with clients for the AWS that the environment names, and prints the result.
///
/// # Errors
/// Returns any error, because a bench does not handle them.
pub fn run<F: Future<Output = Result<Value, StartupError>>>(
    work: impl FnOnce(Value, Invocation) -> F,
) -> Result<(), StartupError> {
    let argument = std::env::args().nth(1).ok_or("what to do?")?;
    let task: Value = serde_json::from_str(&argument)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        let (aws, settings) = edge::connect().map_err(|error| told(&error))?;
        let deadline = system::now() + LIMIT;
        work(task, Invocation::new(aws, settings, deadline, "bench".to_owned())).await
    });
    println!("{}", done?);
    Ok(())
}

/// Converts an error. The text contains its code and its hint.
pub fn told(error: &cdkd_core::Error) -> StartupError {
    error.cause().to_string().into()
}
