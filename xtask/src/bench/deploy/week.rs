//! Measures the edits of a serverless team's week, one after the other in one stack of the real `aws-cdk-lib`.

use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use cdkd_test_support::{LocalAws, Options, workspace};
use serde_json::json;

use super::critical_path::{Durations, IAM_DELAY};
use crate::bench::app::deploy_seconds;
use crate::bench::{Row, guessed, local_aws, median};

/// Each stack goes through the whole week.
const STACKS: [&str; 3] = ["Week1", "Week2", "Week3"];

/// API Gateway takes one deployment in this time, and no team edits faster.
const BETWEEN_DEPLOYMENTS: Duration = Duration::from_secs(5);

/// An edit in `tests/apps/week`.
struct Edit {
    id: &'static str,
    title: &'static str,
    /// What the services have to do, one after the other.
    work: &'static [Work],
    bound: Bound,
}

enum Work {
    /// Lambda makes an update of a function live.
    Update,
    /// A service responds to so many calls.
    Calls(&'static str, u8),
    /// Other services learn of a new role or permission.
    Propagation,
    /// A service creates a resource of this type, until it works.
    Create(&'static str),
}

enum Bound {
    /// The work of the services, and so many seconds.
    BesideWork(f64),
    /// So many deploys of new code, or the work of the services and [`AROUND_ROUTE`] if that is more.
    InDeploysOfCode(f64),
    /// Cloud Control does most of the work.
    None,
}

const AROUND: f64 = 1.5;
const AROUND_ROUTE: f64 = 2.0;

const EDITS: [Edit; 8] = [
    Edit { id: "code", title: "new code", work: &[Work::Update], bound: Bound::BesideWork(AROUND) },
    Edit { id: "variable", title: "a variable", work: &[Work::Update], bound: Bound::BesideWork(AROUND) },
    Edit { id: "grant", title: "a grant", work: &[Work::Calls("iam", 1)], bound: Bound::BesideWork(AROUND) },
    Edit {
        id: "rest-route",
        title: "a route of a REST API",
        // The resource, the method, its integration, the deployment, the stage, and the delete of the old deployment.
        work: &[Work::Calls("apigateway", 6), Work::Calls("lambda", 1)],
        bound: Bound::InDeploysOfCode(0.75),
    },
    Edit {
        id: "http-route",
        title: "a route of an HTTP API",
        work: &[Work::Calls("apigateway", 2)],
        bound: Bound::InDeploysOfCode(0.6),
    },
    Edit {
        id: "layer",
        title: "a layer",
        work: &[Work::Create("AWS::Lambda::LayerVersion"), Work::Update, Work::Calls("lambda", 1)],
        bound: Bound::None,
    },
    Edit {
        id: "function",
        title: "a new function with its route",
        // The resource and the method do not wait until the function is active.
        work: &[
            Work::Calls("iam", 2),
            Work::Propagation,
            Work::Create("AWS::Lambda::Function"),
            Work::Calls("apigateway", 3),
            Work::Calls("lambda", 2),
        ],
        bound: Bound::InDeploysOfCode(2.5),
    },
    Edit {
        id: "consumer",
        title: "a queue with its consumer",
        work: &[
            Work::Calls("sqs", 1),
            Work::Calls("iam", 1),
            Work::Propagation,
            Work::Create("AWS::Lambda::EventSourceMapping"),
        ],
        bound: Bound::None,
    },
];

impl Edit {
    fn seconds_of_services(&self, durations: &Durations) -> f64 {
        let mut seconds = 0.0;
        for work in self.work {
            seconds += match work {
                Work::Update => durations.code_update(),
                Work::Calls(service, count) => durations.response(service) * f64::from(*count),
                Work::Propagation => IAM_DELAY,
                Work::Create(type_name) => {
                    durations.direct_create_seconds(type_name, "response")
                        + durations.direct_create_seconds(type_name, "pending")
                }
            };
        }
        seconds
    }
}

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    let durations = Durations::from_emulator(&aws)?;
    let folder = aws.folder().join("week");
    synthesize("week", &folder, &STACKS)?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;

    for stack in STACKS {
        deploy_seconds(&aws, &folder.join(format!("{stack}-first")))?;
    }
    // The first roles have to be known everywhere before the delay applies to them.
    sleep(Duration::from_secs_f64(IAM_DELAY));
    aws.change_settings(&json!({ "time_factor": 1, "iam_delay": IAM_DELAY }))?;

    let mut rows = Vec::new();
    let mut code = None;
    for edit in &EDITS {
        let seconds = time_edit(&aws, &folder, edit)?;
        let code = *code.get_or_insert(seconds);
        let work = edit.seconds_of_services(&durations);

        let row = Row::new(edit.title, seconds, "s");
        rows.push(match edit.bound {
            Bound::BesideWork(around) => row.below(work + around),
            Bound::InDeploysOfCode(deploys) => row.below((deploys * code).max(work + AROUND_ROUTE)),
            Bound::None => row,
        });
        rows.push(Row::new("  in deploys of new code", seconds / code, "times"));
        rows.push(Row::new("  the work of the services", work, "s"));
        rows.push(guessed(&durations, |durations| edit.seconds_of_services(durations)));
    }
    Ok(rows)
}

fn time_edit(aws: &LocalAws, folder: &Path, edit: &Edit) -> Result<f64, String> {
    let mut times = Vec::new();
    for stack in STACKS {
        if edit.id == "rest-route" {
            sleep(BETWEEN_DEPLOYMENTS);
        }
        times.push(deploy_seconds(aws, &folder.join(format!("{stack}-{}", edit.id)))?);
    }
    Ok(median(times))
}

/// Writes the assemblies of one kind of app in `tests/apps/week`, for each of these stacks.
pub(super) fn synthesize(kind: &str, folder: &Path, stacks: &[&str]) -> Result<(), String> {
    let mut node = Command::new(workspace::node_folder()?.join("node"));
    node.arg(workspace::root().join("tests/apps/week/synthesize.js")).arg(kind).arg(folder);
    node.args(stacks).env("NODE_PATH", workspace::npm_packages()?);
    workspace::run(&mut node)
}
