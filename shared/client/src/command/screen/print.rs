//! Implements `--print`, with which a command changes nothing, and prints the equivalent AWS CLI commands instead.
//!
//! Most commands of `cdkdctl` either start a state machine or invoke a Lambda function, so there is a helper for each.

use cdkd_client::{Client, Machine};
pub use cdkd_core::text::quoted;
use serde_json::Value;

use crate::config::Config;
use crate::screen::terminal::Terminal;

/// Prints a shell command. An `aws` command gets the profile as an option, because credentials in the environment would override
/// `AWS_PROFILE`.
pub fn command(config: &Config, terminal: &Terminal, line: &str) {
    match (&config.profile, line.strip_prefix("aws ")) {
        (Some(profile), Some(rest)) => terminal.print(&format!("aws --profile {} {rest}", quoted(profile))),
        _ => terminal.print(line),
    }
}

/// Prints the command that starts a run.
pub fn start(config: &Config, terminal: &Terminal, client: &Client, machine: Machine, input: &Value) {
    let arn = client.machine(machine);
    let input = quoted(&input.to_string());
    let line = format!("aws stepfunctions start-execution --state-machine-arn {arn} --input {input}");
    command(config, terminal, &line);
}

/// Prints the command that invokes a function.
pub fn invoke(config: &Config, terminal: &Terminal, function: &str, payload: &Value) {
    let payload = quoted(&payload.to_string());
    let line = format!(
        "aws lambda invoke --function-name {function} --cli-binary-format raw-in-base64-out --payload {payload} /dev/stdout"
    );
    command(config, terminal, &line);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_quoted_for_a_shell() {
        let table =
            [("a-b/c", "a-b/c"), ("", "''"), ("a b", "'a b'"), ("it's", "'it'\\''s'"), ("$(x)", "'$(x)'")];
        for (text, expected) in table.into_iter().chain([("a\n::b ##[c", "'a\n''::b ##''[c'")]) {
            assert_eq!(quoted(text), expected);
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_shell_reads_a_quoted_text_as_it_was() {
        let texts = [
            "it's\r",
            "$(echo ran) #1",
            "\x1b'; echo ran; '\n",
            "\\\u{202e}7%s\"`a`",
            "\r::a\n ::b ##[c",
            "=sh",
        ];
        let words: Vec<String> = texts.into_iter().map(quoted).collect();
        assert!(!words.concat().contains(cdkd_core::text::is_unprintable) && !words.concat().contains("$'"));

        let script = format!("printf '%s|' {}", words.join(" "));
        let output = std::process::Command::new("/bin/sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), texts.join("|") + "|");
    }
}
