//! Hiding a secret never changes what is deployed.

use cdkd_core::name::RecordKey;
use cdkd_core::state::Record;
use cdkd_e2e::{Handler, Stack, World, says, setting, success, world};
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::migration::adopt_production::{attribute, value};

const PASSWORD: &str = "Zq7-beside-the-settings";

fn secrets_manager(world: &World, action: &str, input: &Value) -> Value {
    world.aws.api().json(Json::SecretsManager, action, input).unwrap()
}

/// Returns the names of the secrets in which cdkd keeps attributes.
pub(crate) fn attribute_stores(world: &World) -> Vec<String> {
    let listed = secrets_manager(world, "ListSecrets", &json!({}));
    let names =
        listed["SecretList"].as_array().unwrap().iter().map(|secret| secret["Name"].as_str().unwrap());
    names.filter(|name| name.starts_with("cdkd-attributes/")).map(str::to_owned).collect()
}

fn template() -> Value {
    include_str!("masked/template.json").parse().unwrap()
}

/// Deploys a shop in an account of its own, because the fixture has fixed names.
fn shop(template: &Value) -> World {
    let world = World::start(Options::default());
    world.change_settings(&json!({ "s3_settling": 0 }));
    let settings = json!({ "region": "us-east-1", "stage": "prod", "password": PASSWORD });
    secrets_manager(
        &world,
        "CreateSecret",
        &json!({ "Name": "settings", "SecretString": settings.to_string() }),
    );
    world.deploy(Stack::new("Shop", template));
    world
}

/// Returns the databases and the generated login, as their services have them.
fn irreplaceable(world: &World) -> Value {
    let databases = world.aws.api().query(Query::Rds, "DescribeDBInstances", &[]).unwrap();
    let ids: Vec<_> =
        databases.all("DBInstances/DBInstance/DbiResourceId").iter().map(|id| id.text.clone()).collect();
    assert_eq!(ids.len(), 1);
    json!([ids, secrets_manager(world, "GetSecretValue", &json!({ "SecretId": "login" }))["SecretString"]])
}

#[track_caller]
fn deploy_without_calls(world: &World, template: &Value) -> String {
    let mark = world.mark();
    let run = world.deploy(Stack::new("Shop", template));
    assert_eq!(world.mutations(mark), [""; 0]);
    run.word()
}

/// Gives the record of the shop the values that the scrub of d69803be has left in another account.
fn damage(world: &World) {
    let mut record = world.record("Shop");
    let mut fixture = include_str!("masked/scrubbed-by-d69803be.json").to_owned();
    for (id, state) in fixture.parse::<Value>().unwrap()["resources"].as_object().unwrap() {
        let name = |physical_id: &str| physical_id.rsplit(':').next().unwrap().to_owned();
        fixture = fixture
            .replace(&name(state["physicalId"].as_str().unwrap()), &name(&world.physical_id("Shop", id)));
    }

    let fixture: Value = fixture.parse().unwrap();
    for (id, state) in fixture["resources"].as_object().unwrap() {
        for field in ["properties", "attributes"] {
            record["resources"][id][field] = state[field].clone();
        }
    }
    record["outputs"] = fixture["outputs"].clone();
    record["deploy"]["parameters"] = fixture["deploy"]["parameters"].clone();

    let key = RecordKey::parse("Shop", "us-east-1").unwrap();
    record["checksum"] =
        json!(Record::parse(record.to_string().as_bytes(), &key).unwrap().expected_checksum());
    world
        .aws
        .api()
        .put_object(world.aws.state_bucket(), &key.state("cdkd"), record.to_string().as_bytes())
        .unwrap();
}

#[test]
fn s24_s26_settings_in_a_secret_change_nothing_and_raise_no_alarm() {
    let mut first = template();
    first["Resources"].as_object_mut().unwrap().remove("Reader");
    let world = shop(&first);
    let before = irreplaceable(&world);

    // The key is updated after the secret has been read.
    let mut second = template();
    second["Resources"]["Reader"]["DependsOn"] = json!("Login");
    second["Resources"]["Key"]["DependsOn"] = json!("Reader");
    second["Resources"]["Key"]["Properties"]["Description"] = json!("two");
    world.deploy(Stack::new("Shop", &second));
    assert_eq!(deploy_without_calls(&world, &second), "unchanged");

    assert_eq!(world.run("cdkd-scrub", &json!({ "fail": true })).word(), "clean");
    assert_eq!(world.record("Shop")["outputs"]["Page"], "https://example.com/products");
    assert_eq!(deploy_without_calls(&world, &second), "unchanged");

    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["Shop"] })).output();
    assert_eq!(irreplaceable(&world), before);
    assert_eq!(world.find(PASSWORD), [""; 0]);
}

