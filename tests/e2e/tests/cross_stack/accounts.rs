//! Outputs of another account, which cdkd reads through a role there.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cdkd_e2e::{PATIENCE, Stack, World, world};
use cdkd_test_support::{Api, Json, Options, Query, workspace};
use serde_json::{Map, Value, json};

const PRODUCER: &str = "111122223333";

/// Prepares the account of the producers, with its state bucket and two records.
fn producer(world: &World) -> Api {
    let api = world.aws.api().for_account(PRODUCER);
    let bucket = format!("cdkd-state-{PRODUCER}");
    if api.bucket_exists(&bucket).unwrap() {
        return api;
    }
    api.create_bucket(&bucket).unwrap();
    let outputs: Map<String, Value> =
        (0..50).map(|n| (format!("Vpc{n}"), json!(format!("vpc-{n}")))).collect();
    put_record(&api, "Net", "us-east-1", &outputs);
    let secrets = json!({"Password": "{{resolve:secretsmanager:theirs}}", "Masked": "***", "Plain": "p"});
    put_record(&api, "Secrets", "eu-west-1", secrets.as_object().unwrap());
    api
}

fn put_record(api: &Api, stack: &str, region: &str, outputs: &Map<String, Value>) {
    let names: Vec<&String> = outputs.keys().collect();
    let record = json!({
        "version": 9, "stackName": stack, "region": region, "resources": {}, "outputs": outputs, "exportNames": names,
    });
    let key = format!("cdkd/{stack}/{region}/state.json");
    api.put_object(&format!("cdkd-state-{PRODUCER}"), &key, record.to_string().as_bytes()).unwrap();
}

/// Creates the role of `infra/reader-role.yaml` in the producers' account, and returns its ARN.
fn reader_role(api: &Api, name: &str, readers: &str) -> String {
    let template = fs::read_to_string(workspace::root().join("infra/reader-role.yaml")).unwrap();
    let request = [
        ("StackName", name),
        ("TemplateBody", template.as_str()),
        ("Capabilities.member.1", "CAPABILITY_NAMED_IAM"),
        ("Parameters.member.1.ParameterKey", "Readers"),
        ("Parameters.member.1.ParameterValue", readers),
        ("Parameters.member.2.ParameterKey", "RoleName"),
        ("Parameters.member.2.ParameterValue", name),
    ];
    api.query(Query::CloudFormation, "CreateStack", &request).unwrap();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)]).unwrap();
        match found.get("Stacks/member/StackStatus").unwrap_or_default() {
            "CREATE_COMPLETE" => return format!("arn:aws:iam::{PRODUCER}:role/{name}"),
            status => assert!(status.ends_with("_IN_PROGRESS") && Instant::now() < deadline, "{status}"),
        }
        sleep(Duration::from_millis(50));
    }
}

/// Returns the role of `cdkd-resolve` from the outputs of the installation.
fn resolve_role(world: &World) -> String {
    let found =
        world.aws.api().query(Query::CloudFormation, "DescribeStacks", &[("StackName", "cdkd")]).unwrap();
    let outputs = found.all("Stacks/member/Outputs/member");
    let role = outputs.iter().find(|output| output.get("OutputKey") == Some("ResolveRoleArn")).unwrap();
    role.get("OutputValue").unwrap().to_owned()
}

fn read(stack: &str, region: &str, output: &str, role: &Value) -> Value {
    json!({"Fn::GetStackOutput": {"StackName": stack, "OutputName": output, "Region": region, "RoleArn": role}})
}

fn shown(value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Value": value}})
}

fn assumed(world: &World, mark: u64) -> usize {
    world
        .since(mark)
        .iter()
        .filter(|request| request.service == "sts" && request.operation == "AssumeRole")
        .count()
}

