//! Runs of stacks with assets: where these go, and what the resources that refer to them contain.
//!
//! Asset storage is on or off for a whole region, so each test that switches it on has regions of its own.

use std::collections::BTreeMap;

use cdkd_e2e::{App, Run, Stack, World, world};
use cdkd_test_support::{ACCOUNT, Api};
use serde_json::{Value, json};

use crate::command_line::command::{Said, hint_of, hinted, run_as_printed};
use crate::migration::adopt::deploy_with_cloudformation;

/// A hash, as CDK uses it in the keys of assets.
const HASH: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
/// The bucket of `cdk bootstrap`, as an asset manifest names it.
const CDK: &str = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";

fn cdk_bucket(region: &str) -> String {
    format!("cdk-hnb659fds-assets-{ACCOUNT}-{region}")
}

fn own_bucket(region: &str) -> String {
    format!("cdkd-assets-{ACCOUNT}-{region}")
}

/// A region, and a client for it.
struct Region<'a> {
    world: &'a World,
    api: Api,
    name: &'a str,
}

impl<'a> Region<'a> {
    /// Creates the bucket that `cdk bootstrap` creates in a region.
    fn new(world: &'a World, name: &'a str) -> Self {
        let api = world.aws.api().in_region(name);
        api.create_bucket(&cdk_bucket(name)).unwrap();
        Self { world, api, name }
    }

    /// Switches asset storage on for the region.
    fn bootstrap(&self) -> Value {
        self.world.aws.api().invoke("cdkd-bootstrap", &json!({ "region": self.name })).unwrap()
    }

    fn published(&self, bucket: &str) -> Vec<String> {
        self.api.list_objects(bucket, "").unwrap()
    }

    fn environment(&self) -> String {
        format!("aws://{ACCOUNT}/{}", self.name)
    }

    /// Returns the record of a stack as text, which is empty if there is none.
    fn record(&self, stack: &str) -> String {
        let key = format!("cdkd/{stack}/{}/state.json", self.name);
        let body = self.world.aws.api().get_object(self.world.aws.state_bucket(), &key).unwrap();
        body.map_or_default(|body| String::from_utf8(body).unwrap())
    }

    fn marker(&self) -> String {
        format!("cdkd-bootstrap/{}.json", self.name)
    }

    fn is_opted_in(&self) -> bool {
        let marker = self.world.aws.api().get_object(self.world.aws.state_bucket(), &self.marker()).unwrap();
        marker.is_some()
    }
}

/// Returns a file asset with one destination.
fn asset(path: &str, bucket: &str, key: &str) -> Value {
    json!({
        "displayName": path, "source": {"path": path, "packaging": "file"},
        "destinations": {"current": {"bucketName": bucket, "objectKey": key}},
    })
}

fn url() -> Value {
    json!({ "Fn::Sub": format!("s3://{CDK}/{HASH}.json") })
}

fn parameter(value: &Value) -> Value {
    json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } })
}

/// Returns a stack whose parameter says where its asset is.
fn app(stack: &str, region: &Region<'_>) -> App {
    let template = json!({"Resources": {"P": parameter(&url())}, "Outputs": {"Url": {"Value": url()}}});
    with_asset(Stack::new(stack, &template).environment(&region.environment()), stack)
}

/// Gives a stack one asset and, as CDK does, its own template as another.
fn with_asset(app: impl Into<App>, stack: &str) -> App {
    let template = format!("{stack}.template.json");
    let files = json!({
        HASH: asset("data.json", CDK, &format!("{HASH}.json")),
        "template": asset(&template, CDK, &format!("{}.json", HASH.replace('9', "0"))),
    });
    app.into().assets(stack, &files).file("data.json", b"{\"a\": 1}")
}

fn notices(run: &Run) -> Vec<String> {
    let answer = run.output();
    answer["notices"].as_array().unwrap().iter().map(|notice| notice.as_str().unwrap().to_owned()).collect()
}

fn destroy(world: &World, stack: &str, region: &Region<'_>) {
    let run = world.run("cdkd-destroy", &json!({ "stacks": [stack], "region": region.name }));
    assert_eq!(run.word(), "destroyed");
}

