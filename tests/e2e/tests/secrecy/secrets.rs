//! Secrets: cdkd uses their plaintext in the moment of a call, and stores it nowhere.

use cdkd_e2e::{App, Stack, World, world};
use cdkd_test_support::{Api, Json};
use serde_json::{Value, json};

/// Creates a secret in Secrets Manager.
fn secret(api: &Api, name: &str, text: &str) {
    api.json(Json::SecretsManager, "CreateSecret", &json!({"Name": name, "SecretString": text})).unwrap();
}

fn rotate(api: &Api, name: &str, text: &str) {
    api.json(Json::SecretsManager, "PutSecretValue", &json!({"SecretId": name, "SecretString": text}))
        .unwrap();
}

fn parameter(api: &Api, name: &str, kind: &str, value: &str) {
    let input = json!({"Name": name, "Type": kind, "Value": value, "Overwrite": true});
    api.json(Json::Ssm, "PutParameter", &input).unwrap();
}

/// Returns an SSM parameter as a resource. Its value shows what cdkd has sent to AWS.
fn shown(name: &str, value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Name": name, "Value": value}})
}

/// Returns the value of an SSM parameter.
fn given(api: &Api, name: &str) -> String {
    api.parameter(name).unwrap().unwrap_or_else(|| panic!("no parameter {name}"))["Value"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Returns how often secrets were read since a mark.
fn secrets_read(world: &World, mark: u64) -> usize {
    world.since(mark).iter().filter(|request| request.service == "secretsmanager").count()
}

#[track_caller]
fn nowhere(world: &World, plaintexts: &[&str]) {
    for plain in plaintexts {
        assert_eq!(world.find(plain), [""; 0], "{plain}");
    }
}

#[test]
fn s3_references_become_live_and_rest_as_they_are() {
    let world = world();
    let api = world.aws.api();
    secret(api, "refs/whole", "plain-of-refs-whole");
    secret(api, "refs/json", r#"{"user":"plain-of-refs-user","port":5432}"#);
    parameter(api, "/refs/string", "String", "ordinary");
    parameter(api, "/refs/secure", "SecureString", "plain-of-refs-secure");
    let app = |extra: &str| {
        App::from(Stack::new(
            "Refs",
            &json!({
                "Parameters": {"Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:refs/whole}}"}},
                "Resources": {
                    "Whole": shown("/out/whole", &json!("a {{resolve:secretsmanager:refs/whole}} b")),
                    "User": shown("/out/user", &json!({"Fn::Join": ["", ["{{resolve:secretsmanager:refs/json:SecretString:user::}}", "-", {"Ref": "Kind"}]]})),
                    "Kind": shown("/out/kind", &json!("{{resolve:ssm:/refs/string}}")),
                    "Secure": shown("/out/secure", &json!({"Fn::Sub": "{{resolve:ssm:/refs/secure}}|{{resolve:ssm-secure:/refs/secure:1}}"})),
                    "Param": shown("/out/param", &json!({"Ref": "Password"})),
                    "Late": shown("/out/late", &json!({"Fn::Sub": "{{resolve:ssm:${Kind}}}"})),
                    "Text": shown("/out/text", &json!(extra)),
                },
                "Outputs": {
                    "Pw": {"Value": "{{resolve:secretsmanager:refs/whole}}", "Export": {"Name": "refs-pw"}},
                    "Kind": {"Value": "{{resolve:ssm:/refs/string}}"},
                },
            }),
        ))
    };
    let mark = world.mark();
    let plan = world.deploy_with(app("one"), json!({"options": {"dryRun": true}}));
    assert_eq!(plan.word(), "planned", "{}", plan.outcome);
    assert_eq!(secrets_read(&world, mark), 0, "a plan reads no secret");
    let read = world.since(mark).into_iter().filter(|request| request.service == "ssm").count();
    assert_eq!(read, 2, "a plan looks at the type of each parameter");

    let run = world.deploy(app("one"));
    for (name, value) in [
        ("/out/whole", "a plain-of-refs-whole b"),
        ("/out/user", "plain-of-refs-user-/out/kind"),
        ("/out/kind", "ordinary"),
        ("/out/secure", "plain-of-refs-secure|plain-of-refs-secure"),
        ("/out/param", "plain-of-refs-whole"),
        ("/out/late", "ordinary"),
    ] {
        assert_eq!(given(api, name), value, "{name}");
    }
    let record = world.record("Refs");
    let stored = |id: &str| record["resources"][id]["properties"]["Value"].as_str().unwrap().to_owned();
    assert_eq!(stored("Whole"), "a {{resolve:secretsmanager:refs/whole}} b");
    assert_eq!(stored("Secure"), "{{resolve:ssm:/refs/secure}}|{{resolve:ssm-secure:/refs/secure:1}}");
    assert_eq!(stored("Kind"), "ordinary");
    assert_eq!(record["outputs"]["Pw"], "{{resolve:secretsmanager:refs/whole}}");
    assert_eq!(record["outputs"]["Kind"], "ordinary");
    assert_eq!(record["deploy"]["parameters"]["Password"], "{{resolve:secretsmanager:refs/whole}}");
    let plains = ["plain-of-refs-whole", "plain-of-refs-user", "plain-of-refs-secure"];
    nowhere(&world, &plains);
    assert!(plains.iter().all(|plain| !run.says(plain)));

    // It is no change if the secret behind a reference is rotated, and nothing reads the secret.
    rotate(api, "refs/whole", "plain-of-refs-rotated");
    let mark = world.mark();
    assert_eq!(world.deploy(app("one")).word(), "unchanged");
    assert_eq!(secrets_read(&world, mark), 0);
    assert_eq!(world.deploy(app("two")).word(), "deployed");
    assert_eq!(given(api, "/out/whole"), "a plain-of-refs-whole b");
    // The value of an ordinary parameter is no secret, so a new value is a change.
    parameter(api, "/refs/string", "String", "extraordinary");
    assert_eq!(world.deploy(app("two")).word(), "deployed");
    assert_eq!(given(api, "/out/kind"), "extraordinary");
    nowhere(&world, &[&plains[..], &["plain-of-refs-rotated"]].concat());
}

#[test]
fn an_ssm_reference_can_give_another_reference_its_name() {
    let world = world();
    let api = world.aws.api();
    let plains = ["plain-of-inner-first", "plain-of-inner-second"];
    secret(api, "inner/first", &json!({"pw": plains[0]}).to_string());
    secret(api, "inner/second", &json!({"pw": plains[1]}).to_string());
    parameter(api, "/inner/hidden", "SecureString", "inner/first");

    // The other stack of the app creates the parameter with the name.
    let app = |name: &str, value: &Value| {
        let pointer = Stack::with("InnerName", &json!({"Name": shown("/inner/name", &json!(name))}));
        App::from([Stack::with("InnerUser", &json!({"Used": shown("/inner/used", value)})), pointer])
    };
    let from_cdk =
        |inner: &str| json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", inner, ":SecretString:pw::}}"]]});
    let nested = from_cdk("{{resolve:ssm:/inner/name}}");

    world.deploy(app("inner/first", &nested));
    assert_eq!(given(api, "/inner/used"), plains[0]);
    assert_eq!(
        world.deploy(app("inner/first", &nested)).outcomes(),
        ["InnerName unchanged", "InnerUser unchanged"]
    );

    // A rollback restores the value of the earlier name.
    world.fail("AWS::SSM::Parameter", "UPDATE", "/inner/used");
    world.try_deploy(app("inner/second", &nested)).refused("ProvisioningFailed");
    assert_eq!(given(api, "/inner/used"), plains[0]);
    world.deploy(app("inner/second", &nested));
    assert_eq!(given(api, "/inner/used"), plains[1]);

    // A secret cannot be the name, because the record would have it.
    for inner in ["{{resolve:ssm:/inner/hidden}}", "{{resolve:ssm-secure:/inner/hidden}}"] {
        let cause = world
            .try_deploy(app("inner/second", &from_cdk(inner)))
            .refused("IntrinsicResolutionRefusalError");
        assert!(cause["hint"].as_str().unwrap().contains("of the type `String`"), "{cause}");
        assert_eq!(given(api, "/inner/used"), plains[1]);
    }

    // Releases before 0.3.0 have sent and recorded the text of the outer reference. The next deploy replaces it.
    let outer = "{{resolve:secretsmanager:inner/second:SecretString:pw::}}";
    let (start, rest) = outer.split_at(4);
    let as_text = json!({"Fn::Join": ["", {"Fn::Split": ["|", format!("{start}|{rest}")]}]});
    let earlier = |value: &Value| Stack::with("InnerOld", &json!({"Used": shown("/inner/old", value)}));
    world.deploy(earlier(&as_text));
    assert_eq!(given(api, "/inner/old"), outer);
    world.deploy(earlier(&nested));
    assert_eq!(given(api, "/inner/old"), plains[1]);
    nowhere(&world, &plains);
}

