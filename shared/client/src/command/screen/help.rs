//! Arranges the output of `-h` and `--help`.
//!
//! `cdkdctl` has many commands and options, so the tables here sort them under headings, and choose the everyday ones that `-h` shows.
//! `--help` shows all except the hidden ones.

use std::fmt::Write as _;

use clap::{Arg, ArgAction, Command};

/// Words with spaces between them.
type SpacedNames = &'static str;

const COMMANDS_BY_HEADING: [(&str, SpacedNames); 5] = [
    ("Deploy", "deploy plan watch cancel rollback destroy list synth local publish-assets"),
    ("Inspect", "status outputs logs history runs resources uses graph timeline drift explain"),
    ("Migrate", "adopt import release"),
    ("Maintain", "scrub gc unlock state"),
    ("Set up", "install bootstrap doctor verify uninstall completions"),
];
/// The commands that `-h` lists.
const EVERYDAY_COMMANDS: SpacedNames =
    "deploy plan watch cancel rollback destroy list status outputs logs history drift adopt install doctor";

/// The groups of the commands that have many options. The other options of a command come first, under "Options".
const OPTIONS_BY_HEADING: [(&str, SpacedNames); 7] = [
    (
        "App and stacks",
        "app context output all exclusively region app-name role-path strict ignore-no-stacks",
    ),
    (
        "Settings of stacks",
        "parameter no-previous-parameters tags notification-arns expire-in use-cdk-bootstrap-assets",
    ),
    (
        "Approval and data",
        "yes require-approval allow-change refuse-data-loss allow-data-loss allow-older-commit take-over plan dry-run",
    ),
    ("Resources", "moves adopt import-existing-resources recreate prune retain retain-all"),
    ("References between stacks", "update-consumers retire-exports no-cfn-fallback"),
    ("Failures", "no-rollback rollback rollback-trigger-alarm-arns monitoring-time-minutes"),
    ("Waiting and concurrency", "wait-in-line supersede settled no-early-creates stack-concurrency"),
];
const COMMANDS_WITH_OPTION_HEADINGS: SpacedNames = "deploy watch plan rollback destroy import";
/// The options under a heading that `-h` shows. It always shows the options that have no heading.
const EVERYDAY_OPTIONS: SpacedNames = "context all exclusively parameter yes allow-data-loss plan dry-run moves prune \
    retain no-rollback wait-in-line profile json verbose";

/// Pairs of commands and the options that are hidden for them, because they exist only for compatibility or have no effect there.
const HIDDEN_OPTIONS: [(SpacedNames, SpacedNames); 8] = [
    ("deploy watch plan import", "recreate-via-cc-api recreate-via-sdk-provider"),
    ("deploy watch", "force hotswap hotswap-fallback watch"),
    ("deploy", "no-logs"),
    ("watch", "plan dry-run role-path print"),
    ("import", "role-path expire-in"),
    (
        "list destroy outputs drift rollback cancel history resources uses unlock scrub adopt release state",
        "output",
    ),
    ("list synth", "print role-arn"),
    ("explain completions", "quiet json print profile role-arn verbose ci no-color"),
];

