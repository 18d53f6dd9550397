//! Turns environment variables and keys of `cdk.json` into flags, by the rules of the CDK CLI.
//!
//! For example, `CDK_REQUIRE_APPROVAL=never` and `"requireApproval": "never"` both become `--require-approval=never`. Each such [`Setting`]
//! keeps its [`Origin`], so that messages can tell the user where a value comes from.

use std::fmt;
use std::path::PathBuf;

use cdkd_client::Result;
use cdkd_core::input::options::Approval;

use super::cdk_flags::{self, Treatment, list_contains};
use super::cdk_options::{self, CdkOption};
use super::command_line::CommandLine;
use super::variables::FlagVariable;
use crate::app::settings::Settings;

/// The flags whose values are fixed by a saved plan. `deploy --plan` ignores variables and keys for them.
const FIXED_BY_PLAN: &str = "--app --context --output --region --all --exclusively --strict --parameters --previous-parameters --tags \
    --notification-arns --rollback-trigger-alarm-arns --monitoring-time-minutes --import-existing-resources";

/// The flags that can be set by variables even for commands that the CDK CLI does not have. None of them approves a change.
const COMMON_FLAGS: &str =
    "--profile --region --app --context --output --verbose --ci --color --no-color --proxy --ca-bundle-path";

/// The flags for which an empty variable cancels the key of `cdk.json`. For all other flags, an empty variable is ignored.
const FLAGS_THAT_MAY_BE_EMPTY: &str = "--profile --tags --outputs-file";

/// Where an option was set: on the command line, in an environment variable, or by a key of a settings file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Flag,
    Variable(String),
    Key { name: &'static str, file: PathBuf },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("the command line"),
            Self::Variable(name) => write!(f, "`{name}`"),
            Self::Key { name, file } => {
                write!(f, "`{name}` in {}", file.strip_prefix(".").unwrap_or(file).display())
            }
        }
    }
}

/// A flag that comes from a variable or a key, and not from the command line.
#[derive(Clone, Debug)]
pub struct Setting {
    pub flag: &'static str,
    pub values: Vec<String>,
    pub origin: Origin,
}

impl Setting {
    /// Whether the setting is added to the command line.
    pub fn applies_to(&self, line: &CommandLine<'_>) -> bool {
        let executes_saved_plan = line.command() == "deploy" && line.has("--plan");
        if executes_saved_plan && list_contains(FIXED_BY_PLAN, self.flag) {
            return false;
        }
        if line.is_own(self.flag) {
            return true;
        }
        // From here on, `cdkdctl` does not define the flag for this command. `--region` is then left to
        // `set_missing_region`, because the command uses it only to find cdkd.
        if self.flag == "--region" {
            return false;
        }
        // A flag that `cdk_flags` refuses is added, so that it causes its error. An ignored flag need not be added,
        // and neither does one that is passed on, because the CDK CLI reads the variable itself.
        matches!(cdk_flags::treatment_of(self.flag, line.command()), Some(Treatment::Refused { .. }))
    }
}

/// Returns the flags for which there is a variable, such as `CDK_REQUIRE_APPROVAL`.
pub fn from_variables(line: &CommandLine<'_>, variables: &[FlagVariable]) -> Vec<Setting> {
    let mut settings = Vec::new();
    for option in options_with_variables(line) {
        for variable in variables {
            if option.is_spelled(&variable.flag) {
                settings.extend(from_variable(option, variable));
            }
        }
    }
    settings
}

/// Returns the options that variables can set for the command.
fn options_with_variables(line: &CommandLine<'_>) -> Vec<CdkOption> {
    let command = line.command();
    let mut options: Vec<CdkOption> = cdk_options::for_command(command).collect();
    if !cdk_options::has_command(command) {
        options.retain(|option| list_contains(COMMON_FLAGS, option.name()));
    }
    // `plan` and `watch` also read the variables of `deploy`, because a plan has to show what a deploy in the same environment does.
    if list_contains("plan watch", command) {
        options.extend(cdk_options::for_command("deploy").filter(|option| line.is_own(option.name())));
    }
    options
}

/// Returns `None` if the variable is ignored because it is empty.
fn from_variable(option: CdkOption, variable: &FlagVariable) -> Option<Setting> {
    let value = if option.takes_value() {
        if variable.value.is_empty() && !list_contains(FLAGS_THAT_MAY_BE_EMPTY, option.name()) {
            return None;
        }
        variable.value.clone()
    } else {
        // For CDK, a switch is off with any other value than `true`.
        (variable.value == "true").to_string()
    };

    // In CDK, `--role-arn` and `CDK_ROLE_ARN` name the service role of CloudFormation. In `cdkdctl`, `--role-arn` is
    // a role that the caller assumes. So the variable becomes CDK's short form `-r`, which `cdk_flags` refuses.
    let flag = if option.name() == "--role-arn" { "-r" } else { option.name() };
    Some(Setting { flag, values: vec![value], origin: Origin::Variable(variable.name.clone()) })
}

