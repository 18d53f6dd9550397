//! Measures the changes that teams deploy every day, in stacks of the real `aws-cdk-lib`. A hotswap does the same beside it.

use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use cdkd_core::digest::Digest;
use cdkd_test_support::{Json, LocalAws, Options, node, workspace};
use serde_json::{Value, json};

use super::change::{cdk_command, install_cdk};
use super::critical_path::Durations;
use crate::bench::app::{deploy_seconds, time};
use crate::bench::{Row, guessed, local_aws, median, model_durations};

/// The deploys of each kind that are timed. Two more come before them, which create the stack and start the functions.
const RUNS: usize = 3;
const DEPLOYS: usize = RUNS + 2;
/// The seconds that cdkd may need beside the work of AWS.
const AROUND: f64 = 1.5;

/// A kind of change in `tests/apps/everyday`.
struct Kind {
    id: &'static str,
    title: &'static str,
    /// What AWS has to do, one after the other.
    work: &'static [Work],
    /// How many times as long as the first kind it may take. Without this, the work of AWS gives the bound.
    beside_first: Option<f64>,
}

enum Work {
    /// Lambda makes an update of a function live.
    Update,
    /// A service responds to a direct call.
    Call(&'static str),
}

const CODE: Kind = Kind { id: "code", title: "code from S3", work: &[Work::Update], beside_first: None };

const KINDS: [Kind; 6] = [
    CODE,
    Kind {
        id: "alias",
        title: "the same behind a version and an alias",
        work: &[Work::Update, Work::Call("lambda"), Work::Call("lambda"), Work::Call("lambda")],
        beside_first: Some(1.5),
    },
    Kind { id: "inline", title: "inline code", beside_first: Some(1.1), ..CODE },
    Kind { id: "secret", title: "code of a function with a secret", ..CODE },
    Kind { id: "image", title: "a new image", ..CODE },
    Kind {
        id: "definition",
        title: "the definition of a state machine",
        work: &[Work::Call("states"), Work::Call("states")],
        ..CODE
    },
];

impl Kind {
    fn seconds_of_aws(&self, durations: &Durations) -> f64 {
        let seconds = |work: &Work| match work {
            Work::Update => durations.code_update(),
            Work::Call(service) => durations.response(service),
        };
        self.work.iter().map(seconds).sum()
    }
}

pub fn measure() -> Result<Vec<Row>, String> {
    install_cdk()?;
    let aws = local_aws(&Options::default())?;
    let durations = Durations::from_emulator(&aws)?;
    let folder = aws.folder().join("everyday");
    synthesize(&folder)?;
    prepare_account(&aws)?;
    let cdk = |assembly: &Path, is_first: bool| {
        let flag = if is_first { "--require-approval=never" } else { "--hotswap" };
        Ok(time(cdk_command(&aws)?.args(["deploy", flag, "--app"]).arg(assembly))?.seconds)
    };
    let mut rows = Vec::new();
    let mut first = None;
    for kind in &KINDS {
        let timed = |name: &str, deploy: &dyn Fn(&Path, bool) -> Result<f64, String>| {
            let deploy = |number: usize| {
                model_durations(&aws, number >= DEPLOYS - RUNS)?;
                deploy(&folder.join(format!("{name}-{}-{number}", kind.id)), number == 0)
            };
            let all = (0..DEPLOYS).map(deploy).collect::<Result<Vec<_>, _>>()?;
            Ok::<_, String>(median(all[DEPLOYS - RUNS..].to_vec()))
        };
        let seconds = timed("Cdkd", &|assembly, _| deploy_seconds(&aws, assembly))?;
        let work = kind.seconds_of_aws(&durations);
        let first = *first.get_or_insert(seconds);
        let bound = kind.beside_first.map_or(work + AROUND, |times| times * first);
        rows.push(Row::new(kind.title, seconds, "s").below(bound));
        rows.push(Row::new("  the work of AWS", work, "s"));
        rows.push(guessed(&durations, |durations| kind.seconds_of_aws(durations)));
        if kind.id == CODE.id {
            rows.push(going_back(&aws, &folder, seconds)?);
        }
        let hotswap = timed("Cdk", &cdk)?;
        rows.push(Row::new("  compared with cdk deploy --hotswap", seconds / hotswap, "times").below(1.0));
    }
    Ok(rows)
}

/// Rolls back the last change of code, which has taken `seconds`. The change is deployed again each time.
fn going_back(aws: &LocalAws, folder: &Path, seconds: f64) -> Result<Row, String> {
    let stack = format!("Cdkd-{}", CODE.id);
    let last = folder.join(format!("Cdkd-{}-{}", CODE.id, DEPLOYS - 1));
    let mut back = Vec::new();
    for _ in 0..RUNS {
        back.push(time(aws.api().cdkdctl()?.args(["rollback", &stack, "--yes", "--quiet"]))?.seconds);
        deploy_seconds(aws, &last)?;
    }
    Ok(Row::new("  its rollback, compared with it", median(back) / seconds, "times").below(1.0))
}

fn synthesize(folder: &Path) -> Result<(), String> {
    let mut node = Command::new(node::program()?);
    node.arg(workspace::root().join("tests/apps/everyday/synthesize.js")).arg(folder);
    node.args([&DEPLOYS.to_string(), "Cdkd", "Cdk"]).env("NODE_PATH", workspace::npm_packages()?);
    workspace::run(&mut node)
}

/// Bootstraps the account for both tools, and creates the secret and the images that the app names.
fn prepare_account(aws: &LocalAws) -> Result<(), String> {
    let api = aws.api();
    api.invoke("cdkd-bootstrap", &json!({}))?;
    time(cdk_command(aws)?.args(["bootstrap", &format!("aws://{}/{}", aws.account(), aws.region())]))?;
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "everyday", "SecretString": "only-a-sample" }),
    )?;
    let ecr = |action: &str, mut input: Value| {
        input["repositoryName"] = json!("everyday");
        api.json(Json::Ecr, action, &input)
    };
    ecr("CreateRepository", json!({}))?;
    for tag in 0..DEPLOYS {
        let config = json!({ "os": "linux", "architecture": "amd64", "comment": tag }).to_string();
        let digest = format!("sha256:{}", Digest::compute(config.as_bytes()));
        let upload = ecr("InitiateLayerUpload", json!({}))?["uploadId"].take();
        let blob = base64::engine::general_purpose::STANDARD.encode(&config);
        let part = json!({ "uploadId": upload, "partFirstByte": 0, "partLastByte": config.len() - 1, "layerPartBlob": blob });
        ecr("UploadLayerPart", part)?;
        ecr("CompleteLayerUpload", json!({ "uploadId": upload, "layerDigests": [digest] }))?;
        // Nothing runs the image, so its configuration can be its layer too.
        let blob = |kind: &str| json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": config.len() });
        let manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": blob("config.v1+json"), "layers": [blob("layer.v1.tar")],
        });
        ecr("PutImage", json!({ "imageManifest": manifest.to_string(), "imageTag": tag.to_string() }))?;
    }
    Ok(())
}