#[test]
fn g8_g10_fifty_outputs_of_another_account_through_one_role() {
    let world = world();
    world.expect_denials(&["cloudformation:DescribeStacks"]);
    let api = producer(&world);
    let role = reader_role(&api, "cdkd-state-reader", &resolve_role(&world));
    // CDK writes the ARN in this form.
    let role =
        json!({"Fn::Join": ["", ["arn:", {"Ref": "AWS::Partition"}, role.strip_prefix("arn:aws").unwrap()]]});
    let resources: Map<String, Value> = (0..50)
        .map(|n| (format!("P{n}"), shown(&read("Net", "us-east-1", &format!("Vpc{n}"), &role))))
        .collect();
    let app = || Stack::new("Abroad", &json!({ "Resources": resources }));
    let mark = world.mark();
    let run = world.deploy(app());
    assert_eq!(run.word(), "deployed");
    // A process assumes the role once for all outputs, and each invocation may get a new process.
    let times = assumed(&world, mark);
    let resolves = run.invocations_of("cdkd-resolve");
    assert!((1..=resolves).contains(&times), "{times} calls of AssumeRole in {resolves} invocations");
    let record = world.record("Abroad");
    assert_eq!(record["resources"]["P7"]["properties"]["Value"], "vpc-7");
    // The read is weak and from another account, so the record does not list it (requirement G7).
    assert_eq!(record.get("outputReads"), None, "{record}");
    assert_eq!(world.deploy(app()).word(), "unchanged");

    // A record of a newer version and a missing stack are errors, as in cdkd's own account.
    let key = "cdkd/Newer/us-east-1/state.json";
    api.put_object(&format!("cdkd-state-{PRODUCER}"), key, br#"{"version": 20, "stackName": "Newer"}"#)
        .unwrap();
    let one = |stack: &str, output: &str| {
        Stack::with("AbroadOne", &json!({"P": shown(&read(stack, "us-east-1", output, &role))}))
    };
    world.try_deploy(one("Newer", "X")).refused("UnsupportedStateVersion");
    world.try_deploy(one("Nowhere", "X")).refused("OutputNotFound");
    let cause = world.try_deploy(one("Net", "Vpc7x")).refused("OutputNotFound");
    assert!(cause["message"].as_str().unwrap().contains("Net (us-east-1) has no output `Vpc7x`"), "{cause}");
}

#[test]
fn g3_g4_a_missing_trust_and_a_secret_are_told() {
    let world = world();
    world.change_settings(&json!({ "iam_delay": 0 }));
    world.expect_denials(&["cloudformation:DescribeStacks", "s3:GetBucketLocation", "s3:GetObject"]);
    let api = producer(&world);
    // This role trusts somebody else.
    reader_role(&api, "cdkd-distrustful", &format!("arn:aws:iam::{PRODUCER}:role/somebody"));
    let one = |role: &str, output: &str| {
        let role = json!(format!("arn:aws:iam::{PRODUCER}:role/{role}"));
        Stack::with("Refused", &json!({"P": shown(&read("Secrets", "eu-west-1", output, &role))}))
    };
    let cause = world.try_deploy(one("cdkd-distrustful", "Plain")).refused("AccessDenied");
    let said = cause.to_string();
    assert!(
        said.contains("cdkd-distrustful") && said.contains("trust policy") && said.contains("ReaderRoles"),
        "{said}"
    );
    world.check_not_on_record("Refused");

    // The role that CDK creates for CloudFormation may not read from S3.
    let trust = json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": {"AWS": resolve_role(&world)}, "Action": "sts:AssumeRole",
    }]});
    let request = [("RoleName", "cdkd-state-reader-cfn"), ("AssumeRolePolicyDocument", &trust.to_string())];
    api.query(Query::Iam, "CreateRole", &request).unwrap();
    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "cloudformation:DescribeStacks", "Resource": "*"},
    ]});
    let request = [
        ("RoleName", "cdkd-state-reader-cfn"),
        ("PolicyName", "cfn"),
        ("PolicyDocument", &policy.to_string()),
    ];
    api.query(Query::Iam, "PutRolePolicy", &request).unwrap();
    let cause = world.try_deploy(one("cdkd-state-reader-cfn", "Plain")).refused("AccessDenied");
    let said = cause.to_string();
    assert!(said.contains("s3:GetObject") || said.contains("ReaderRoles"), "{said}");

    let trusted = reader_role(&api, "cdkd-state-reader-2", &resolve_role(&world));
    let name = trusted.rsplit('/').next().unwrap();
    for output in ["Password", "Masked"] {
        let cause = world.try_deploy(one(name, output)).refused("IntrinsicResolutionRefusalError");
        let said = cause["message"].as_str().unwrap();
        assert!(said.contains(&format!("`{output}`")) && said.contains(&trusted), "{said}");
    }
    assert_eq!(world.deploy(one(name, "Plain")).word(), "deployed");
}

