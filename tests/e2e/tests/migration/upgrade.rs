//! What worked with earlier versions of cdkd still works.

use cdkd_e2e::{App, Stack, World, setting, world};
use cdkd_test_support::{ACCOUNT, Options, Package};
use serde_json::{Value, json};

#[test]
fn u1_a_pipeline_may_upload_to_the_runs_bucket_only_below_uploads() {
    let world = world();
    let api = world.aws.api();
    let runs = world.aws.runs_bucket();
    // The emulator applies no bucket policy to the root of the account.
    let policy = json!({ "Statement": [{ "Effect": "Allow", "Action": "s3:PutObject", "Resource": "*" }] });
    let pipeline = api.for_user("uploader", &policy).unwrap();
    let zip = App::from(Stack::with("Uploaded", &json!({ "P": setting(&json!("from a pipeline")) }))).zip();
    for key in ["app.zip", "uploads.zip", "runs/uploads/app.zip", "answers/a", "published/a", "builds/a"] {
        assert_eq!(pipeline.put_object(runs, key, &zip).unwrap_err().code(), Some("AccessDenied"), "{key}");
    }
    pipeline.put_object(runs, "uploads/app.zip", &zip).unwrap();
    let run = world.run("cdkd-deploy", &json!({ "assembly": format!("s3://{runs}/uploads/app.zip") }));
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert!(api.parameter(&world.physical_id("Uploaded", "P")).unwrap().is_some());
}

#[test]
fn u5_an_upgrade_allows_the_asset_storage_that_deployed_stacks_use() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let hash = "5a".repeat(32);
    for (stack, code) in [
        ("Old", json!({ "S3Bucket": "team-assets", "S3Key": format!("{hash}.zip") })),
        (
            "Old~Child",
            json!({ "ImageUri": format!("{ACCOUNT}.dkr.ecr.us-east-1.amazonaws.com/team/images:{hash}") }),
        ),
    ] {
        let row = json!({ "physicalId": "f", "resourceType": "AWS::Lambda::Function", "properties": { "Code": code } });
        let record = json!({ "version": 9, "stackName": stack, "region": "us-east-1", "resources": { "F": row }, "outputs": {} });
        let key = format!("cdkd/{stack}/us-east-1/state.json");
        api.put_object(world.aws.state_bucket(), &key, record.to_string().as_bytes()).unwrap();
    }
    let upgrade = |more: &[&str]| {
        let package = Package::local().unwrap().folder().unwrap();
        let ended = api
            .cdkdctl()
            .unwrap()
            .arg("upgrade")
            .arg(package)
            .args(["--yes", "--now"])
            .args(more)
            .output()
            .unwrap();
        assert!(ended.status.success(), "{ended:?}");
        let path = "/2015-03-31/functions/cdkd-rewrite-template/configuration";
        let function: Value =
            api.rest_ok("lambda", http::Method::GET, path, &[], &[]).unwrap().text().parse().unwrap();
        (
            function["Environment"]["Variables"]["CDKD_ASSET_STORAGE"].clone(),
            String::from_utf8(ended.stderr).unwrap(),
        )
    };
    assert_eq!(upgrade(&["--parameter", "AssetStorage="]).0, "");
    let (allowed, said) = upgrade(&[]);
    assert_eq!(allowed, "team-assets,team/images");
    assert!(said.contains("AssetStorage=team-assets,team/images"), "{said}");
}