#[test]
fn s25_a_damaged_record_heals_without_a_call_or_is_refused() {
    let world = shop(&template());
    let before = irreplaceable(&world);
    let outputs = world.record("Shop")["outputs"].take();

    damage(&world);
    deploy_without_calls(&world, &template());
    assert_eq!(world.record("Shop")["outputs"], outputs);
    let healed = world.record("Shop").to_string();
    assert!(!healed.contains("***"), "{healed}");
    assert_eq!(deploy_without_calls(&world, &template()), "unchanged");

    // The rollback of a failed deploy does not send the damaged forms.
    damage(&world);
    let mut broken = template();
    broken["Resources"]["Bad"] = setting(&json!("{{resolve:secretsmanager:absent}}"));
    broken["Resources"]["Bad"]["DependsOn"] = json!(["Api", "Login", "Db"]);
    let mark = world.mark();
    let failure = world.try_deploy(Stack::new("Shop", &broken)).refused("SecretNotFound");
    assert_eq!(failure["details"]["outcome"], "rolledBack", "{failure}");
    assert_eq!((world.mutations(mark), irreplaceable(&world)), (Vec::new(), before));

    // AWS does not return how a secret was generated, and by now the reference stands for another user.
    damage(&world);
    secrets_manager(
        &world,
        "PutSecretValue",
        &json!({ "SecretId": "login", "SecretString": r#"{"user":"other"}"# }),
    );
    let rotated = irreplaceable(&world);
    let refusal = world.try_deploy(Stack::new("Shop", &template())).refused("ProvisioningFailed");
    says(&refusal, &["GenerateSecretString.SecretStringTemplate of `Login`", "generate a new secret"]);
    assert_eq!(irreplaceable(&world), rotated);
}

#[test]
fn a_reference_that_a_failed_deploy_has_brought_is_still_a_change_after_a_rotation() {
    // The typed passwords would be findings for the other tests of a shared account.
    let world = World::start(Options::default());
    world.change_settings(&json!({ "s3_settling": 0 }));

    for (name, is_scrubbed) in [("Typed", false), ("TypedAndScrubbed", true)] {
        let typed = format!("Zq7-typed-into-{name}");
        let rotated = format!("Zq7-rotated-for-{name}");
        let reference = format!("{{{{resolve:secretsmanager:masked/{name}}}}}");
        let secret = format!("masked/{name}");
        secrets_manager(&world, "CreateSecret", &json!({ "Name": secret, "SecretString": typed }));
        let resources = |password: &str| json!({ "P": setting(&json!(password)) });
        world.deploy(Stack::with(name, &resources(&typed)));

        let mut broken = resources(&reference);
        broken["Bad"] = setting(&json!("{{resolve:secretsmanager:absent}}"));
        broken["Bad"]["DependsOn"] = json!("P");
        let fail = || {
            let failure = world.try_deploy(Stack::with(name, &broken)).refused("SecretNotFound");
            assert_eq!(failure["details"]["outcome"], "rolledBack", "{failure}");
        };
        fail();
        if is_scrubbed {
            world.run("cdkd-scrub", &json!({ "stacks": [name] })).output();
            fail();
        }
        assert_eq!(value(&world, name, "P"), typed);

        secrets_manager(&world, "PutSecretValue", &json!({ "SecretId": secret, "SecretString": rotated }));
        world.deploy(Stack::with(name, &resources(&reference)));
        assert_eq!(value(&world, name, "P"), rotated);
        assert_eq!(world.find(&rotated), [""; 0]);
    }
}

#[test]
fn s24_a_secret_that_a_handler_repeats_reaches_its_users_and_goes_with_its_resource() {
    let world = world();
    world.give_up_data();
    let name = "Repeated";
    let stores = attribute_stores(&world);
    secrets_manager(&world, "CreateSecret", &json!({ "Name": "masked/repeated", "SecretString": PASSWORD }));
    let url = |host: &str| format!("https://u:{PASSWORD}@{host}/");
    let handler = Handler::new(&world, "repeated", move |event| {
        let host = event["ResourceProperties"]["Host"].as_str().unwrap();
        Some(success(event, host, &json!({ "Data": { "Url": url(host) } })))
    });

    let properties = json!({ "ServiceToken": handler.token, "Host": "one", "Login": "{{resolve:secretsmanager:masked/repeated}}" });
    let mut resources = json!({ "Hook": { "Type": "Custom::Hook", "Properties": properties } });
    for (user, host) in [("First", "one"), ("Later", "one"), ("Replaced", "two"), ("Last", "two")] {
        resources["Hook"]["Properties"]["Host"] = json!(host);
        resources[user] = setting(&attribute("Hook", "Url"));
        world.deploy(Stack::with(name, &resources));
        assert_eq!([value(&world, name, "First"), value(&world, name, user)], [url(host), url(host)]);
    }
    assert_eq!(handler.take(), ["Create", "Update one", "Delete one"]);
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
    assert_eq!(world.find(PASSWORD), [""; 0]);

    world.destroy(name);
    assert_eq!(attribute_stores(&world), stores);
}

#[test]
fn a_handler_gets_the_value_that_takes_the_place_of_its_reference() {
    let world = world();
    secrets_manager(
        &world,
        "CreateSecret",
        &json!({ "Name": "masked/team", "SecretString": r#"{"team":"blue-team"}"# }),
    );
    let handler = Handler::new(&world, "gets-the-value", |event| Some(success(event, "one", &json!({}))));

    for team in ["{{resolve:secretsmanager:masked/team:SecretString:team}}", "blue-team"] {
        let hook =
            json!({ "Type": "Custom::Hook", "Properties": { "ServiceToken": handler.token, "Team": team } });
        world.deploy(Stack::with("GetsTheValue", &json!({ "Hook": hook })));
        assert_eq!(handler.seen().pop().unwrap()["ResourceProperties"]["Team"], team);
    }
}
