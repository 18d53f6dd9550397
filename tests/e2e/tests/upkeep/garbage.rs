//! `cdkd-collect-garbage` marks assets that nobody uses, and deletes them a day later.

use std::time::Duration;

use cdkd_e2e::{Stack, World, world, world_with_time_limit};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Error, Json};
use serde_json::{Value, json};

const REGION: &str = "eu-central-2";
const DAY: i64 = 24 * 60 * 60 * 1000;

fn collect(world: &World, more: &Value) -> Result<Value, Error> {
    let mut payload = json!({"region": REGION, "olderThan": "0d"});
    payload.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    world.aws.api().invoke("cdkd-collect-garbage", &payload)
}

/// Returns the names of the assets in the report of a run, with the reason why each stays or goes.
fn reasons(world: &World, answer: &Value) -> Vec<String> {
    assert_eq!(answer["done"], true, "{answer}");
    let report = world.aws.api().get_object(world.aws.runs_bucket(), answer["report"].as_str().unwrap());
    let report: Value = serde_json::from_slice(&report.unwrap().unwrap()).unwrap();
    assert_eq!(report["counts"], answer["counts"]);
    let row =
        |row: &Value| format!("{} {}", short(row["name"].as_str().unwrap()), row["reason"].as_str().unwrap());
    report["assets"].as_array().unwrap().iter().map(row).collect()
}

/// Returns the name of an asset with one digit for each hash of the test, and without the name of the repository.
fn short(name: &str) -> String {
    let name = name.trim_start_matches(&repository());
    ('a'..='f').fold(name.to_owned(), |name, digit| name.replace(&hash(digit), &digit.to_string()))
}

fn hash(digit: char) -> String {
    digit.to_string().repeat(64)
}

fn bucket() -> String {
    format!("cdkd-assets-{ACCOUNT}-{REGION}")
}

fn repository() -> String {
    format!("cdkd-container-assets-{ACCOUNT}-{REGION}")
}

fn marks() -> String {
    format!("cdkd-garbage/{REGION}.json")
}

/// Makes all marks a day older.
fn wait_a_day(world: &World) {
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let mut document: Value =
        serde_json::from_slice(&api.get_object(bucket, &marks()).unwrap().unwrap()).unwrap();
    for mark in document["marks"].as_object_mut().unwrap().values_mut() {
        // The other assets are being deleted.
        if let Some(since) = mark["marked"].as_i64() {
            mark["marked"] = json!(since - DAY);
        }
    }
    api.put_object(bucket, &marks(), document.to_string().as_bytes()).unwrap();
}

fn stack_with(text: &str) -> Stack {
    let properties = json!({"Type": "String", "Value": text});
    Stack::with("Garbage", &json!({"P": {"Type": "AWS::SSM::Parameter", "Properties": properties}}))
}

