//! The examples in `docs/guides/pipelines.md` do what the page says, with the roles of that page. The programs of others that they call
//! are small scripts here, which note what they are asked to do.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_e2e::{App, QUEUE, Stack, World, world};
use cdkd_test_support::{Query, workspace};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder};

/// Notes its arguments. If it posts a file as a comment, that is kept, too. As the command line tool of CDK, it hands out an app.
const PROGRAM: &str = r#"#!/bin/bash
[ "$1 $2 $3" = "--no -- cdkdctl" ] && exec "${@:3}"
echo "$(basename "$0") $*" >> calls
case "$(basename "$0")" in
    gh | curl) cp plan.md comment ;;
    cdk | npx)
        while [ $# -gt 0 ] && [ "$1" != --output ]; do shift; done
        rm -rf "${2:-cdk.out}" && cp -r "$APP" "${2:-cdk.out}" && echo "::error::a warning of the app" ;;
esac
"#;

/// A job of a pipeline.
struct Job {
    role: String,
    /// The scripts, each with whether it also runs after a failure.
    steps: Vec<(String, bool)>,
}

#[test]
fn the_example_for_github_comments_and_deploys_dev_before_prod() {
    let workflows = [example("name: cdkd"), example("name: preview")];
    check("PipelineG", |name| {
        let steps = workflows.iter().find_map(|workflow| workflow["jobs"][name]["steps"].as_array()).unwrap();
        let script = |step: &Value| {
            // The output of one job is a variable of the next.
            let id = if step["env"]["ID"].is_string() {
                "ID=$(sed -n s/^id=//p \"$GITHUB_OUTPUT\")\n"
            } else {
                ""
            };
            let always = step["if"].as_str().is_some_and(|condition| condition.contains("!cancelled()"));
            Some((format!("{id}{}", step["run"].as_str()?), always))
        };
        let role = steps.iter().find_map(|step| step["with"]["role-to-assume"].as_str()).unwrap();
        Job { role: role.to_owned(), steps: steps.iter().filter_map(script).collect() }
    });
}

#[test]
fn the_example_for_gitlab_comments_and_deploys_dev_before_prod() {
    let pipeline = example(".cdkd:");
    let previews = example("preview:");
    check("PipelineL", |name| {
        let shared = &pipeline[".cdkd"];
        let job = previews.get(name).unwrap_or(&pipeline[name]);
        let script = |lists: &[&Value]| {
            let lines = lists.iter().filter_map(|list| list.as_array()).flatten();
            lines.map(|line| line.as_str().unwrap()).collect::<Vec<_>>().join("\n")
        };
        let role = [job, shared]
            .iter()
            .find_map(|scope| scope["variables"]["AWS_ROLE_ARN"].as_str())
            .unwrap()
            .to_owned();
        let steps = vec![
            (script(&[&shared["before_script"], &job["script"]]), false),
            (script(&[&job["after_script"]]), true),
        ];
        Job { role, steps }
    });
}

/// Returns the guide, followed by the pages with its further jobs.
fn page() -> String {
    let pages = ["docs/guides/pipelines.md", "docs/guides/previews.md", "docs/reference/gitlab.md"];
    pages.map(|path| fs::read_to_string(workspace::root().join(path)).unwrap()).concat()
}

/// Returns the example that begins with a line.
fn example(first: &str) -> Value {
    let page = page();
    let (_, rest) = page.split_once(&format!("```yaml\n{first}")).unwrap();
    let (yaml, _) = rest.split_once("\n```\n").unwrap();
    serde_saphyr::from_str(&format!("{first}{yaml}")).unwrap()
}

/// Creates the roles `pipeline` and `planner` with the policies of the page, unless they exist.
pub(crate) fn create_roles(world: &World) {
    let api = world.aws.api();
    let page = page();
    let policies = page.split("```json\n").skip(1).filter_map(|part| Some(part.split_once("```")?.0));
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "AWS": "*" } }] });
    for (role, policy) in ["pipeline", "planner"].into_iter().zip(policies) {
        let policy = policy.replace("eu-west-1", api.region());
        let _exists = api.query(
            Query::Iam,
            "CreateRole",
            &[("RoleName", role), ("AssumeRolePolicyDocument", &trust.to_string())],
        );
        api.query(
            Query::Iam,
            "PutRolePolicy",
            &[("RoleName", role), ("PolicyName", role), ("PolicyDocument", &policy)],
        )
        .unwrap();
    }
    // The emulator knows new permissions only after a while, as IAM does.
    std::thread::sleep(std::time::Duration::from_secs(1));
}

/// Returns `cdkdctl` with the credentials of a role of the page.
pub(crate) fn cdkdctl_as(world: &World, role: &str) -> Command {
    create_roles(world);
    let api = world.aws.api();
    let arn = format!("arn:aws:iam::{}:role/{role}", api.account());

    let mut command = api.cdkdctl().unwrap();
    command.env_remove("CDK_REQUIRE_APPROVAL");
    command.args(["--role-arn", &arn]);
    command
}

