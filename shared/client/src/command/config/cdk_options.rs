//! Lists the options of aws-cdk 2.1152, so that `cdkdctl` can parse a command line that was written for `cdk`.
//!
//! An entry such as `--app|-a=` gives the spellings of one option, and ends with `=` if the option takes a value. `cdk_flags` says how each
//! option is treated. A test compares the lists with the installed CDK CLI.

const GLOBAL_OPTIONS: &str = "--app|-a= --build= --context|-c= --plugin|-p= --trace --strict --lookups --ignore-errors --verbose|-v \
    --debug --debug-app --debug-cli --profile= --region= --proxy= --ca-bundle-path= --ec2creds|-i \
    --version-reporting|--telemetry --path-metadata --asset-metadata --role-arn|-r= --staging --output|-o= \
    --notices --no-color --color --ci --unstable= --telemetry-file= --yes|-y";

/// The options of each command that both tools have. Commands have their `cdkdctl` names, such as `plan` for `diff`.
const COMMAND_OPTIONS: &[(&str, &str)] = &[
    (
        "deploy",
        "--all --build-exclude|-E= --exclusively|-e --require-approval= --allow-change= --notification-arns= \
         --rollback-trigger-alarm-arns= --monitoring-time-minutes= --tags|-t= --execute --change-set-name= \
         --method|-m= --import-existing-resources --force|-f --parameters= --outputs-file|-O= --previous-parameters \
         --toolkit-stack-name= --progress= --rollback --hotswap --hotswap-fallback \
         --hotswap-ecs-minimum-healthy-percent= --hotswap-ecs-maximum-healthy-percent= \
         --hotswap-ecs-stabilization-timeout-seconds= --watch --logs --concurrency= --asset-parallelism \
         --asset-build-concurrency= --asset-prebuild --ignore-no-stacks --revert-drift --express",
    ),
    (
        "watch",
        "--outputs-file|-O= --build-exclude|-E= --exclusively|-e --change-set-name= --force|-f --toolkit-stack-name= \
         --progress= --rollback --hotswap --hotswap-fallback --hotswap-ecs-minimum-healthy-percent= \
         --hotswap-ecs-maximum-healthy-percent= --hotswap-ecs-stabilization-timeout-seconds= --logs --concurrency=",
    ),
    (
        "plan",
        "--parameters= --exclusively|-e --context-lines= --template= --strict --security-only --fail --fail-on= \
         --allow-change= --processed --quiet|-q --change-set|--changeset --change-set-name= --method|-m= \
         --import-existing-resources --include-moves",
    ),
    ("destroy", "--all --exclusively|-e --force|-f --concurrency= --express"),
    (
        "import",
        "--execute --change-set-name= --notification-arns= --toolkit-stack-name= --rollback --force|-f \
         --record-resource-mapping= --resource-mapping|-m= --resource-mapping-inline=",
    ),
    ("rollback", "--all --toolkit-stack-name= --force|-f --validate-bootstrap-version --orphan="),
    ("publish-assets", "--all --exclusively|-e --force|-f --concurrency="),
    ("drift", "--fail"),
    ("list", "--long|-l --show-dependencies|-d --json|-j"),
    ("synth", "--exclusively|-e --validation --quiet|-q --json|-j --watch"),
    (
        "bootstrap",
        "--bootstrap-bucket-name|-b|--toolkit-bucket-name= --bootstrap-kms-key-id= \
         --example-permissions-boundary|--epb --custom-permissions-boundary|--cpb= \
         --apply-permissions-boundary-to-all-roles --bootstrap-customer-key --qualifier= \
         --public-access-block-configuration --deny-external-id --tags|-t= --execute --trust= --trust-for-lookup= \
         --untrust= --cloudformation-execution-policies= --force|-f --termination-protection --show-template \
         --json|-j --toolkit-stack-name= --template= --previous-parameters --import-existing-resources --express",
    ),
    (
        "gc",
        "--action= --type= --rollback-buffer-days= --created-buffer-days= --confirm --toolkit-stack-name= \
         --bootstrap-stack-name=",
    ),
    ("doctor", ""),
];