#[test]
fn a_template_includes_the_definition_of_an_api() {
    let world = world();
    let region = Region::new(&world, "us-east-1");
    let definition = r"
openapi: 3.0.1
paths:
  /:
    get:
      responses:
        200: {description: ok}
      x-amazon-apigateway-integration:
        uri:
          Fn::Sub: arn:${AWS::Partition}:apigateway:${AWS::Region}:sns:path/${Topic}
";
    let location = json!({ "Fn::Sub": format!("s3://{CDK}/{HASH}.yaml") });
    let body = json!({ "Fn::Transform": { "Name": "AWS::Include", "Parameters": { "Location": location } } });
    let template = json!({ "Resources": {
        "Topic": { "Type": "AWS::SNS::Topic" },
        "Api": { "Type": "AWS::ApiGateway::RestApi", "Properties": { "Name": "included", "Body": body } },
    } });
    let files = json!({ HASH: asset("api.yaml", CDK, &format!("{HASH}.yaml")) });
    let app = || {
        let stack = Stack::new("Included", &template).environment(&region.environment());
        App::from(stack).assets("Included", &files).file("api.yaml", definition.as_bytes())
    };
    world.deploy(app());
    let deployed = world.row("Included", "Api")["properties"]["Body"].clone();
    let topic = world.physical_id("Included", "Topic");
    let operation = &deployed["paths"]["/"]["get"];
    assert_eq!(operation["responses"]["200"]["description"], "ok", "{deployed}");
    assert_eq!(
        operation["x-amazon-apigateway-integration"]["uri"],
        json!(format!("arn:aws:apigateway:us-east-1:sns:path/{topic}"))
    );
    assert_eq!(world.deploy(app()).word(), "unchanged");
    world.destroy("Included");
}

#[test]
fn a21_a22_without_a_marker_everything_is_as_the_assembly_says() {
    let world = world();
    let region = Region::new(&world, "us-east-1");
    let legacy = app("Legacy", &region);
    let files: BTreeMap<String, Vec<u8>> = legacy.files().into_iter().collect();
    let own_key = format!("{HASH}.json");
    // Earlier tests on the same emulator may have published to this bucket.
    let mut of_others = region.published(&cdk_bucket("us-east-1"));
    of_others.retain(|key| *key != own_key);

    let run = world.deploy(legacy);
    let mut published = region.published(&cdk_bucket("us-east-1"));
    published.retain(|key| !of_others.contains(key));
    assert_eq!(published, [own_key]);
    assert!(region.record("Legacy").contains(&format!("s3://{}/{HASH}.json", cdk_bucket("us-east-1"))));
    let told = notices(&run);
    let hazard: Vec<_> = told.iter().filter(|notice| notice.contains("cdk gc")).collect();
    assert_eq!(hazard.len(), 1, "{told:?}");
    assert!(hazard[0].contains("`cdkdctl bootstrap us-east-1`"), "{hazard:?}");

    // The run uses the template byte for byte as it is in the assembly.
    let object_key = format!("runs/{}/templates/us-east-1/Legacy.json", run.name());
    let template = world.aws.api().get_object(world.aws.runs_bucket(), &object_key).unwrap();
    assert_eq!(template, files.get("Legacy.template.json").cloned());

    // A second deploy changes nothing, and repeats the notice. There is none if the user has chosen this
    // storage.
    assert_eq!(world.deploy(app("Legacy", &region)).word(), "unchanged");
    let chosen =
        world.deploy_with(app("Legacy", &region), json!({"options": {"useCdkBootstrapAssets": true}}));
    assert_eq!((chosen.word(), notices(&chosen)), ("unchanged".to_owned(), vec![]));
    let file = json!({"context": {"cdkd": {"useCdkBootstrapAssets": true}}}).to_string();
    let said = world.deploy(app("Legacy", &region).file("cdk.json", file.as_bytes()));
    assert_eq!((said.word(), notices(&said)), ("unchanged".to_owned(), vec![]));

    // There is also no notice if the only asset of a stack is its template.
    let files = json!({"t": asset("Bare.template.json", CDK, "t.json")});
    let bare = App::from(Stack::with("Bare", &json!({"P": parameter(&json!("v"))}))).assets("Bare", &files);
    assert_eq!(notices(&world.deploy(bare)), [""; 0]);

    assert!(!region.is_opted_in());
    assert!(!region.api.bucket_exists(&own_bucket("us-east-1")).unwrap());
}