#[test]
fn what_is_missing_is_told_and_rolled_back() {
    let world = world();
    let api = world.aws.api();
    secret(api, "missing/json", r#"{"user":"plain-of-missing-user"}"#);
    let app = |token: &str| {
        App::from(Stack::with("Missing", &json!({"Shown": shown("/missing/out", &json!(token))})))
    };
    for (token, says) in [
        ("{{resolve:ssm:/missing/none}}", "that does not exist in us-east-1"),
        ("{{resolve:secretsmanager:missing/none}}", "that does not exist in us-east-1"),
        ("{{resolve:secretsmanager:missing/json:SecretString:pw}}", "has no key `pw`"),
    ] {
        let code = if token.contains(":ssm:") { "ParameterNotFound" } else { "SecretNotFound" };
        let cause = world.try_deploy(app(token)).refused(code);
        assert!(cause["message"].as_str().unwrap().contains(says), "{cause}");
        assert_eq!(api.parameter("/missing/out").unwrap(), None);
        world.check_not_on_record("Missing");
    }
    nowhere(&world, &["plain-of-missing-user"]);
    let named =
        json!({"Q": {"Type": "AWS::SQS::Queue", "Properties": {"QueueName": "{{resolve:ssm-secure:/x}}"}}});
    world.try_deploy(Stack::with("Named", &named)).refused("SecretInIdentifier");
}

#[test]
fn s1_s2_secrets_of_equal_value_and_secrets_that_look_like_references() {
    let world = world();
    let api = world.aws.api();
    secret(api, "equal/a", "plain-of-equal");
    secret(api, "equal/b", "plain-of-equal");
    secret(api, "equal/odd", "{{resolve:ssm:/equal/y}}");
    parameter(api, "/equal/y", "String", "never read");
    let value = |name: &str| json!(format!("{{{{resolve:secretsmanager:equal/{name}}}}}"));
    let template = json!({
        "Resources": {"A": shown("/equal/a", &value("a")), "B": shown("/equal/b", &value("b")), "Odd": shown("/equal/odd", &value("odd"))},
        "Outputs": {
            "A": {"Value": value("a")}, "B": {"Value": {"Fn::GetAtt": ["B", "Value"]}},
            "Odd": {"Value": {"Fn::GetAtt": ["Odd", "Value"]}},
        },
    });
    world.deploy(Stack::new("Equal", &template));
    assert_eq!(given(api, "/equal/a"), "plain-of-equal");
    assert_eq!(given(api, "/equal/odd"), "{{resolve:ssm:/equal/y}}");
    let record = world.record("Equal");
    for (id, name) in [("A", "a"), ("B", "b"), ("Odd", "odd")] {
        assert_eq!(record["resources"][id]["properties"]["Value"], value(name));
        assert_eq!(record["outputs"][id], value(name));
    }
    nowhere(&world, &["plain-of-equal", "resolve:ssm:/equal/y"]);
    assert_eq!(world.deploy(Stack::new("Equal", &template)).word(), "unchanged");
}

#[test]
fn g5_s19_a_reference_is_of_the_region_that_it_came_from() {
    let world = world();
    let api = world.aws.api();
    let far = world.aws.api().in_region("eu-west-1");
    secret(api, "far/s", "plain-of-far-here");
    secret(&far, "far/s", "plain-of-far-there");
    let token = "{{resolve:secretsmanager:far/s}}";
    let producer = json!({
        "Resources": {"P": shown("/far/p", &json!(token))},
        "Outputs": {"Pw": {"Value": token}},
    });
    let read = json!({"Fn::GetStackOutput": {"StackName": "FarProducer", "OutputName": "Pw", "Region": "eu-west-1"}});
    let middle = json!({
        "Resources": {"M": shown("/far/m", &read)},
        "Outputs": {"Pw": {"Value": read, "Export": {"Name": "far-pw"}}},
    });
    let last = json!({"Resources": {
        "L": shown("/far/l", &json!({"Fn::ImportValue": "far-pw"})), "Own": shown("/far/own", &json!(token)),
    }});
    let account = world.aws.account();
    let app = || {
        App::from([
            Stack::new("FarProducer", &producer).environment(&format!("aws://{account}/eu-west-1")),
            Stack::new("FarMiddle", &middle).environment(&format!("aws://{account}/us-east-1")),
            Stack::new("FarLast", &last).environment(&format!("aws://{account}/us-east-1")),
        ])
    };
    let run = world.deploy(app());
    assert_eq!(run.outcomes().len(), 3);
    assert_eq!(given(&far, "/far/p"), "plain-of-far-there");
    assert_eq!(given(api, "/far/m"), "plain-of-far-there");
    assert_eq!(given(api, "/far/l"), "plain-of-far-there");
    assert_eq!(given(api, "/far/own"), "plain-of-far-here");
    assert_eq!(world.record("FarLast")["resources"]["L"]["properties"]["Value"], token);
    assert_eq!(world.deploy(app()).word(), "unchanged");
    nowhere(&world, &["plain-of-far-here", "plain-of-far-there"]);
}

#[test]
fn s16_s18_a_secret_that_aws_mints_never_rests_and_follows_its_resource() {
    let world = world();
    let api = world.aws.api();
    let app = |pool: &str, size: &str| {
        let template = json!({
            "Resources": {
                "Pool": {"Type": "AWS::Cognito::UserPool", "Properties": {}},
                "Other": {"Type": "AWS::Cognito::UserPool", "Properties": {}},
                "Client": {"Type": "AWS::Cognito::UserPoolClient", "Properties": {"UserPoolId": {"Ref": pool}, "GenerateSecret": true}},
                "Shown": {"Type": "AWS::SSM::Parameter", "Properties": {
                    "Type": "String", "Name": "/minted/out", "Description": size,
                    "Value": {"Fn::Sub": "secret=${Client.ClientSecret}"},
                }},
            },
            "Outputs": {"Secret": {"Value": {"Fn::GetAtt": ["Client", "ClientSecret"]}, "Export": {"Name": "minted-secret"}}},
        });
        let reader = json!({"Read": shown("/minted/read", &json!({"Fn::ImportValue": "minted-secret"}))});
        App::from([Stack::new("Minted", &template), Stack::with("MintedReader", &reader)])
    };
    let secret = || {
        let pool = world.row("Minted", "Client")["properties"]["UserPoolId"].as_str().unwrap().to_owned();
        let client = world.row("Minted", "Client")["physicalId"]
            .as_str()
            .unwrap()
            .rsplit('|')
            .next()
            .unwrap()
            .to_owned();
        let asked = json!({"UserPoolId": pool, "ClientId": client});
        let answer = api.json(Json::Cognito, "DescribeUserPoolClient", &asked).unwrap();
        answer["UserPoolClient"]["ClientSecret"]
            .as_str()
            .filter(|secret| secret.len() > 8)
            .unwrap()
            .to_owned()
    };
    world.deploy(app("Pool", "small"));
    let first = secret();
    assert_eq!(given(api, "/minted/out"), format!("secret={first}"));
    assert_eq!(given(api, "/minted/read"), first);
    assert_eq!(world.row("Minted", "Shown")["properties"]["Value"], "secret=***");
    assert_eq!(world.row("Minted", "Client")["attributes"]["ClientSecret"], "***");
    assert_eq!(world.record("Minted")["outputs"]["Secret"], "***");
    assert_eq!(world.deploy(app("Pool", "small")).word(), "unchanged");
    assert_eq!(world.deploy(app("Pool", "large")).word(), "deployed");
    assert_eq!(given(api, "/minted/out"), format!("secret={first}"));

    // The client is replaced. The record has `***` for the new secret as for the old one, but it is a change.
    let run = world.deploy(app("Other", "large"));
    assert_eq!(run.outcomes(), ["Minted deployed", "MintedReader deployed"], "{}", run.outcome);
    let second = secret();
    assert_ne!(first, second);
    assert_eq!(given(api, "/minted/out"), format!("secret={second}"));
    assert_eq!(given(api, "/minted/read"), second);
    nowhere(&world, &[&first, &second]);
}
