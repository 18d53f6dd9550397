//! Finds in the arguments of `cdkdctl` what the emulator has to be prepared for. `cdkdctl` itself checks them later.

use std::path::{Path, PathBuf};

use super::app::{self, Stack};

/// The commands that run an app, and send its stacks to an installation.
const DEPLOYING: [&str; 6] = ["deploy", "diff", "import", "plan", "publish-assets", "watch"];
/// The commands that can reach several accounts at once.
const FOR_SEVERAL_ACCOUNTS: [&str; 3] = ["deploy", "diff", "plan"];
/// The options that change which stacks an app has.
const OF_APP: [&str; 5] = ["--app", "-a", "--context", "-c", "--region"];
/// The other options whose value may look like a command, an app or a stack.
const WITH_VALUE: [&str; 10] = [
    "--allow-data-loss",
    "--app-name",
    "--moves",
    "--output",
    "-o",
    "--profile",
    "--recreate",
    "--role-arn",
    "--take-over",
    "--to",
];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    /// All arguments but `--profile`.
    pub arguments: Vec<String>,
    pub profile: Option<String>,
    command: Option<String>,
    /// The folder of an app, or a cloud assembly.
    app: Option<PathBuf>,
    app_options: Vec<String>,
    /// The arguments that may name stacks.
    pub names: Vec<String>,
}

impl CommandLine {
    pub fn parse(arguments: &[String]) -> Self {
        let mut line = Self::default();
        let mut rest = arguments.iter();

        while let Some(argument) = rest.next() {
            let (option, attached) = match argument.split_once('=') {
                Some((option, value)) if option.starts_with("--") => (option, Some(value)),
                _ => (argument.as_str(), None),
            };
            let mut words = vec![argument.clone()];
            if attached.is_none() && (OF_APP.contains(&option) || WITH_VALUE.contains(&option)) {
                words.extend(rest.next().cloned());
            }

            if option == "--profile" {
                line.profile = attached.map(str::to_owned).or_else(|| words.get(1).cloned());
                continue;
            }
            if option == "--" {
                // The rest is a command of the user's.
                words.extend(rest.by_ref().cloned());
            } else if OF_APP.contains(&option) || option.starts_with("-c") || option.starts_with("-a") {
                line.app_options.extend(words.clone());
            } else if !option.starts_with('-') {
                line.add_positional(argument);
            }
            line.arguments.extend(words);
        }
        line
    }

    fn add_positional(&mut self, argument: &str) {
        if self.command.is_none() {
            self.command = Some(argument.to_owned());
        } else if self.app.is_none() && is_app(Path::new(argument)) {
            self.app = Some(argument.into());
        } else {
            self.names.push(argument.to_owned());
        }
    }

    /// Whether `cdkdctl` only prints a text, for which it needs no emulator.
    pub fn asks_for_help(&self) -> bool {
        let mut own_arguments = self.arguments.iter().take_while(|argument| *argument != "--");
        self.command.is_none()
            || self.is_one_of(&["completions", "explain", "help"])
            || own_arguments.any(|argument| argument == "--help" || argument == "-h")
    }

    pub fn deploys_app(&self) -> bool {
        self.is_one_of(&DEPLOYING)
    }

    pub fn is_one_of(&self, commands: &[&str]) -> bool {
        self.command.as_deref().is_some_and(|command| commands.contains(&command))
    }

    /// Returns the folder in which the app has its `cdk.json`.
    pub fn app_folder(&self) -> PathBuf {
        match &self.app {
            Some(app) if app.join("cdk.json").is_file() => app.clone(),
            Some(assembly) => assembly.with_file_name(""),
            None => PathBuf::new(),
        }
    }

    /// Returns the arguments with which `cdkdctl` lists the stacks of the same app.
    pub fn list_arguments(&self) -> Vec<String> {
        let mut arguments = vec!["list".to_owned(), "--json".to_owned()];
        arguments.extend(self.app.iter().map(|app| app.to_string_lossy().into_owned()));
        arguments.extend(self.app_options.clone());
        arguments
    }

    /// Without names, `cdkdctl` selects only the stacks of one account. This names those of all, and returns whether it has.
    pub fn select_all_accounts(&mut self, stacks: &[Stack]) -> bool {
        let has_selection = app::first_named(stacks, &self.names).is_some();
        if has_selection || !self.is_one_of(&FOR_SEVERAL_ACCOUNTS) || app::accounts(stacks).len() < 2 {
            return false;
        }

        // Stages have to be named.
        let mut paths: Vec<String> = stacks.iter().map(|stack| stack.path.clone()).collect();
        paths.retain(|path| !path.contains('/'));
        if paths.is_empty() {
            return false;
        }

        self.arguments.retain(|argument| argument != "--all");
        self.arguments.extend(paths);
        true
    }
}

fn is_app(path: &Path) -> bool {
    let is_zip = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("zip"));
    path.join("cdk.json").is_file() || path.join("manifest.json").is_file() || is_zip && path.is_file()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::app::Environment;

    fn parse(line: &str) -> CommandLine {
        CommandLine::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_list_gets_the_app_and_its_options() {
        let app = "../tests/apps/webapp/cdk.out";
        let line = parse(&format!(
            "--profile prod deploy -c a=b -o {app}.changed --yes {app} --region=eu-west-1 Web"
        ));

        assert_eq!(line.list_arguments(), ["list", "--json", app, "-c", "a=b", "--region=eu-west-1"]);
        assert_eq!(line.app_folder(), Path::new("../tests/apps/webapp"));
        assert_eq!(line.names, ["Web"]);
        assert_eq!(line.profile.as_deref(), Some("prod"));
        assert_eq!(line.arguments[0], "deploy");
    }

    #[test]
    fn the_command_of_the_user_stays_as_it_is() {
        let line = parse("local exec Api/Handler -- aws --profile prod --help");

        assert_eq!(line.arguments.join(" "), "local exec Api/Handler -- aws --profile prod --help");
        assert!(!line.asks_for_help());
    }

    #[test]
    fn all_accounts_are_selected_unless_stacks_are_named() {
        let stack = |path: &str, account: &str| Stack {
            path: path.to_owned(),
            name: path.replace('/', "-"),
            environment: Environment { account: account.to_owned(), ..Environment::default() },
        };
        let stacks =
            [stack("Dev", "111122223333"), stack("Prod", "444455556666"), stack("Qa/Api", "111122223333")];

        for (given, expected) in [
            ("deploy", "deploy Dev Prod"),
            ("diff --all", "diff Dev Prod"),
            ("deploy --app-name Dev", "deploy --app-name Dev Dev Prod"),
            ("deploy Qa/*", "deploy Qa/*"),
            ("watch", "watch"),
        ] {
            let mut line = parse(given);
            line.select_all_accounts(&stacks);
            assert_eq!(line.arguments.join(" "), expected);
        }
    }
}