#[test]
fn a30_a_deployed_stack_moves_to_storage_of_its_own() {
    let world = world();
    let region = Region::new(&world, "eu-west-1");
    world.deploy(app("Moving", &region));
    let before = region.published(&cdk_bucket("eu-west-1"));
    assert!(region.record("Moving").contains(&cdk_bucket("eu-west-1")));

    let made = region.bootstrap();
    assert!(made["message"].as_str().unwrap().starts_with("Asset storage is on for eu-west-1"), "{made}");

    // The plan shows the move, and publishes nothing.
    let plan = world.deploy_with(app("Moving", &region), json!({"options": {"dryRun": true}}));
    let answer = plan.output();
    assert_eq!(answer["stacks"][0]["counts"]["update"], 1, "{answer}");
    let warnings = answer["warnings"].to_string();
    assert!(warnings.contains("only because their assets moved to another bucket or repository"), "{answer}");
    let steps = &world.result(&plan)["plans"][0]["applies"];
    assert_eq!((&steps[0]["logicalId"], &steps[0]["repoints"]), (&json!("P"), &json!(true)), "{steps}");
    assert_eq!(region.published(&own_bucket("eu-west-1")), [""; 0]);

    let mark = world.mark();
    let run = world.deploy(app("Moving", &region));
    assert_eq!(run.output()["stacks"][0]["counts"]["update"], 1);
    assert_eq!(region.published(&own_bucket("eu-west-1")), [format!("{HASH}.json")]);
    let record = region.record("Moving");
    assert!(!record.contains("hnb659fds"), "{record}");
    assert!(record.contains(&format!("s3://{}/{HASH}.json", own_bucket("eu-west-1"))), "{record}");
    assert_eq!(world.writes(mark, &cdk_bucket("eu-west-1")), [""; 0]);
    assert_eq!(region.published(&cdk_bucket("eu-west-1")), before);
    assert_eq!(notices(&run), [""; 0]);

    assert_eq!(world.deploy(app("Moving", &region)).word(), "unchanged");
    let redeploy = json!({ "redeploy": true, "stacks": ["Moving"], "region": "eu-west-1" });
    assert_eq!(world.run("cdkd-deploy", &redeploy).word(), "unchanged", "the revision has the new places");
    // The stack can go back and forth, because both storages have the asset.
    let back = world.deploy_with(app("Moving", &region), json!({"options": {"useCdkBootstrapAssets": true}}));
    assert_eq!(back.word(), "deployed");
    assert!(region.record("Moving").contains(&cdk_bucket("eu-west-1")));
    world.deploy(app("Moving", &region));
}

#[test]
fn a19_an_adopted_stack_is_recorded_with_the_old_places_of_its_assets() {
    let world = world();
    let region = Region::new(&world, "af-south-1");
    deploy_with_cloudformation(
        &region.api,
        &app("Adopted", &region),
        &[("Adopted", "Adopted.template.json")],
    );
    region.bootstrap();
    let run =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": ["Adopted"], "region": region.name }));
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    let record = region.record("Adopted");
    assert!(record.contains(&format!("s3://{}/{HASH}.json", cdk_bucket(region.name))), "{record}");
    assert!(!record.contains(&own_bucket(region.name)), "{record}");

    // So the next deploy finds that the resource has to change.
    let run = world.deploy(app("Adopted", &region));
    assert_eq!(run.output()["stacks"][0]["counts"]["update"], 1, "{}", run.outcome);
    assert!(region.record("Adopted").contains(&format!("s3://{}/{HASH}.json", own_bucket(region.name))));
}

#[test]
fn a23_each_region_of_a_run_has_its_own_mode_and_storage() {
    let world = world();
    let regions = ["ap-south-1", "ap-northeast-1", "ap-southeast-2"].map(|name| Region::new(&world, name));
    let names = ["South", "North", "East"];
    regions[0].bootstrap();
    regions[1].bootstrap();
    let all = || {
        names.iter().zip(&regions).fold(App::default(), |all, (name, region)| {
            let template = json!({"Resources": {"P": parameter(&url())}});
            with_asset(all.stack(Stack::new(name, &template).environment(&region.environment())), name)
        })
    };
    let run = world.deploy(all());
    let buckets = [own_bucket("ap-south-1"), own_bucket("ap-northeast-1"), cdk_bucket("ap-southeast-2")];
    for ((name, region), bucket) in names.iter().zip(&regions).zip(&buckets) {
        assert!(region.record(name).contains(&format!("s3://{bucket}/{HASH}.json")), "{name}");
        assert_eq!(region.published(bucket), [format!("{HASH}.json")], "{name}");
    }
    let told = notices(&run);
    assert_eq!(told.iter().filter(|notice| notice.contains("cdk gc")).count(), 1, "{told:?}");
    assert!(told.iter().any(|notice| notice.contains("ap-southeast-2")), "{told:?}");

    // The third region gets asset storage too, and the next run uses it.
    regions[2].bootstrap();
    let run = world.deploy(all());
    assert_eq!(
        run.outcomes().iter().filter(|outcome| outcome.ends_with("deployed")).count(),
        1,
        "{:?}",
        run.outcomes()
    );
    assert!(regions[2].record("East").contains(&own_bucket("ap-southeast-2")));
    for (name, region) in names.iter().zip(&regions) {
        destroy(&world, name, region);
    }
}

