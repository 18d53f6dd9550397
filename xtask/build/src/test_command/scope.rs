//! Decides which tests a call of `cargo xtask test` runs.

/// The names of the end-to-end tests that count as quick.
const MAIN_PATHS: &str = include_str!("../../../../tests/e2e/main-paths.txt");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Scope {
    /// The tests of a plain `cargo test`, and the main path of each feature end to end.
    #[default]
    Quick,
    /// What [`Scope::Quick`] leaves out.
    Rest,
    All,
    /// All tests whose names contain this text.
    Named(String),
}

impl Scope {
    pub fn has_quick_tests(&self) -> bool {
        *self != Self::Rest
    }

    pub fn has_slow_tests(&self) -> bool {
        *self != Self::Quick
    }

    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Named(name) => Some(name),
            _ => None,
        }
    }

    /// Returns the arguments with which the program of the end-to-end tests runs its part of this scope.
    pub fn end_to_end_arguments(&self) -> Vec<&str> {
        match self {
            Self::Quick => ["--exact"].into_iter().chain(main_paths()).collect(),
            Self::Rest => {
                ["--exact"].into_iter().chain(main_paths().flat_map(|test| ["--skip", test])).collect()
            }
            Self::All => Vec::new(),
            Self::Named(name) => vec![name],
        }
    }
}

fn main_paths() -> impl Iterator<Item = &'static str> {
    MAIN_PATHS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns how many end-to-end tests are no main paths. Fails if a main path is not among the tests.
pub(super) fn count_other_paths(tests: &[String]) -> Result<usize, String> {
    if let Some(missing) = main_paths().find(|path| tests.iter().all(|test| test != path)) {
        return Err(format!("tests/e2e/main-paths.txt lists `{missing}`, but no test has that name"));
    }
    Ok(tests.len() - main_paths().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_skips_just_the_tests_that_are_quick() {
        let quick = Scope::Quick.end_to_end_arguments();
        let mut skipped = Scope::Rest.end_to_end_arguments();
        assert_eq!(skipped.len(), 2 * quick.len() - 1);

        skipped.retain(|argument| *argument != "--skip");
        assert_eq!(skipped, quick);
    }

    #[test]
    fn a_main_path_that_was_renamed_is_reported() {
        let mut tests: Vec<String> = main_paths().chain(["other::test"]).map(str::to_owned).collect();
        assert_eq!(count_other_paths(&tests), Ok(1));

        let renamed = tests.remove(0);
        assert!(count_other_paths(&tests).unwrap_err().contains(&renamed));
    }
}