#[test]
fn a16_a17_unused_assets_are_marked_and_go_a_day_later() {
    let world = world();
    let api = world.aws.api();
    let state = world.aws.state_bucket();
    assert_eq!(collect(&world, &json!({})).unwrap()["done"], true, "there is nothing to do without a marker");
    api.invoke("cdkd-bootstrap", &json!({"region": REGION})).unwrap();
    let far = api.in_region(REGION);
    for key in [format!("{}.zip", hash('a')), format!("p/{}.zip", hash('b')), "latest.zip".to_owned()] {
        far.put_object(&bucket(), &key, b"content").unwrap();
    }
    let ecr = |operation: &str, mut request: Value| {
        request["repositoryName"] = json!(repository());
        far.json(Json::Ecr, operation, &request).unwrap()
    };
    // All images have the same layer with the content `{}`.
    let layer = "sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a";
    let upload = ecr("InitiateLayerUpload", json!({}))["uploadId"].clone();
    let part = json!({"uploadId": upload, "partFirstByte": 0, "partLastByte": 1, "layerPartBlob": "e30="});
    ecr("UploadLayerPart", part);
    ecr("CompleteLayerUpload", json!({"uploadId": upload, "layerDigests": [layer]}));
    let push = |tag: Option<char>, mut manifest: Value| {
        manifest["schemaVersion"] = json!(2);
        let image = json!({"imageTag": tag.map(hash), "imageManifest": manifest.to_string()});
        ecr("PutImage", image)["image"]["imageId"]["imageDigest"].as_str().unwrap().to_owned()
    };
    let image = |name: &str| {
        json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json", "annotations": {"name": name},
            "config": {"digest": layer, "size": 2}, "layers": [{"digest": layer, "size": 2}],
        })
    };
    let part = push(None, image("part of an index"));
    let index = "application/vnd.oci.image.index.v1+json";
    push(Some('d'), json!({"mediaType": index, "manifests": [{"digest": part, "size": 1}]}));
    push(Some('e'), image("unused"));
    world.deploy(stack_with(&format!("{}.zip and {}", hash('a'), hash('d'))));

    let expected = |b: &str, e: &str| {
        let b = format!("p/b.zip {b}");
        let part = format!("@{part} inUse");
        let e = format!(":e {e}");
        ["a.zip inUse", "latest.zip noHash", &b, &part, ":d inUse", &e].map(str::to_owned)
    };
    let foreseen = collect(&world, &json!({"dryRun": true})).unwrap();
    assert_eq!(reasons(&world, &foreseen), expected("marked", "marked"));
    assert_eq!(api.get_object(state, &marks()).unwrap(), None, "a dry run marks nothing");
    let kept = collect(&world, &json!({"keep": ["p/"], "olderThan": "1h"})).unwrap();
    assert_eq!(reasons(&world, &kept), expected("kept", "young"));
    assert_eq!(reasons(&world, &collect(&world, &json!({})).unwrap()), expected("marked", "marked"));

    // What has not changed is not read again.
    let mark = world.mark();
    assert_eq!(reasons(&world, &collect(&world, &json!({})).unwrap()), expected("marked", "marked"));
    let reads = world.since(mark).into_iter();
    let reads: Vec<_> = reads
        .filter(|request| {
            request.operation == "GetObject" && request.function.as_deref() == Some("cdkd-collect-garbage")
        })
        .filter(|request| request.resource.contains("Garbage"))
        .collect();
    assert!(reads.is_empty(), "{reads:?}");

    // A document that cannot be read stops everything, and so does a tool that does not say what it needs.
    wait_a_day(&world);
    let listed = || far.list_objects(&bucket(), "").unwrap();
    let lock = json!({"owner": "ann@host:12", "expiresAt": 9_999_999_999_999_i64}).to_string();
    for (key, body, code) in [
        ("team/b/App/eu-west-1/state.json", "{half", "InvalidState"),
        ("cdkd/App/eu-west-1/lock.json", &lock, "StackLocked"),
    ] {
        api.put_object(state, key, body.as_bytes()).unwrap();
        let refused = collect(&world, &json!({})).unwrap_err();
        assert!(matches!(&refused, Error::Function { kind, .. } if kind == code), "{refused:?}");
        assert_eq!(listed().len(), 3);
        api.delete_object(state, key).unwrap();
    }

    // A run at work needs an asset that no record names yet.
    let execution = format!("arn:aws:states:us-east-1:{ACCOUNT}:execution:cdkd-deploy:needs-b");
    let lock = json!({"owner": "cdkd@needs-b", "expiresAt": 0, "execution": execution}).to_string();
    api.put_object(state, "cdkd/App/eu-west-1/lock.json", lock.as_bytes()).unwrap();
    let needed = json!({"key": format!("{}.zip", hash('b'))}).to_string();
    api.put_object(world.aws.runs_bucket(), "runs/needs-b/App/eu-west-1/assets.json", needed.as_bytes())
        .unwrap();
    let foreseen = collect(&world, &json!({"dryRun": true})).unwrap();
    assert_eq!(reasons(&world, &foreseen), expected("inUse", "due"));
    assert_eq!(reasons(&world, &collect(&world, &json!({})).unwrap()), expected("inUse", "deleted"));
    assert_eq!(listed().len(), 3);
    api.delete_object(state, "cdkd/App/eu-west-1/lock.json").unwrap();

    // A record of the command line tool keeps an asset, whichever version it has.
    let of_tool = "cdkd/Tool/eu-west-1/state.json";
    let record = json!({"version": 16, "outputs": {"Key": format!("p/{}.zip", hash('b'))}}).to_string();
    api.put_object(state, of_tool, record.as_bytes()).unwrap();
    assert_eq!(reasons(&world, &collect(&world, &json!({})).unwrap())[2], "p/b.zip inUse");
    api.delete_object(state, of_tool).unwrap();

    // When nothing needs it, the day begins.
    let left = |b: &str| [format!("p/b.zip {b}"), format!("@{part} inUse"), ":d inUse".to_owned()];
    assert_eq!(reasons(&world, &collect(&world, &json!({})).unwrap())[2..], left("marked"));
    wait_a_day(&world);
    let answer = collect(&world, &json!({})).unwrap();
    assert_eq!(reasons(&world, &answer)[2..], left("deleted"));
    assert_eq!(answer["counts"]["deleted"], json!({"assets": 1, "bytes": 7}));
    assert_eq!(listed(), [format!("{}.zip", hash('a')), "latest.zip".to_owned()]);
}