#[test]
fn the_hinted_bootstrap_creates_storage_in_the_region_of_the_stack() {
    let world = world();
    let api = world.aws.api();

    let with_cdk = Region::new(&world, "ap-south-2");
    let notice = notices(&world.deploy(app("Noticed", &with_cdk))).concat();

    let without = Region::new(&world, "ap-southeast-3");
    without.api.delete_bucket(&cdk_bucket(without.name)).unwrap();
    let cause = world.try_deploy(app("Unstored", &without)).refused("BucketUnavailable");

    for (name, region, said) in
        [("Noticed", &with_cdk, notice.as_str()), ("Unstored", &without, hint_of(&cause))]
    {
        run_as_printed(api, said, "cdkdctl bootstrap").shows("");
        world.deploy(app(name, region));
        assert_eq!(region.published(&own_bucket(region.name)), [format!("{HASH}.json")]);
    }
}

#[test]
fn a24_a25_storage_that_is_gone_is_no_reason_to_fall_back_and_is_made_anew() {
    let world = world();
    let region = Region::new(&world, "eu-central-1");
    region.bootstrap();
    world.deploy(app("Lost", &region));
    let own = own_bucket("eu-central-1");
    let cdk = cdk_bucket("eu-central-1");
    region.api.delete_object(&own, &format!("{HASH}.json")).unwrap();
    region.api.delete_bucket(&own).unwrap();
    let refused = |code: &str, what: &str| {
        for options in [json!({}), json!({"dryRun": true}), json!({"publishOnly": true})] {
            let run = world.deploy_with(app("Lost", &region), json!({ "options": options }));
            let cause = run.refused(code);
            let text = cause.to_string();
            assert!(text.contains(what) && text.contains("bootstrap"), "{cause}");
        }
        assert_eq!(region.published(&cdk), [""; 0]);
    };
    refused("AssetStorageMissing", &own);

    let cause = world.try_deploy(app("Lost", &region)).refused("AssetStorageMissing");
    let made = Said::by_running(hinted(world.aws.api(), hint_of(&cause), "cdkdctl bootstrap").arg("--json"))
        .shows("");
    let made: Value = serde_json::from_str(&made).unwrap();
    assert_eq!(
        made["assets"]["created"],
        json!({"assetBucket": true, "containerRepo": false, "marker": false})
    );
    assert_eq!(world.deploy(app("Lost", &region)).word(), "unchanged");
    assert_eq!(region.published(&own), [format!("{HASH}.json")]);

    // An incomplete marker does not count as a missing one.
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let good = api.get_object(bucket, &region.marker()).unwrap().unwrap();
    for bad in ["", "{}", r#"{"assetBucket": "a-b-c", "containerRepo": "r-r", "assetSupportVersion": 2}"#] {
        api.put_object(bucket, &region.marker(), bad.as_bytes()).unwrap();
        let cause = world.try_deploy(app("Lost", &region)).refused("InvalidBootstrapMarker");
        assert!(cause["message"].as_str().unwrap().contains("eu-central-1"), "{cause}");
    }
    api.put_object(bucket, &region.marker(), &good).unwrap();
}

#[test]
fn a14_a_bucket_that_a_stranger_owns_is_refused_at_every_call() {
    let world = world();
    world.expect_denials(&["s3:ListBucket"]);
    let region = Region::new(&world, "eu-north-1");
    region.bootstrap();
    world.deploy(app("Squatted", &region));
    let own = own_bucket("eu-north-1");
    region.api.delete_object(&own, &format!("{HASH}.json")).unwrap();
    region.api.delete_bucket(&own).unwrap();
    region.api.for_account("999999999999").create_bucket(&own).unwrap();
    let cause = world.try_deploy(app("Squatted", &region)).refused("BucketUnavailable");
    assert!(cause["message"].as_str().unwrap().contains(&own), "{cause}");
    let refused = world.aws.api().invoke("cdkd-bootstrap", &json!({"region": "eu-north-1"})).unwrap_err();
    assert!(refused.to_string().contains("belongs to another account"), "{refused}");
    let theirs = region.api.for_account("999999999999").list_objects(&own, "").unwrap();
    assert_eq!(theirs, [""; 0]);
}

