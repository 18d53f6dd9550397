//! Says what to use instead of the flags and settings of the CDK command line tool that `cdkdctl` does not have.

use crate::settings::Settings;

/// The flags of `deploy`, `diff` and `destroy` in aws-cdk 2.1149, the keys of `cdk.json` that go with them, and what to do instead.
/// Keys that only matter for `cdk synth` are not listed, because that reads them itself.
pub const INSTEAD: &[(&str, &str, &str)] = &[
    (
        "--build --plugin -p --trace --strict --lookups --ignore-errors --debug --debug-app --version-reporting --path-metadata --asset-metadata --unstable",
        "",
        "set it in `cdk.json`, or run `cdk synth` with it and then name its folder: `cdkdctl deploy cdk.out`",
    ),
    (
        "--staging",
        "",
        "leave it out: the assets have to be in the assembly, because the service publishes them",
    ),
    ("--proxy", "proxy", "set `HTTPS_PROXY`"),
    ("--ca-bundle-path", "caBundlePath", "set `AWS_CA_BUNDLE`"),
    ("--ec2creds -i", "", "leave it out: the credentials of an instance are used if there are no others"),
    (
        "-r",
        "roleArn",
        "cdkd creates resources with its own role; `--role-arn` assumes a role to start the run",
    ),
    ("--debug-cli", "", "use `--verbose`"),
    ("--color", "", "set `CLICOLOR_FORCE=1`"),
    (
        "--notices --telemetry --telemetry-file",
        "",
        "leave it out: `cdkdctl` shows no notices and sends no telemetry",
    ),
    (
        "--progress",
        "progress",
        "use `--quiet` for less, `--ci` for plain lines, and `cdkdctl logs` afterwards",
    ),
    (
        "--execute --method -m --change-set --changeset --change-set-name",
        "",
        "there are no change sets: `cdkdctl plan` prints an id, and `cdkdctl deploy --plan ID` carries it out",
    ),
    (
        "--import-existing-resources",
        "",
        "name the resources: `cdkdctl import`, or `--adopt STACK:LOGICAL_ID=ID`",
    ),
    ("--include-moves", "", "a plan always offers moves, and `--moves auto` makes them"),
    ("--revert-drift", "", "run `cdkdctl drift --revert`"),
    ("--previous-parameters", "", "leave it out: that is the default"),
    (
        "--toolkit-stack-name",
        "toolkitStackName toolkitBucket",
        "cdkd needs no stack of `cdk bootstrap`; `cdkdctl bootstrap` creates its storage",
    ),
    (
        "--hotswap-ecs-minimum-healthy-percent --hotswap-ecs-maximum-healthy-percent --hotswap-ecs-stabilization-timeout-seconds --express",
        "hotswap",
        "deploy without it: cdkd has one way to deploy, which keeps its records true",
    ),
    ("--logs", "", "leave it out: `cdkdctl watch` shows the logs unless it has `--no-logs`"),
    (
        "--rollback-trigger-alarm-arns --monitoring-time-minutes",
        "",
        "cdkd watches no alarms: check them after the deploy, and deploy the earlier app if one is on",
    ),
    (
        "--asset-parallelism --asset-build-concurrency --asset-prebuild --build-exclude -E",
        "assetParallelism assetBuildConcurrency assetPrebuild",
        "leave it out: the service builds and publishes all missing assets in parallel, before it deploys",
    ),
    ("--ignore-no-stacks", "ignoreNoStacks", "look whether `cdkdctl list` prints anything before you deploy"),
    (
        "--context-lines --processed",
        "",
        "a plan compares properties and not text; `--json` and `--html` have all of them",
    ),
    ("--template", "", "a plan compares with what is deployed; use `cdk diff --template` for two files"),
    ("", "deploy diff destroy", "give the flags on the command line"),
];

/// Returns what to do instead of a flag, or of its negation.
pub fn instead_of(argument: &str) -> Option<&'static str> {
    let flag = argument.split('=').next().unwrap_or_default().replacen("--no-", "--", 1);
    INSTEAD
        .iter()
        .find(|(flags, ..)| flags.split(' ').any(|known| known == flag))
        .map(|(_, _, instead)| *instead)
}

/// Returns a sentence for each setting that has no effect.
pub fn unused_settings(settings: &Settings) -> Vec<String> {
    let keys =
        INSTEAD.iter().flat_map(|(_, keys, instead)| keys.split_whitespace().map(move |key| (key, instead)));
    keys.filter(|(key, _)| settings.has(key))
        .map(|(key, instead)| format!("the setting `{key}` of CDK has no effect: {instead}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use cdkd_test_support::workspace;

    use super::*;

    #[test]
    fn the_generated_page_for_users_of_cdk_is_current() {
        let page = std::fs::read_to_string(workspace::root().join("docs/coming-from-cdk.md")).unwrap();
        let head = "| flags | keys of `cdk.json` | instead |\n|---|---|---|\n";
        let code = |names: &str| {
            names.split_whitespace().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
        };
        let rows: Vec<_> = INSTEAD
            .iter()
            .map(|(flags, keys, instead)| format!("| {} | {} | {instead} |\n", code(flags), code(keys)))
            .collect();
        let (prose, _) = page.split_once(head).unwrap();
        workspace::check_generated("docs/coming-from-cdk.md", &[prose, head, &rows.concat()].concat())
            .unwrap();
    }

    #[test]
    fn a_flag_is_found_in_all_its_forms() {
        for flag in ["--lookups", "--no-lookups", "--lookups=false"] {
            assert!(instead_of(flag).is_some_and(|instead| instead.contains("cdk synth")), "{flag}");
        }
        assert_eq!(instead_of("--look"), None);
    }
}