#[test]
fn g11_a_role_of_the_own_account_reads_the_own_estate_and_is_recorded() {
    let world = world();
    world.change_settings(&json!({ "iam_delay": 0 }));
    let account = world.aws.account();
    let api = world.aws.api();
    let trust = json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": {"AWS": resolve_role(&world)}, "Action": "sts:AssumeRole",
    }]});
    let request = [("RoleName", "cdkd-state-reader-own"), ("AssumeRolePolicyDocument", &trust.to_string())];
    api.query(Query::Iam, "CreateRole", &request).unwrap();
    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:GetBucketLocation", "s3:ListBucket"], "Resource": "*"},
    ]});
    let request = [
        ("RoleName", "cdkd-state-reader-own"),
        ("PolicyName", "s3"),
        ("PolicyDocument", &policy.to_string()),
    ];
    api.query(Query::Iam, "PutRolePolicy", &request).unwrap();

    let producer =
        json!({"Resources": {"Q": shown(&json!("q"))}, "Outputs": {"Value": {"Value": "own-value"}}});
    world.deploy(Stack::new("OwnProducer", &producer));
    let role = json!(format!("arn:aws:iam::{account}:role/cdkd-state-reader-own"));
    let reader =
        Stack::with("OwnReader", &json!({"P": shown(&read("OwnProducer", "us-east-1", "Value", &role))}));
    world.deploy(reader);
    let record = world.record("OwnReader");
    assert_eq!(record["resources"]["P"]["properties"]["Value"], "own-value");
    assert_eq!(record["outputReads"][0]["sourceStack"], "OwnProducer");
}

#[test]
fn records_with_a_key_of_their_own_are_read_through_the_role() {
    let world = World::start(Options::default());
    world.expect_denials(&["cloudformation:DescribeStacks", "kms:Decrypt"]);
    let api = producer(&world);
    let key = api.json(Json::Kms, "CreateKey", &json!({})).unwrap()["KeyMetadata"]["Arn"].take();
    let encryption = format!(
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
         <KMSMasterKeyID>{}</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        key.as_str().unwrap()
    );
    let path = format!("/cdkd-state-{PRODUCER}?encryption");
    api.rest_ok("s3", http::Method::PUT, &path, &[], encryption.as_bytes()).unwrap();
    put_record(&api, "Keyed", "us-east-1", json!({ "Vpc": "vpc-keyed" }).as_object().unwrap());
    let role = json!(reader_role(&api, "cdkd-state-reader", &resolve_role(&world)));
    let reader =
        Stack::with("AbroadKeyed", &json!({ "P": shown(&read("Keyed", "us-east-1", "Vpc", &role)) }));
    world.deploy(reader.clone());
    assert_eq!(crate::migration::adopt_production::value(&world, "AbroadKeyed", "P"), "vpc-keyed");

    let denial =
        json!({ "Statement": [{ "Effect": "Deny", "Action": "kms:Decrypt", "Resource": "*" }] }).to_string();
    let policy = [("RoleName", "cdkd-state-reader"), ("PolicyName", "no-key"), ("PolicyDocument", &denial)];
    world.change_settings(&json!({ "iam_delay": 0 }));
    api.query(Query::Iam, "PutRolePolicy", &policy).unwrap();
    let cause = world.try_deploy(reader).refused("AccessDenied");
    assert!(cause["hint"].as_str().unwrap().contains("kms:Decrypt"), "{cause}");
}