#[test]
fn a28_a_reference_that_is_known_only_during_the_deploy_is_refused_before_its_call() {
    let world = world();
    let region = Region::new(&world, "ca-central-1");
    region.bootstrap();
    let mut named = parameter(&json!("v"));
    named["Properties"]["Name"] = json!("hnb659fds");
    let qualifier = json!({"Ref": "Qualifier"});
    let late =
        json!({"Fn::Join": ["", ["s3://cdk-", qualifier, format!("-assets-{ACCOUNT}-ca-central-1/x")]]});
    let template = json!({"Resources": {"Qualifier": named, "Late": parameter(&late)}});
    let app = || with_asset(Stack::new("Late", &template).environment(&region.environment()), "Late");
    let mark = world.mark();
    let run = world.try_deploy(app());
    let cause = run.refused("UnrewrittenAssetReference");
    let text = cause.to_string();
    assert!(
        text.contains("Resources.Late.Properties.Value") && text.contains(&own_bucket("ca-central-1")),
        "{cause}"
    );
    assert_eq!(cause["details"]["outcome"], "rolledBack", "{cause}");
    let made = world.mutations(mark);
    let calls: Vec<&str> = made.iter().filter_map(|call| call.split(' ').next()).collect();
    assert_eq!(calls, ["CreateResource", "DeleteResource"], "{made:?}");
    // A reference that is known before the deploy is refused in the plan.
    let split = json!({"Fn::Join": ["", {"Fn::Split": ["|", format!("cdk-hnb659fds|-assets-{ACCOUNT}-ca-central-1")]}]});
    let early = json!({"Resources": {"Early": parameter(&split)}});
    let app = with_asset(Stack::new("Early", &early).environment(&region.environment()), "Early");
    let run = world.deploy_with(app, json!({"options": {"dryRun": true}}));
    let cause = run.refused("UnrewrittenAssetReference");
    assert!(cause.to_string().contains("Resources.Early.Properties.Value"), "{cause}");
}

#[test]
fn e3_a3_an_export_whose_name_holds_the_buckets_is_exported_under_it() {
    let world = world();
    let region = Region::new(&world, "sa-east-1");
    region.bootstrap();
    let name = json!({ "Fn::Sub": format!("{CDK}:url") });
    let outputs = json!({"Url": {"Value": url(), "Export": {"Name": name}}});
    let producer = json!({"Resources": {"P": parameter(&json!("v"))}, "Outputs": outputs});
    let consumer = json!({"Resources": {"P": parameter(&json!({"Fn::ImportValue": name}))}});
    let both = with_asset(Stack::new("Names", &producer).environment(&region.environment()), "Names")
        .stack(Stack::new("Uses", &consumer).environment(&region.environment()));
    world.deploy(both);
    let record: Value = serde_json::from_str(&region.record("Uses")).unwrap();
    assert_eq!(record["imports"][0]["exportName"], format!("{}:url", cdk_bucket("sa-east-1")));
    let value = &record["resources"]["P"]["properties"]["Value"];
    assert_eq!(*value, format!("s3://{}/{HASH}.json", own_bucket("sa-east-1")));
}