fn lists_name(names: SpacedNames, name: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// Arranges the help of all commands. It does not change what they accept.
pub fn arrange(root: Command) -> Command {
    let short_list = list_of_commands(&root, |name| lists_name(EVERYDAY_COMMANDS, name));
    let long_list = list_of_commands(&root, |_| true);

    let help = Arg::new("help").short('h').long("help").action(ArgAction::Help).global(true);
    let mut root = root
        .disable_help_flag(true)
        .arg(
            help.help("Shows the everyday commands and options; `--help` shows all")
                .long_help("Shows this help; `-h` shows a short one"),
        )
        .mut_args(|option| option.help_heading("Global options"))
        .before_help(short_list)
        .before_long_help(long_list)
        .help_template("{about}\n\nUsage: {usage}\n\n{before-help}Global options:\n{options}");

    // `build` copies the global options into each subcommand, so that they can be arranged there too.
    root.build();
    root.mut_subcommands(arrange_options)
}

fn list_of_commands(root: &Command, is_shown: fn(&str) -> bool) -> String {
    let mut list = String::new();

    for (heading, names) in COMMANDS_BY_HEADING {
        let mut lines = String::new();
        for name in names.split_whitespace().filter(|name| is_shown(name)) {
            let about = root.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
            let name_column = format!("  {name:16}");
            let blank_name_column = " ".repeat(name_column.len());
            let layout =
                textwrap::Options::new(80).initial_indent(&name_column).subsequent_indent(&blank_name_column);
            let _infallible = writeln!(lines, "{}", textwrap::fill(&about.unwrap_or_default(), layout));
        }
        if !lines.is_empty() {
            let _infallible = writeln!(list, "{heading}:\n{lines}");
        }
    }
    list.trim_end().to_owned()
}

fn arrange_options(command: Command) -> Command {
    let command_name = command.get_name().to_owned();

    command.mut_args(|mut option| {
        let Some(option_name) = option.get_long().map(str::to_owned) else { return option };

        if is_hidden(&command_name, &option_name) {
            return option.hide(true);
        }
        if let Some(heading) = heading_of(&command_name, &option_name) {
            option = option.help_heading(heading);
        }

        // An option has a heading either from the table, or because `arrange` has put it under "Global options".
        let is_rare = option.get_help_heading().is_some()
            && !lists_name(EVERYDAY_OPTIONS, &option_name)
            && option_name != "help";
        option.hide_short_help(is_rare)
    })
}

fn is_hidden(command_name: &str, option_name: &str) -> bool {
    HIDDEN_OPTIONS
        .iter()
        .any(|(commands, options)| lists_name(commands, command_name) && lists_name(options, option_name))
}

/// Returns the heading under which the help of a command lists an option, if the tables give it one.
fn heading_of(command_name: &str, option_name: &str) -> Option<&'static str> {
    if !lists_name(COMMANDS_WITH_OPTION_HEADINGS, command_name) {
        return None;
    }
    let (heading, _) =
        OPTIONS_BY_HEADING.into_iter().find(|(_, options)| lists_name(options, option_name))?;
    Some(heading)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(line: &str) -> String {
        crate::config::parse(line.split(' ').map(Into::into)).err().unwrap().to_string()
    }

    #[test]
    fn the_short_help_has_the_everyday_options_and_hidden_ones_still_work() {
        let short = help("cdkdctl deploy -h");
        let long = help("cdkdctl deploy --help");
        assert!(short.contains("--yes") && !short.contains("--retire-exports"), "{short}");
        assert!(
            long.contains("--retire-exports")
                && long.contains("Global options:")
                && !long.contains("--hotswap"),
            "{long}"
        );
        assert!(!help("cdkdctl -h").contains("uninstall"));

        for line in
            ["cdkdctl deploy --hotswap --force --no-logs", "cdkdctl explain StackLocked --profile dev"]
        {
            assert!(crate::config::parse(line.split(' ').map(Into::into)).is_ok(), "{line}");
        }
    }

    #[test]
    fn the_tables_name_only_options_that_exist() {
        let root = arrange(crate::config::definition());
        let exists = |command: &str, long: &str| {
            root.find_subcommand(command)
                .unwrap()
                .get_arguments()
                .any(|option| option.get_long() == Some(long))
        };

        for long in OPTIONS_BY_HEADING
            .iter()
            .map(|(_, options)| *options)
            .chain([EVERYDAY_OPTIONS])
            .flat_map(str::split_whitespace)
        {
            assert!(COMMANDS_WITH_OPTION_HEADINGS.split(' ').any(|command| exists(command, long)), "{long}");
        }
        for (commands, options) in HIDDEN_OPTIONS {
            assert!(
                commands.split(' ').all(|command| options.split(' ').all(|long| exists(command, long))),
                "{options}"
            );
        }
    }
}
