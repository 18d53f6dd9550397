//! Adds this command's `--profile`, `--role-arn` and region to the commands that hints suggest.
//!
//! Most hints are written by cdkd's functions in AWS, which do not know how the user signed in. After `cdkdctl --profile prod deploy`, a
//! suggested `cdkdctl logs RUN` would go to another account unless it gets `--profile prod` too. `terminal` applies this to messages.

use std::sync::{Arc, OnceLock};

use cdkd_core::next_command::PrintedCommand;
use cdkd_core::text::quoted;

use crate::config::{Config, definition};

/// The settings that a suggested command would not find by itself. Those from variables or from this folder's `cdk.json` need no flag.
#[derive(Clone, Debug, Default)]
pub struct AccountFlags {
    /// The profile for `cdkdctl`, or `None` if it needs no flag. An empty name cancels the profile in `cdk.json`.
    profile: Option<String>,
    /// The profile for the AWS CLI, which needs the flag even if `cdkdctl` got the profile from `cdk.json`.
    profile_for_aws: Option<String>,
    role_arn: Option<String>,
    /// The path of cdkd's roles in other accounts. Only `deploy` and `plan` get this flag.
    role_path: Option<String>,
    /// The region of the installation, if cdkd was found there only thanks to this command's arguments. The cell is
    /// shared with `Config`, because it is filled at sign-in, after this value was made. The region is written as
    /// `AWS_REGION=…`, because not every command has `--region`, and that flag means the region of the stacks.
    region: Arc<OnceLock<String>>,
}

impl AccountFlags {
    pub fn new(config: &Config) -> Self {
        let profile = config.profile.clone().unwrap_or_default();
        Self {
            profile: config.is_only_for_this_command("profile").then_some(profile),
            profile_for_aws: config.profile.clone(),
            role_arn: if config.is_only_for_this_command("role-arn") {
                config.role_arn.clone()
            } else {
                None
            },
            role_path: config.role_path.clone(),
            region: Arc::clone(&config.fallback_region),
        }
    }

    /// Adds the flags to each command in a text, unless that command already has them.
    pub fn add_to(&self, text: &str) -> String {
        const PROGRAM: &str = "cdkdctl";

        let mut result = self.add_to_aws_commands(text);
        let has_flags = self.profile.is_some() || self.role_arn.is_some() || self.role_path.is_some();
        if !has_flags && self.region.get().is_none() {
            return result;
        }

        // The commands are edited from last to first, so that an insertion does not shift the positions of the remaining ones.
        for command in PrintedCommand::find_all(&result).iter().rev() {
            if !runs_in_this_account(command) {
                continue;
            }
            result.insert_str(command.start + PROGRAM.len(), &self.missing_flags(command));
            if let Some(region) = self.region.get() {
                result.insert_str(command.start, &format!("AWS_REGION={} ", quoted(region)));
            }
        }
        result
    }

    /// Adds `--profile` to each command of the AWS CLI that does not have it yet.
    fn add_to_aws_commands(&self, text: &str) -> String {
        let Some(profile) = &self.profile_for_aws else { return text.to_owned() };

        let with_profile = format!("`aws --profile {} ", quoted(profile));
        // The flag is first removed where it is present, so that no command gets it twice.
        text.replace(&with_profile, "`aws ").replace("`aws ", &with_profile)
    }

    /// Returns the flags that a command needs and does not have yet, each after a space.
    fn missing_flags(&self, command: &PrintedCommand) -> String {
        let subcommand = command.subcommand();
        // For `install`, `--role-arn` has another meaning: the service role of CloudFormation.
        let role_arn = match subcommand {
            "install" | "upgrade" => None,
            _ => self.role_arn.as_ref(),
        };
        let role_path = match subcommand {
            "deploy" | "plan" => self.role_path.as_ref(),
            _ => None,
        };

        let mut flags = String::new();
        for (name, value) in
            [("--profile", self.profile.as_ref()), ("--role-arn", role_arn), ("--role-path", role_path)]
        {
            if let Some(value) = value
                && !command.has_flag(name)
            {
                flags.extend([" ", name, " ", &quoted(value)]);
            }
        }
        flags
    }
}

/// Whether a suggested command works on the same AWS account as this one. Prose that only mentions `cdkdctl` does not count.
fn runs_in_this_account(command: &PrintedCommand) -> bool {
    let needs_no_account = command.subcommand() == "explain" || command.has_flag("--help");
    // `install --trust` has to be run in the other account.
    let is_for_other_account = command.has_flag("--trust");

    !needs_no_account && !is_for_other_account && definition().find_subcommand(command.subcommand()).is_some()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::config::parse;

    fn flags_of(arguments: &[&str]) -> AccountFlags {
        AccountFlags::new(&parse(["cdkdctl"].iter().chain(arguments).map(OsString::from)).unwrap().config)
    }

    #[test]
    fn commands_get_the_flags_once_and_prose_does_not() {
        let flags = flags_of(&["status", "--profile", "my prod", "--role-arn", "arn"]);
        let changed = [
            ("run `cdkdctl destroy A`.", "run `cdkdctl --profile 'my prod' --role-arn arn destroy A`."),
            ("Do it: cdkdctl install\n", "Do it: cdkdctl --profile 'my prod' install\n"),
            ("`cdkdctl release A --profile=x`", "`cdkdctl --role-arn arn release A --profile=x`"),
            ("`aws s3 ls`", "`aws --profile 'my prod' s3 ls`"),
        ];
        for (text, expected) in changed {
            assert_eq!(flags.add_to(text), expected);
            assert_eq!(flags.add_to(expected), expected);
        }

        for text in [
            "`cdkdctl explain X` and `cdkdctl`",
            "error: cdkdctl has no `-r`",
            "run `cdkdctl install --trust 123456789012` in that account",
        ] {
            assert_eq!(flags.add_to(text), text);
        }
    }

    #[test]
    fn an_empty_profile_the_path_of_roles_and_the_region_of_the_installation_are_kept() {
        let flags = flags_of(&["plan", "--profile", "", "--role-path", "/team/"]);
        flags.region.set("eu-west-1".to_owned()).unwrap();

        let completed = flags.add_to("`cdkdctl status`, `cdkdctl deploy --plan 4f1c`");
        let commands: Vec<&str> = completed.split('`').skip(1).step_by(2).collect();
        assert_eq!(
            commands,
            [
                "AWS_REGION=eu-west-1 cdkdctl --profile '' status",
                "AWS_REGION=eu-west-1 cdkdctl --profile '' --role-path /team/ deploy --plan 4f1c"
            ]
        );

        let words = commands[1].split(' ').skip(1).map(|word| OsString::from(word.trim_matches('\'')));
        assert_eq!(parse(words).unwrap().config.role_path.as_deref(), Some("/team/"));
    }
}
