//! Plays more sequences than a test has time for: `cdkd-simulation [COUNT [FIRST SEED]]`.

#![allow(clippy::print_stdout, reason = "it is what it is for")]

use std::process::ExitCode;

fn main() -> ExitCode {
    let numbers: Result<Vec<u64>, _> = std::env::args().skip(1).map(|argument| argument.parse()).collect();
    let (count, first) = match numbers.as_deref() {
        Ok([]) => (100_000, 0),
        Ok(&[count]) => (count, 0),
        Ok(&[count, first]) => (count, first),
        _ => {
            println!("usage: cdkd-simulation [COUNT [FIRST SEED]]");
            return ExitCode::FAILURE;
        }
    };
    match cdkd_simulation::search(first..first.saturating_add(count), None) {
        Ok(outcomes) => {
            println!("{count} sequences keep all invariants; their runs: {outcomes:?}");
            ExitCode::SUCCESS
        }
        Err(found) => {
            println!("{found}");
            ExitCode::FAILURE
        }
    }
}
