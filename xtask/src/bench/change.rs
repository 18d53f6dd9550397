//! Measures the deploy that people make every day, from an assembly on disk to the exit of `cdkdctl`.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use cdkd_test_support::{Archive, LocalAws, Options};
use serde_json::{Value, json};

use super::{Row, local_aws, median, start};

const RUNS: u32 = 3;
/// The seconds until new code is live in Lambda, and those that cdkd may need beside them.
const UPDATE: f64 = 3.1;
const AROUND: f64 = 1.5;
/// The megabytes of an asset that cannot be compressed, and those that the command may need to upload it.
const LARGE: usize = 200;
const MEMORY: f64 = 100.0;

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    let mut version = 0;
    let mut deploy = |flags: &[&str]| {
        version += 1;
        let folder = aws.folder().join(format!("version{version}"));
        app(version).unpack(&folder).map_err(|error| error.to_string())?;
        run(&aws, "deploy", &folder, flags).map(|(seconds, _)| seconds)
    };
    // Functions that have just started are slower.
    deploy(&[])?;
    deploy(&["--refuse-data-loss"])?;
    aws.change_settings(&json!({ "time_factor": 1 }))?;
    let mut time = |flags: &[&str]| (0..RUNS).map(|_| deploy(flags)).collect::<Result<_, _>>().map(median);
    let (direct, planned) = (time(&[])?, time(&["--refuse-data-loss"])?);
    aws.api().set_service_calls(false)?;
    let controlled = time(&[])?;
    aws.change_settings(&json!({ "time_factor": 0 }))?;
    Ok(vec![
        Row::new("new code for one function", direct, "s").below(UPDATE + AROUND),
        Row::new("  through Cloud Control alone", controlled, "s"),
        Row::new("  compared with that", direct / controlled, "times").below(0.5),
        Row::new("  with a plan first, as on a terminal", planned, "s"),
        Row::new(format!("memory of cdkdctl for a first upload of {LARGE} MB"), large_upload(&aws)?, "MB")
            .below(MEMORY),
    ])
}

/// Returns an assembly with a function whose code has a version.
fn app(version: u32) -> Archive {
    let (hash, bucket) = (format!("{version:064x}"), "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}");
    let trust = json!({ "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" });
    let function = json!({
        "Code": { "S3Bucket": { "Fn::Sub": bucket }, "S3Key": format!("{hash}.zip") }, "Handler": "index.handler",
        "Runtime": "python3.13", "Role": { "Fn::GetAtt": ["Role", "Arn"] },
    });
    let template = json!({ "Resources": {
        "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": { "Version": "2012-10-17", "Statement": [trust] } } },
        "Function": { "Type": "AWS::Lambda::Function", "Properties": function },
    } });
    let assets = json!({ "version": "36.0.0", "files": { &hash: {
        "source": { "path": format!("asset.{hash}"), "packaging": "zip" },
        "destinations": { "here": { "bucketName": bucket, "objectKey": format!("{hash}.zip") } },
    } } });
    let manifest = json!({ "version": "36.0.0", "artifacts": {
        "Api.assets": { "type": "cdk:asset-manifest", "properties": { "file": "Api.assets.json" } },
        "Api": { "type": "aws:cloudformation:stack", "environment": "aws://unknown-account/unknown-region",
            "dependencies": ["Api.assets"], "properties": { "templateFile": "Api.template.json" } },
    } });
    let bytes = |document: &Value| document.to_string().into_bytes();
    Archive::default()
        .file("manifest.json", bytes(&manifest))
        .file("Api.assets.json", bytes(&assets))
        .file("Api.template.json", bytes(&template))
        .file(
            &format!("asset.{hash}/index.py"),
            format!("def handler(event, context):\n    return {version}\n").into_bytes(),
        )
}

fn large_upload(aws: &LocalAws) -> Result<f64, String> {
    let folder = aws.folder().join("large");
    app(0).unpack(&folder).map_err(|error| error.to_string())?;
    let mut file = fs::File::create(folder.join(format!("asset.{:064x}/noise", 0)))
        .map_err(|error| error.to_string())?;
    // DEFLATE looks back only 32 KB, so it does not notice that the megabytes are equal.
    let numbers = std::iter::successors(Some(7_u32), |last| {
        Some(last.wrapping_mul(1_664_525).wrapping_add(1_013_904_223))
    });
    let noise: Vec<u8> = numbers.map(|number| number.to_be_bytes()[0]).take(1_000_000).collect();
    (0..LARGE).try_for_each(|_| file.write_all(&noise)).map_err(|error| error.to_string())?;
    run(aws, "plan", &folder, &[]).map(|(_, memory)| memory)
}

/// Runs the command. Returns its seconds, and the most megabytes that it has had.
fn run(aws: &LocalAws, command: &str, folder: &Path, flags: &[&str]) -> Result<(f64, f64), String> {
    let mut cdkdctl = aws.api().cdkdctl()?;
    cdkdctl.arg(command).arg(folder).args(flags).arg("--quiet").stdin(Stdio::null()).stdout(Stdio::null());
    let (began, mut memory) = (Instant::now(), 0.0);
    let mut child = cdkdctl.spawn().map_err(|error| error.to_string())?;
    loop {
        match child.try_wait().map_err(|error| error.to_string())? {
            Some(status) if status.success() => return Ok((began.elapsed().as_secs_f64(), memory)),
            Some(status) => return Err(format!("cdkdctl {command}: {status}")),
            None => memory = start::peak(child.id()).map_or(memory, start::megabytes),
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
