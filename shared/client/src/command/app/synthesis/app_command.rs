//! Parses the command that runs an app (`app` in `cdk.json`), if it is a simple Node.js command.
//!
//! A parsed command allows two shortcuts: the app can run in parallel with its `tsc` type check, and `watch` can start the app's process
//! before the user saves a file. Any other command is run as it is.

/// A command such as `npx tsc && npx tsx bin/shop.ts`.
#[derive(Debug, PartialEq, Eq)]
pub struct AppCommand {
    /// The arguments of `tsc`, which may be empty. It is `None` if the command does not run `tsc` first.
    pub tsc: Option<Vec<String>>,
    /// The part that starts Node.js, such as `npx ts-node --prefer-ts-exts`.
    runner: String,
    /// The first module of the app.
    pub entry: String,
}

/// The flags of `node`, `tsx` and `ts-node` that load none of the user's code before the entry module.
const HARMLESS_FLAGS: [&str; 6] =
    ["--enable-source-maps", "--no-warnings", "--prefer-ts-exts", "--swc", "--transpile-only", "-T"];

impl AppCommand {
    /// Returns `None` for any other language, and for a command with anything that a shell would interpret.
    pub fn parse(command: &str) -> Option<Self> {
        let (tsc, node_command) = match command.split_once("&&") {
            Some((first, second)) => (Some(tsc_arguments(first)?), second),
            None => (None, command),
        };

        let words = plain_words(node_command)?;
        let (entry, runner) = words.split_last()?;
        if entry.starts_with('-') || !is_harmless_runner(runner) {
            return None;
        }
        Some(Self { tsc, runner: runner.join(" "), entry: (*entry).to_owned() })
    }

    pub fn without_tsc(&self) -> String {
        format!("{} {}", self.runner, self.entry)
    }

    /// Returns the command without `tsc`, and with a script that runs before the first module. `script` has to be quoted.
    pub fn with_preload(&self, script: &str) -> String {
        format!("{} --require {script} {}", self.runner, self.entry)
    }
}

/// Returns the arguments of `tsc` or `tsc --noEmit`, and `None` for any other command.
fn tsc_arguments(command: &str) -> Option<Vec<String>> {
    let words = plain_words(command)?;
    match without_launcher(&words) {
        ["tsc"] => Some(Vec::new()),
        ["tsc", "--noEmit"] => Some(vec!["--noEmit".to_owned()]),
        _ => None,
    }
}

/// Whether the words start `node`, `ts-node` or `tsx` without loading any of the user's code.
fn is_harmless_runner(words: &[&str]) -> bool {
    match without_launcher(words) {
        ["ts-node", "-P" | "--project", _, flags @ ..] | ["node" | "ts-node" | "tsx", flags @ ..] => {
            flags.iter().all(|flag| HARMLESS_FLAGS.contains(flag))
        }
        _ => false,
    }
}

/// Splits a command into words. Returns `None` if it has a character that a shell might interpret.
fn plain_words(command: &str) -> Option<Vec<&str>> {
    let is_plain = command.chars().all(|letter| letter.is_alphanumeric() || " -./@_".contains(letter));
    is_plain.then(|| command.split_whitespace().collect())
}

/// Strips a leading `npx` or `pnpm exec`.
fn without_launcher<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    match words {
        ["npx", "-y" | "--yes", rest @ ..] | ["npx", rest @ ..] | ["pnpm", "exec", rest @ ..] | rest => rest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_load_nothing_before_the_app_are_recognized() {
        let table = [
            ("npx tsc && npx tsx bin/shop.ts", Some("npx tsx --require X bin/shop.ts")),
            (
                "npx ts-node --prefer-ts-exts bin/a.ts",
                Some("npx ts-node --prefer-ts-exts --require X bin/a.ts"),
            ),
            (
                "pnpm exec ts-node -P tsconfig.json a.ts",
                Some("pnpm exec ts-node -P tsconfig.json --require X a.ts"),
            ),
            ("node  bin/a.js ", Some("node --require X bin/a.js")),
            ("python3 app.py", None),
            ("node -r dotenv/config a.js", None),
            ("node --env-file=.env a.js", None),
            ("STAGE=$(cat stage) node a.js", None),
            ("npm run build && node a.js", None),
            ("npx tsc && node a.js && node b.js", None),
            ("node a.js prod", None),
            ("node", None),
            ("", None),
        ];
        for (command, expected) in table {
            let found = AppCommand::parse(command).map(|command| command.with_preload("X"));
            assert_eq!(found.as_deref(), expected, "{command}");
        }
    }
}
