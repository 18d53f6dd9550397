//! Adds `--profile` and `--role-arn` to the commands in hints. Without them, a hinted command would run in another account. The
//! service writes most hints, and does not know how the person has signed in.

use cdkd_core::text::quoted;

use crate::config::{Config, definition};

/// The flags with which the command line has chosen its credentials. A variable or a key of `cdk.json` applies again by itself.
#[derive(Clone, Debug, Default)]
pub struct SignInFlags {
    profile: Option<String>,
    role_arn: Option<String>,
}

impl SignInFlags {
    pub fn new(config: &Config) -> Self {
        // JSON is for scripts, and stays as the service has written it.
        let is_added = |flag: &str| config.is_on_command_line(flag) && !config.json;
        Self {
            profile: config.profile.clone().filter(|_| is_added("profile")),
            role_arn: config.role_arn.clone().filter(|_| is_added("role-arn")),
        }
    }

    /// Adds the flags to each command in a text that stands between backticks, after a colon, or at the start of a line.
    pub fn add_to(&self, text: &str) -> String {
        const PROGRAM: &str = "cdkdctl";

        if self.profile.is_none() && self.role_arn.is_none() {
            return text.to_owned();
        }

        let mut parts = text.split(PROGRAM);
        let mut result = parts.next().unwrap_or_default().to_owned();
        for rest in parts {
            let starts_command =
                result.is_empty() || ["`", ": ", "\n"].iter().any(|start| result.ends_with(start));
            let is_command = starts_command && rest.starts_with([' ', '\n']);
            result.push_str(PROGRAM);
            if is_command {
                let subcommand = rest.trim_start().split([' ', '\n', '`']).next().unwrap_or_default();
                result.push_str(&self.for_subcommand(subcommand));
            }
            result.push_str(rest);
        }
        result
    }

    fn for_subcommand(&self, subcommand: &str) -> String {
        let needs_credentials = subcommand != "explain" && definition().find_subcommand(subcommand).is_some();
        let mut flags = String::new();

        if let Some(profile) = &self.profile
            && needs_credentials
        {
            flags.extend([" --profile ", &quoted(profile)]);
        }
        // For an installation, `--role-arn` is the role of CloudFormation.
        if let Some(role) = &self.role_arn
            && needs_credentials
            && !["install", "upgrade"].contains(&subcommand)
        {
            flags.extend([" --role-arn ", &quoted(role)]);
        }
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_get_the_flags_and_prose_does_not() {
        let flags = SignInFlags { profile: Some("my prod".into()), role_arn: Some("arn".into()) };
        let table = [
            ("run `cdkdctl destroy A`.", "run `cdkdctl --profile 'my prod' --role-arn arn destroy A`."),
            ("Do it: cdkdctl install\n", "Do it: cdkdctl --profile 'my prod' install\n"),
            ("`cdkdctl explain X` and `cdkdctl`", "`cdkdctl explain X` and `cdkdctl`"),
            ("error: cdkdctl has no `-r`", "error: cdkdctl has no `-r`"),
        ];
        for (text, expected) in table {
            assert_eq!(flags.add_to(text), expected);
        }
    }
}