/// One entry of the lists, such as `--app|-a=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CdkOption(&'static str);

impl CdkOption {
    /// Returns the first spelling with its dashes, such as `--app`.
    pub fn name(self) -> &'static str {
        self.spellings().next().unwrap_or_default()
    }

    pub fn spellings(self) -> impl Iterator<Item = &'static str> {
        self.0.trim_end_matches('=').split('|')
    }

    pub fn is_spelled(self, flag: &str) -> bool {
        self.spellings().any(|spelling| spelling == flag)
    }

    pub fn takes_value(self) -> bool {
        self.0.ends_with('=')
    }
}

/// Whether the CDK CLI has this command too. `command` is its name in `cdkdctl`.
pub fn has_command(command: &str) -> bool {
    COMMAND_OPTIONS.iter().any(|(name, _)| *name == command)
}

/// Returns the options that the CDK CLI has for a command, and then its global ones. For a command that only
/// `cdkdctl` has, these are only the global ones.
pub fn for_command(command: &str) -> impl Iterator<Item = CdkOption> + use<> {
    let own_options =
        COMMAND_OPTIONS.iter().find(|(name, _)| *name == command).map_or("", |(_, options)| *options);
    own_options.split_whitespace().chain(GLOBAL_OPTIONS.split_whitespace()).map(CdkOption)
}

/// Finds an option of a command, or else of any other command.
pub fn find(flag: &str, command: &str) -> Option<CdkOption> {
    let options_of_all_commands = COMMAND_OPTIONS.iter().flat_map(|(name, _)| for_command(name));
    for_command(command).chain(options_of_all_commands).find(|option| option.is_spelled(flag))
}

#[cfg(test)]
mod tests {
    use cdkd_test_support::workspace;
    use serde_json::Value;

    use super::*;
    use crate::config::{cdk_flags, command_line};

    fn listed(options: &Value) -> Vec<String> {
        let mut listed = Vec::new();
        for (name, option) in options.as_object().into_iter().flatten() {
            let aliases =
                option["alias"].as_array().map_or(std::slice::from_ref(&option["alias"]), Vec::as_slice);
            let names = [name.as_str()].into_iter().chain(aliases.iter().filter_map(Value::as_str));
            let flags: Vec<_> =
                names.map(|name| format!("{}{name}", "-".repeat(name.len().min(2)))).collect();
            listed.push(flags.join("|") + if option["type"] == "boolean" { "" } else { "=" });
        }
        listed
    }

    #[test]
    fn each_command_and_option_of_the_installed_cdk_is_known() {
        let packages = workspace::npm_packages_of("tests/e2e/cdk").unwrap();
        let registry =
            crate::app::settings::read_json(&packages.join("aws-cdk/lib/cli/cli-type-registry.json"))
                .unwrap();
        let root = crate::config::definition();

        for (name, of_cdk) in registry["commands"].as_object().unwrap() {
            let Some(command) = root.find_subcommand(name) else {
                assert!(cdk_flags::instead_of_command(name).is_some(), "{name}");
                continue;
            };

            let name = command.get_name();
            let known: Vec<&str> = for_command(name).map(|option| option.0).collect();
            assert_eq!(
                known,
                [listed(&of_cdk["options"]), listed(&registry["globalOptions"])].concat(),
                "{name}"
            );

            for flag in for_command(name).map(CdkOption::name) {
                let spellings = [flag.to_owned(), flag.replace("--", "--no-")];
                let is_own =
                    spellings.iter().any(|own| command_line::own_flag([command, &root], own).is_some());
                assert!(
                    is_own || cdk_flags::treatment_of(flag, name).is_some(),
                    "nothing says what `{name} {flag}` does"
                );
            }
        }
    }
}
