//! Runs the programs that test or lint something, and reports how they ended.

#![allow(clippy::print_stdout, reason = "a command line tool talks to its terminal")]

use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

/// The exit code with which `unittest` of Python 3.12 and later says that no test has the name.
const NO_TESTS: i32 = 5;

pub(crate) struct Check {
    pub name: String,
    pub command: Command,
}

pub(crate) struct Outcome {
    name: String,
    succeeded: bool,
    seconds: f32,
    /// How many tests have run. A linter has none.
    tests: Option<usize>,
    output: String,
}

impl Check {
    /// Runs the check, and shows its output as it comes.
    pub fn run_aloud(self) -> Outcome {
        self.run(|line| println!("{line}"))
    }

    pub fn run_quietly(self) -> Outcome {
        self.run(|_| {})
    }

    fn run(self, show: fn(&str)) -> Outcome {
        let start = Instant::now();
        let (code, output) = match capture(self.command, show) {
            Ok((status, output)) => (status.code(), output),
            Err(error) => (None, error.to_string()),
        };
        let tests = count_tests(&output);
        let succeeded = code == Some(0) || (code, tests) == (Some(NO_TESTS), Some(0));
        Outcome { name: self.name, succeeded, seconds: start.elapsed().as_secs_f32(), tests, output }
    }
}

/// Runs a program, passes each line that it prints to `show`, and returns all of them.
pub fn capture(mut command: Command, show: impl Fn(&str)) -> io::Result<(ExitStatus, String)> {
    // Both outputs go into one pipe, so that their lines stay in order.
    let (reader, writer) = io::pipe()?;
    let mut child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The pipe ends when nobody can write to it any more.
    drop(command);
    let mut output = String::new();
    for line in BufReader::new(reader).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        show(&line);
        output.extend([line.as_str(), "\n"]);
    }
    Ok((child.wait()?, output))
}

fn count_tests(output: &str) -> Option<usize> {
    output
        .lines()
        .filter_map(|line| {
            line.strip_prefix("running ")
                .or(line.strip_prefix("Ran "))?
                .split_once(" test")?
                .0
                .parse::<usize>()
                .ok()
        })
        .reduce(|sum, count| sum + count)
}

/// Prints a line for each check, and why some have failed. Fails if any has, or if no test has the name that was asked for.
pub(crate) fn report(outcomes: &[Outcome], wanted: Option<&str>) -> Result<(), String> {
    for Outcome { name, succeeded, seconds, tests, .. } in outcomes {
        if *tests != Some(0) || !succeeded {
            let word = if *succeeded { "ok" } else { "FAILED" };
            let tests = tests.map_or_default(|count| format!("{count} tests"));
            println!("{word:8}{name:48}{tests:>10}{seconds:8.1} s");
        }
    }
    // The causes come last, because many logs show only their end.
    let failed: Vec<&Outcome> = outcomes.iter().filter(|outcome| !outcome.succeeded).collect();
    for Outcome { name, output, .. } in &failed {
        println!("== {name}");
        output.lines().filter(|line| !line.ends_with("... ok")).for_each(|line| println!("{line}"));
    }
    if !failed.is_empty() {
        let names: Vec<&str> = failed.iter().map(|outcome| outcome.name.as_str()).collect();
        return Err(format!("these checks have failed: {}", names.join(", ")));
    }
    match outcomes.iter().filter_map(|outcome| outcome.tests).sum::<usize>() {
        0 => Err(format!("no test has `{}` in its name", wanted.unwrap_or_default())),
        count => {
            println!("{count} passed, 0 failed");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(script: &str) -> Outcome {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Check { name: "sample".to_owned(), command }.run_quietly()
    }

    #[test]
    fn a_run_passes_only_if_tests_have_run_and_nothing_has_failed() {
        let one = "echo running 1 test";
        let none = "echo Ran 0 tests in 0s >&2; exit 5";
        assert_eq!(report(&[outcome(one), outcome(none)], Some("e24")), Ok(()));
        assert!(report(&[outcome(none)], Some("e99")).unwrap_err().contains("`e99`"));
        assert!(report(&[outcome(one), outcome("exit 5")], None).unwrap_err().contains("sample"));
    }
}