#[test]
fn a1_a32_templates_of_nested_stacks_are_found_rewritten_and_audited() {
    let world = world();
    let region = Region::new(&world, "eu-west-3");
    region.bootstrap();
    let nested = |metadata: Value, parameters: Value| {
        let template_url =
            json!({"Fn::Sub": format!("https://s3.${{AWS::Region}}.${{AWS::URLSuffix}}/{CDK}/child.json")});
        json!({
            "Type": "AWS::CloudFormation::Stack", "Metadata": metadata,
            "Properties": {"TemplateURL": template_url, "Parameters": parameters},
        })
    };
    // The grandchild gets the name of the bucket through a parameter, as older constructs pass it.
    let passed = json!({"Bucket": {"Fn::Sub": CDK}});
    let root = json!({"Resources": {"Child": nested(json!({"aws:asset:path": "child.json"}), passed)}});
    let child = json!({
        "Parameters": {"Bucket": {"Type": "String"}},
        "Resources": {
            "P": parameter(&url()),
            "Grand": nested(json!({"aws:asset:path": "grand.json"}), json!({"Bucket": {"Ref": "Bucket"}})),
        },
    });
    let grand = json!({
        "Parameters": {"Bucket": {"Type": "String"}},
        "Resources": {"P": parameter(&json!({"Fn::Join": ["", ["s3://", {"Ref": "Bucket"}, format!("/{HASH}.json")]]}))},
    });
    let files = json!({
        HASH: asset("data.json", CDK, &format!("{HASH}.json")),
        "child": asset("child.json", CDK, "child.json"),
        "grand": asset("grand.json", CDK, "grand.json"),
    });
    let app = App::from(Stack::new("Nest", &root).environment(&region.environment()))
        .assets("Nest", &files)
        .file("data.json", b"{}")
        .file("child.json", child.to_string().as_bytes())
        .file("grand.json", grand.to_string().as_bytes());
    world.deploy(app.clone());
    for stack in ["Nest", "Nest~Child", "Nest~Child~Grand"] {
        let record = region.record(stack);
        assert!(!record.is_empty() && !record.contains("hnb659fds"), "{stack}: {record}");
    }
    assert!(
        region.record("Nest~Child~Grand").contains(&format!("s3://{}/{HASH}.json", own_bucket("eu-west-3")))
    );
    assert_eq!(
        region.published(&own_bucket("eu-west-3")),
        [format!("{HASH}.json")],
        "templates are not published"
    );
    assert_eq!(world.deploy(app).word(), "unchanged");
}

#[test]
fn publish_only_publishes_and_touches_nothing_else() {
    let world = world();
    let region = Region::new(&world, "us-west-2");
    region.bootstrap();
    let unsupported = json!({"Resources": {"C": {"Type": "Custom::Thing", "Properties": {"P": url()}}}});
    let app = || with_asset(Stack::new("Only", &unsupported).environment(&region.environment()), "Only");
    let mark = world.mark();
    for counts in [json!({"published": 1, "skipped": 0}), json!({"published": 0, "skipped": 1})] {
        let run = world.deploy_with(app(), json!({"options": {"publishOnly": true}}));
        assert_eq!((run.word().as_str(), &run.output()["counts"]), ("published", &counts));
        assert_eq!(run.outcomes(), ["Only published"]);
    }
    assert_eq!(region.published(&own_bucket("us-west-2")), [format!("{HASH}.json")]);
    assert_eq!(
        world.writes(mark, world.aws.state_bucket()).iter().filter(|write| write.contains("Only")).count(),
        0
    );
    assert_eq!(region.record("Only"), "");

    // It is no error if there is nothing to publish.
    let bare = App::from(Stack::with("Nothing", &json!({"P": parameter(&json!("v"))})));
    let run = world.deploy_with(bare, json!({"options": {"publishOnly": true}}));
    assert_eq!(
        (run.word().as_str(), &run.output()["counts"]),
        ("published", &json!({"published": 0, "skipped": 0}))
    );
}

#[test]
fn a_missing_source_stops_the_run_before_a_lock_is_taken() {
    let world = world();
    let region = Region::new(&world, "us-west-1");
    region.bootstrap();
    let template = json!({"Resources": {"P": parameter(&url())}});
    let files = json!({HASH: asset("gone.json", CDK, &format!("{HASH}.json"))});
    let stack = Stack::new("Gone", &template).environment(&region.environment());
    let run = world.try_deploy(App::from(stack).assets("Gone", &files));
    let cause = run.refused("InvalidAssembly");
    assert!(cause["message"].as_str().unwrap().contains("gone.json"), "{cause}");
    assert_eq!(region.record("Gone"), "");
    let lock = format!("cdkd/Gone/{}/lock.json", region.name);
    assert_eq!(world.aws.api().list_versions(world.aws.state_bucket(), &lock).unwrap(), []);
}

#[test]
fn a22_a_region_that_stays_with_cdk_bootstrap_on_purpose_gets_no_notice() {
    let world = world();
    let region = Region::new(&world, "ap-southeast-5");
    let has_notice =
        || notices(&world.deploy(app("Silent", &region))).iter().any(|notice| notice.contains("cdk gc"));
    assert!(has_notice());
    let mut bootstrap = world.aws.api().cdkdctl().unwrap();
    assert!(
        bootstrap.args(["bootstrap", "ap-southeast-5", "--no-assets"]).output().unwrap().status.success()
    );
    assert!(!has_notice());
    assert_eq!(region.published(&cdk_bucket("ap-southeast-5")), [format!("{HASH}.json")]);
}