#[test]
fn a17_an_invocation_that_runs_out_of_time_is_continued() {
    let world = world_with_time_limit(6);
    world.aws.api().invoke("cdkd-bootstrap", &json!({"region": REGION})).unwrap();
    world.deploy(stack_with("v"));
    let list = FaultRule::on("s3", "ListObjectsV2").function("cdkd-collect-garbage").times(1);
    let _slow = world.rule(list.delay_before(Duration::from_secs(4)));
    let answer = collect(&world, &json!({})).unwrap();
    assert_eq!((&answer["done"], &answer["counts"]), (&json!(false), &Value::Null), "{answer}");
    assert_eq!(collect(&world, &json!({})).unwrap()["done"], true);
}

#[test]
fn u2_storage_that_cdkd_has_not_made_is_not_cleaned() {
    let world = world();
    let far = world.aws.api().in_region("il-central-1");
    far.create_bucket("payroll-of-garbage").unwrap();
    far.put_object("payroll-of-garbage", &format!("{}.zip", hash('a')), b"content").unwrap();
    let names = json!({"region": "il-central-1", "assetBucket": "payroll-of-garbage", "containerRepo": "garbage/images"});
    world.aws.api().invoke("cdkd-bootstrap", &names).unwrap();
    let answer = collect(&world, &json!({"region": "il-central-1"})).unwrap();
    assert_eq!((&answer["done"], &answer["counts"]), (&json!(true), &json!({})), "{answer}");
}

#[test]
fn the_assets_of_a_released_stack_stay_as_long_as_cloudformation_has_it() {
    let world = world();
    let region = "ap-southeast-4";
    let api = world.aws.api();
    let far = world.aws.api().in_region(region);
    api.invoke("cdkd-bootstrap", &json!({"region": region})).unwrap();
    let bucket = format!("cdkd-assets-{ACCOUNT}-{region}");
    far.put_object(&bucket, &format!("{}.zip", hash('a')), b"content").unwrap();
    let stack = stack_with(&format!("s3://{bucket}/{}.zip", hash('a')));
    world.deploy(stack.environment(&format!("aws://{ACCOUNT}/{region}")));
    let (is_released, output) =
        crate::migration::release::release(&world, &["Garbage", "--region", region, "--yes"]);
    assert!(is_released, "{output}");

    let found = || reasons(&world, &collect(&world, &json!({"region": region})).unwrap());
    assert_eq!(found(), ["a.zip inUse"]);
    let refusal = api.invoke("cdkd-bootstrap", &json!({"action": "destroy", "region": region})).unwrap_err();
    assert!(refusal.to_string().contains("CloudFormation stacks still refer"), "{refusal}");
    far.query(cdkd_test_support::Query::CloudFormation, "DeleteStack", &[("StackName", "Garbage")]).unwrap();
    assert_eq!(crate::migration::adopt::settled(&far, "Garbage"), None);
    assert_eq!(found(), ["a.zip marked"]);
}