/// Returns the flags for which `cdk.json` or `~/.cdk.json` has a key. [`crate::app::App`] reads the keys about the app itself.
pub fn from_keys(command: &str, settings: &Settings) -> Result<Vec<Setting>> {
    let mut flags = Vec::new();
    flags.extend(from_key(settings, "profile", "--profile", settings.text("profile")?));
    flags.extend(from_key(settings, "region", "--region", settings.text("region")?));

    if list_contains("deploy watch plan import", command) {
        let tags = settings.tags()?;
        let assignments = tags.iter().map(|(key, value)| format!("{key}={value}"));
        flags.extend(from_key(settings, "tags", "--tags", assignments));
    }

    if list_contains("deploy watch plan", command) {
        let values = settings.get::<Vec<String>>("allowChange", "a list of strings")?.unwrap_or_default();
        flags.extend(from_key(settings, "allowChange", "--allow-change", values));
    }

    if list_contains("deploy watch", command) {
        if settings.get_if_valid::<Approval>("requireApproval").is_some() {
            let level = settings.text("requireApproval")?;
            flags.extend(from_key(settings, "requireApproval", "--require-approval", level));
        }

        let outputs_file =
            settings.text("outputsFile")?.map(|file| settings.folder.join(file).display().to_string());
        flags.extend(from_key(settings, "outputsFile", "--outputs-file", outputs_file));

        for (key, flag) in [("rollback", "--rollback"), ("ignoreNoStacks", "--ignore-no-stacks")] {
            let value = settings.get_if_valid::<bool>(key).map(|is_on| is_on.to_string());
            flags.extend(from_key(settings, key, flag, value));
        }
    }
    Ok(flags)
}

/// Returns the flag that a key stands for, or `None` if the key is not set or has no values.
fn from_key(
    settings: &Settings,
    key: &'static str,
    flag: &'static str,
    values: impl IntoIterator<Item = String>,
) -> Option<Setting> {
    let file = settings.file_with(key)?;
    let values: Vec<String> = values.into_iter().collect();
    if values.is_empty() {
        return None;
    }
    Some(Setting { flag, values, origin: Origin::Key { name: key, file: file.to_owned() } })
}

/// Returns the region from `AMAZON_REGION` or `AMAZON_DEFAULT_REGION`, which the CDK CLI reads and the AWS SDK does not.
pub fn from_amazon_variables(read_variable: impl Fn(&str) -> Option<String>) -> Option<Setting> {
    // The first variable that is set wins. If that is one of the SDK's own, the SDK finds the region without a flag.
    for name in ["AWS_REGION", "AMAZON_REGION", "AWS_DEFAULT_REGION", "AMAZON_DEFAULT_REGION"] {
        if let Some(region) = read_variable(name) {
            let is_read_by_sdk = name.starts_with("AWS");
            if is_read_by_sdk {
                return None;
            }
            return Some(Setting {
                flag: "--region",
                values: vec![region],
                origin: Origin::Variable(name.to_owned()),
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_variable(line: &str, assignment: &str) -> String {
        let root = crate::config::definition();
        let words = ["cdkdctl"].into_iter().chain(line.split(' ')).map(Into::into);
        let mut line = CommandLine::translate(&root, words).unwrap();
        let (name, value) = assignment.split_once('=').unwrap();

        let settings = from_variables(&line, FlagVariable::parse(name, value).as_slice());
        match crate::config::add_settings_as_flags(&mut line, &settings) {
            Ok(()) => line.own[1..].join(" ".as_ref()).into_string().unwrap(),
            Err(error) => error.message.split(':').next().unwrap().to_owned(),
        }
    }

    #[test]
    fn a_variable_is_a_flag_unless_the_command_line_has_that() {
        let table = [
            ("deploy", "CDK_PROFILE=sandbox", "deploy --profile=sandbox"),
            ("status", "CDK_PROFILE=sandbox", "status --profile=sandbox"),
            ("deploy", "CDKCONTEXT=word=a", "deploy --context=word=a"),
            ("deploy", "CDK_c='word=a'", "deploy --context=word=a"),
            ("deploy", "CDK_requireApproval=never", "deploy --require-approval=never"),
            ("deploy", "CDK_REQUIREAPPROVAL=never", "deploy"),
            ("deploy", "CDK__PROFILE=sandbox", "deploy"),
            ("deploy", "CDK_O=out", "deploy --output=out"),
            ("deploy", "CDK_TAGS=", "deploy --tags="),
            ("deploy", "CDK_APP=", "deploy"),
            ("deploy --profile a", "CDK_PROFILE=sandbox", "deploy --profile a"),
            ("deploy Api", "CDK_EXCLUSIVELY=true", "deploy Api --exclusively"),
            ("deploy Api", "CDK_EXCLUSIVELY=1", "deploy Api"),
            ("deploy -R", "CDK_ROLLBACK=true", "deploy --no-rollback"),
            ("destroy --no-force", "CDK_YES=true", "destroy"),
            ("diff", "CDK_TAGS=a=b", "diff --tags=a=b"),
            ("diff", "CDK_EXECUTE=false", "diff"),
            ("deploy --plan 1", "CDK_TAGS=a=b", "deploy --plan 1"),
            ("uninstall", "CDK_YES=true", "uninstall"),
            ("local exec A -- ls", "CDK_REGION=eu-west-1", "local exec A --region=eu-west-1 -- ls"),
            ("deploy", "CDK_EXECUTE=false", "`CDK_EXECUTE` is set, but cdkdctl has no `--execute=false`"),
            ("deploy", "CDK_ROLE_ARN=arn", "`CDK_ROLE_ARN` is set, but cdkdctl has no `-r`"),
        ];
        for (line, variable, expected) in table {
            assert_eq!(with_variable(line, variable), expected, "{variable} {line}");
        }
    }
}