fn check(name: &str, job: impl Fn(&str) -> Job) {
    let world = world();
    create_roles(&world);
    let stacks = ["Dev", "Prod"].map(|stage| format!("{stage}-{name}"));
    let app = |resources: &Value| {
        let app = App::from(stacks.each_ref().map(|stack| Stack::with(stack, resources)));
        app.manifest(|manifest| {
            for stack in &stacks {
                manifest["artifacts"][stack]["displayName"] = json!(stack.replace('-', "/"));
            }
        })
    };
    let runner = Runner::new(&world, name, &app(&json!({ "Q": { "Type": QUEUE } })));
    let queues = || stacks.each_ref().map(|stack| world.queues(stack));

    let said = runner.run(&job("comment"));
    assert!(said.progress.contains("\n\\u003a:error::a warning of the app\n"), "{}", said.progress);
    said.shows("");
    let comment = runner.take("comment");
    assert!(comment.starts_with("### 2 of 2 stacks change") && !comment.contains("  ! "), "{comment}");
    assert_eq!(queues(), [0, 0]);
    runner.take("calls");
    runner.run(&job("dev")).shows("");
    assert_eq!(queues(), [1, 0]);
    runner.run(&job("prod")).shows("");
    assert_eq!((queues(), runner.take("calls").matches("synth").count()), ([1, 1], 1));
    let afterwards = format!(
        "for command in logs runs timeline status history; do cdkdctl $command; done; cdkdctl outputs Prod/{name} --env"
    );
    let said = runner.run(&Job { steps: vec![(afterwards, false)], ..job("prod") });
    assert!(!said.progress.contains("not shown"), "{}", said.progress);
    said.shows("Q  AWS::SQS::Queue");

    let preview = format!("Pr12-{name}");
    let of_request =
        App::from(Stack::with(&preview, &json!({ "Q": { "Type": QUEUE } }))).manifest(|manifest| {
            manifest["artifacts"][&preview]["displayName"] = json!(preview.replace('-', "/"));
        });
    let runner = Runner::new(&world, name, &of_request);
    let deployed = runner.run(&job("preview")).shows("deployed");
    assert!(!deployed.contains("warning:"), "{deployed}");
    assert_eq!(world.queues(&preview), 1);
    runner.run(&job("close")).shows("destroyed");
    assert_eq!((world.queues(&preview), queues()), (0, [1, 1]));

    for (resources, code, comment) in [
        (json!({ "T": { "Type": "AWS::SNS::Topic" } }), "DataLossRefused", "A deploy would be refused"),
        (json!({ "T": { "Type": "AWS::SNS::Topik" } }), "UnsupportedResourceType", "The plan has failed"),
    ] {
        let runner = Runner::new(&world, name, &app(&resources));
        runner.run(&job("comment")).refuses(code);
        assert!(runner.take("comment").contains(comment));
    }
}

/// A checkout of an app, with the programs that its pipeline calls.
struct Runner<'w> {
    world: &'w World,
    folder: PathBuf,
    app: PathBuf,
}

impl<'w> Runner<'w> {
    fn new(world: &'w World, name: &str, app: &App) -> Self {
        let app = folder(world, &format!("{name}-app"), app);
        let folder = world.aws.folder().join(name);
        let _earlier = fs::remove_dir_all(&folder);
        fs::create_dir_all(folder.join("programs")).unwrap();
        fs::write(folder.join("cdk.json"), "{}").unwrap();
        for program in
            ["cdk", "npx", "npm", "gh", "curl"].map(|program| folder.join("programs").join(program))
        {
            fs::write(&program, PROGRAM).unwrap();
            fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
        }
        Self { world, folder, app }
    }

    /// Reads a file that the programs have written, and removes it.
    fn take(&self, file: &str) -> String {
        let text = fs::read_to_string(self.folder.join(file)).unwrap();
        fs::remove_file(self.folder.join(file)).unwrap();
        text
    }

    /// Runs the steps of a job as the pipelines do. Returns what the first one has said.
    fn run(&self, Job { role, steps }: &Job) -> Said {
        let api = self.world.aws.api();
        let session =
            api.query(Query::Sts, "AssumeRole", &[("RoleArn", role), ("RoleSessionName", "job")]).unwrap();
        let cdkdctl = api.cdkdctl().unwrap();
        let programs = [&self.folder.join("programs"), Path::new(cdkdctl.get_program()).parent().unwrap()];
        let path =
            format!("{}:{}:{}", programs[0].display(), programs[1].display(), std::env::var("PATH").unwrap());
        let run = |script: &str| {
            assert!(!script.contains("${{"), "{script}");
            let credentials = [
                ("AWS_ACCESS_KEY_ID", "AccessKeyId"),
                ("AWS_SECRET_ACCESS_KEY", "SecretAccessKey"),
                ("AWS_SESSION_TOKEN", "SessionToken"),
            ];
            let files = ["GITHUB_OUTPUT", "GITHUB_STEP_SUMMARY", "AWS_WEB_IDENTITY_TOKEN_FILE"];
            Said::by_running(
                Command::new("bash")
                    .args(["-eo", "pipefail", "-c", script])
                    .current_dir(&self.folder)
                    .envs(cdkdctl.get_envs().filter_map(|(name, value)| Some((name, value?))))
                    .envs(credentials.map(|(variable, field)| {
                        (variable, session.get(&format!("Credentials/{field}")).unwrap())
                    }))
                    .envs(files.map(|name| (name, self.folder.join(name))))
                    .env("PATH", &path)
                    .env("NUMBER", "12")
                    .env("APP", &self.app),
            )
        };
        let first = run(&steps[0].0);
        for (script, always) in &steps[1..] {
            assert!(always, "a later step would be skipped after a failure: {script}");
            run(script).shows("");
        }
        first
    }
}
