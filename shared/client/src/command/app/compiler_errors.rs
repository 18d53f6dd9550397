//! Picks the error lines of a compiler or interpreter, such as `bin/app.ts(3,7): error TS2322: …`, out of the output of a synthesis.
//!
//! `plan --markdown` puts these lines into a comment on a pull request. A CI runner masks secrets in its log but not in a comment, so only
//! the errors are copied, and values that look like secrets are masked here.

/// How many lines are kept. The first errors usually cause the later ones.
const MAX_LINES: usize = 12;

/// A variable with one of these words in its name may be a secret.
const SECRET_WORDS: [&str; 5] = ["SECRET", "TOKEN", "PASSWORD", "KEY", "CREDENTIAL"];
/// Shorter values, such as `true`, are not masked, because they also occur in the output by chance.
const SHORTEST_SECRET: usize = 8;

#[derive(Default)]
pub struct CompilerErrors {
    lines: Vec<String>,
    /// Whether the last error ended with a colon, so that the indented lines below it list its causes.
    is_in_list: bool,
}

impl CompilerErrors {
    pub fn add(&mut self, line: &str) {
        let text = line.trim();
        let is_indented = line.starts_with(char::is_whitespace);
        if !is_indented || is_library_noise(text) {
            self.is_in_list = false;
        }

        let is_relevant = self.is_in_list || is_about_error(text);
        if is_relevant && self.lines.len() < MAX_LINES {
            self.lines.push(text.to_owned());
            if text.ends_with(':') {
                self.is_in_list = true;
            }
        }
    }

    /// Returns the lines, with `***` in place of the value of each environment variable that may be a secret.
    pub fn masked(&self, variables: impl Iterator<Item = (String, String)>) -> Vec<String> {
        let mut lines = self.lines.clone();
        for (name, value) in variables {
            let name = name.to_uppercase();
            if value.len() >= SHORTEST_SECRET && SECRET_WORDS.iter().any(|word| name.contains(word)) {
                lines = lines.iter().map(|line| line.replace(&value, "***")).collect();
            }
        }
        lines
    }
}

/// Whether a line belongs to a stack trace, or only names a source location in a library.
fn is_library_noise(line: &str) -> bool {
    let is_path_in_package = line.contains("node_modules/") && !line.contains(' ');
    let is_trace = ["at ", "...", "File \"<"].iter().any(|start| line.starts_with(start));
    is_trace || is_path_in_package || line.contains("site-packages")
}

fn is_about_error(line: &str) -> bool {
    if is_library_noise(line) {
        return false;
    }

    let has_error_word_near_start = line.split_whitespace().take(6).any(is_error_word);
    // CDK puts the name of an error between guillemets.
    let is_error_of_cdk = line.trim_start_matches('[').starts_with('«');
    has_error_word_near_start || is_error_of_cdk || begins_with_source_location(line)
}

/// Whether a word is one such as `error`, `[ERROR]`, `NameError:` or `Exception`.
fn is_error_word(word: &str) -> bool {
    let word = word.trim_matches(['[', ']', ':']).to_lowercase();
    word.ends_with("error") || word.ends_with("exception")
}

/// Whether a line begins with a source location: `File "app.py"` in Python, or `main.go:12` in Go and Node.js.
fn begins_with_source_location(line: &str) -> bool {
    if line.starts_with("File \"") {
        return true;
    }

    let first_word = line.split(' ').next().unwrap_or_default();
    let Some((file, line_number)) = first_word.split_once(':') else { return false };
    let Some((_, extension)) = file.rsplit_once('.') else { return false };
    extension.starts_with(|letter: char| letter.is_ascii_lowercase())
        && line_number.starts_with(|letter: char| letter.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_each_language_of_cdk_are_kept_and_nothing_else() {
        for line in [
            "lib/api.ts(12,5): error TS2322: Type 'string' is not assignable to type 'number'.",
            "lib/api.ts:12:5 - error TS2322: Type 'string' is not assignable to type 'number'.",
            "/home/runner/app/app.js:3",
            "ReferenceError: stack is not defined",
            "✘ [ERROR] Could not resolve \"lodash\"",
            "[Error at /Web/Queue] the name is too long",
            "File \"/app/app.py\", line 3, in <module>",
            "NameError: name 'stack' is not defined",
            "[ERROR] /app/src/Main.java:[7,9] cannot find symbol",
            "Exception in thread \"main\" java.lang.IllegalStateException: no region",
            "Program.cs(9,13): error CS0103: The name 'stack' does not exist",
            "./app.go:14:2: undefined: stack",
        ] {
            assert!(is_about_error(line), "{line}");
        }
        for line in [
            "Bundling asset Web/Code",
            "at new Error (node:internal)",
            "password: hunter22",
            "10.0.0.1:80",
            "",
        ] {
            assert!(!is_about_error(line), "{line}");
        }
    }

    #[test]
    fn a_failed_validation_is_kept_with_its_causes() {
        let mut errors = CompilerErrors::default();
        for line in [
            "/app/node_modules/aws-cdk-lib/core/lib/private/synthesis.js:2",
            "[«ValidationFailedWithErrors» Validation failed with the following errors:",
            "  [Web/Api] The REST API doesn't contain any methods",
            "    ...aws-cdk-lib, node internals...",
            "  what the app has logged",
        ] {
            errors.add(line);
        }
        assert_eq!(errors.lines.len(), 2, "{:?}", errors.lines);
        assert_eq!(errors.lines[1], "[Web/Api] The REST API doesn't contain any methods");
    }

    #[test]
    fn the_secrets_of_the_job_are_masked() {
        let mut errors = CompilerErrors::default();
        errors.add("  Error: 401 for npm_0123456789 in eu-west-1");

        let variables = [("NPM_TOKEN", "npm_0123456789"), ("AWS_REGION", "eu-west-1")];
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(errors.masked(variables), ["Error: 401 for *** in eu-west-1"]);
    }
}
