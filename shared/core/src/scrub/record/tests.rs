use super::*;
use crate::secrets::redactor::KnownSecret;
use crate::state::ResourceState;

const DB: &str = "{{resolve:secretsmanager:db}}";
const API: &str = "{{resolve:secretsmanager:api}}";

fn object(value: Value) -> Map<String, Value> {
    let Value::Object(map) = value else { panic!("an object") };
    map
}

/// Cleans a record with these secrets, each with one plaintext. Returns the places of the findings, with `!` behind
/// those that stay, and the record.
#[track_caller]
fn cleaned(secrets: &[(&str, &str)], wanted: &TemplateValues, record: &Value) -> (Vec<String>, Value) {
    let all: Vec<(String, Secret)> =
        secrets.iter().map(|(plain, token)| ((*plain).to_owned(), Secret::own(*token))).collect();
    let redactor = Redactor::new(all.iter().map(|(plain, secret)| KnownSecret { plain, secret }));
    let record = object(record.clone());
    let (found, cleaned) = clean(&record, wanted, &redactor, &BTreeSet::new(), &Evidence::default());
    let location = |finding: &Finding| {
        format!("{}{}", finding.location, if finding.obstacle.is_some() { "!" } else { "" })
    };
    (found.iter().map(location).collect(), Value::Object(cleaned.unwrap_or(record)))
}

/// A record of an earlier tool in which two secrets stand in plain text in every place.
fn leaky() -> Value {
    json!({
        "version": 8, "stackName": "Web", "region": "eu-west-1",
        "resources": {"Db": {
            "physicalId": "db-1", "resourceType": "AWS::RDS::DBInstance",
            "properties": {
                "MasterUserPassword": "hunter2-db", "Engine": "postgres", "Port": "5432",
                "Tags": [{"Key": "url", "Value": "x://u:hunter2-db@h"}],
            },
            "observedProperties": {"MasterUserPassword": "hunter2-db", "Other": "HUNTER2-DB"},
            "attributes": {"Echo": "is hunter2-db", "Arn": "arn:db-1"},
            "metadata": {"note": "hunter2-api"},
            "dependencies": ["Vpc"],
        }},
        "outputs": {"Password": "hunter2-api", "pre-hunter2-db": "v"},
        "outputReads": [{"sourceStack": "P", "sourceRegion": "eu-west-1", "outputName": "o-hunter2-db"}],
        "imports": [{"exportName": "e-hunter2-db", "sourceStack": "P", "sourceRegion": "eu-west-1"}],
        "deploy": {
            "stackId": "id", "parameters": {"Pw": "hunter2-db"},
            "builtOn": {"x": digest(&json!("hunter2-db")), "y": "00"},
        },
        "future": {"kept": [1.10, "hunter2-api"]}, "lastModified": 7,
    })
}

#[test]
fn s9_s10_plaintexts_are_replaced_in_every_place_and_names_stay() {
    let secrets = [("hunter2-db", DB), ("hunter2-api", API)];
    let (found, record) = cleaned(&secrets, &TemplateValues::default(), &leaky());
    let expected = json!({
        "version": 8, "stackName": "Web", "region": "eu-west-1",
        "resources": {"Db": {
            "physicalId": "db-1", "resourceType": "AWS::RDS::DBInstance",
            "properties": {
                "MasterUserPassword": DB, "Engine": "postgres", "Port": "5432",
                "Tags": [{"Key": "url", "Value": format!("x://u:{DB}@h")}],
            },
            // What AWS returns gets a reference only where the property has one.
            "observedProperties": {"MasterUserPassword": DB, "Other": "***"},
            "attributes": {"Echo": "is ***", "Arn": "arn:db-1"},
            "metadata": {"note": API},
            "dependencies": ["Vpc"],
        }},
        "outputs": {"Password": API, "pre-hunter2-db": "v"},
        "outputReads": [{"sourceStack": "P", "sourceRegion": "eu-west-1", "outputName": "o-***"}],
        "imports": [{"exportName": "e-hunter2-db", "sourceStack": "P", "sourceRegion": "eu-west-1"}],
        "deploy": {"stackId": "id", "parameters": {"Pw": DB}, "builtOn": {"x": digest(&json!(DB)), "y": "00"}},
        "future": {"kept": [1.10, API]}, "lastModified": 7,
    });
    assert_eq!(record, expected);
    let stays: Vec<_> = found.iter().filter(|location| location.ends_with('!')).collect();
    assert_eq!(stays, [&format!("outputs.pre-{DB}!"), "imports!"]);
    assert_eq!(found.len(), 13, "{found:?}");
    // Nothing is left to do.
    let (again, same) = cleaned(&secrets, &TemplateValues::default(), &record);
    assert_eq!((again.len(), same), (2, record));
}

/// Returns copies of a value, each with a text added to another one of its strings or keys.
fn planted(value: &Value, text: &str) -> Vec<Value> {
    let with = |pointer: String, parts: Vec<Value>| {
        parts.into_iter().map(move |part| {
            let mut copy = value.clone();
            *copy.pointer_mut(&pointer).unwrap() = part;
            copy
        })
    };
    match value {
        Value::String(own) => vec![json!(format!("{own}-{text}"))],
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(at, item)| with(format!("/{at}"), planted(item, text)))
            .collect(),
        Value::Object(map) => {
            let renamed = |key: &String| {
                let name = |own: &String| if own == key { format!("{own}-{text}") } else { own.clone() };
                map.iter().map(|(own, item)| (name(own), item.clone())).collect()
            };
            let below = map.iter().flat_map(|(key, item)| with(format!("/{key}"), planted(item, text)));
            below.chain(map.keys().map(renamed)).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn s10_a_secret_in_any_string_or_key_is_removed_or_reported_and_never_copied() {
    let mut record = leaky();
    record["resources"]["Db"]["metadata"]["cdkd"] =
        json!({"identifier": "i", "attempted": {"properties": {"A": "a"}}});
    record["pendingDeletes"] = json!([{"logicalId": "Old", "physicalId": "o", "resourceType": "Custom::R"}]);
    record["cfnImports"] = json!([{"exportName": "c", "sourceRegion": "eu-west-1"}]);
    for (field, value) in
        [("exportNames", json!(["e"])), ("claims", json!(["c"])), ("parentStack", json!("P"))]
    {
        record[field] = value;
    }
    let records = planted(&record, "planted-7");
    assert!(records.len() > 70, "{}", records.len());
    for record in records {
        let (found, now) = cleaned(&[("planted-7", DB)], &TemplateValues::default(), &record);
        let is_reported = found.iter().any(|location| location.ends_with('!'));
        assert_eq!(now.to_string().contains("planted-7"), is_reported, "{found:?} in {record}");
        assert!(!found.is_empty() && !found.concat().contains("planted-7"), "{found:?} in {record}");
    }
}

#[test]
fn s10_a_secret_of_three_characters_is_found_only_as_the_whole_text() {
    let record = json!({"version": 8, "outputs": {"abc": "v", "xabc": "abc", "y": "abcd"}});
    let (found, record) = cleaned(&[("abc", DB)], &TemplateValues::default(), &record);
    assert_eq!(found, ["outputs.abc!", "outputs.xabc"]);
    assert_eq!(record["outputs"], json!({"abc": "v", "xabc": DB, "y": "abcd"}));
}

fn wanted(properties: &Value, outputs: &Value) -> TemplateValues {
    let nodes = |values: &Value| {
        let Node::Map(map) = lift(values, None) else { panic!("an object") };
        map
    };
    TemplateValues {
        resources: [("R".to_owned(), nodes(properties))].into(),
        outputs: nodes(outputs).into_iter().collect(),
        warnings: Vec::new(),
    }
}

#[test]
fn s1_s2_the_template_says_which_of_several_secrets_it_is() {
    // Two secrets have one value, and that of a third looks like a reference.
    let odd = "{{resolve:secretsmanager:odd}}";
    let secrets = [("same-value-1", DB), ("same-value-1", API), ("{{resolve:ssm:/y}}", odd)];
    let wanted = wanted(&json!({"A": DB, "B": API, "C": odd, "D": "{{resolve:ssm:/y}}"}), &json!({"O": API}));
    let record = json!({"version": 8, "outputs": {"O": "same-value-1"}, "resources": {"R": {
        "physicalId": "r", "resourceType": "Custom::R",
        "properties": {"A": "same-value-1", "B": "same-value-1", "C": "{{resolve:ssm:/y}}", "D": "{{resolve:ssm:/y}}"},
    }}});
    let (found, record) = cleaned(&secrets, &wanted, &record);
    assert_eq!(
        record["resources"]["R"]["properties"],
        json!({"A": DB, "B": API, "C": odd, "D": "{{resolve:ssm:/y}}"})
    );
    assert_eq!((record["outputs"]["O"].as_str(), found.len()), (Some(API), 4));
}

#[test]
fn a_search_never_makes_the_next_deploy_replace_a_resource() {
    // Another secret has the value `postgres`, and the name of the cluster contains a password.
    let record = json!({"version": 8, "resources": {"R": {
        "physicalId": "r", "resourceType": "AWS::RDS::DBInstance",
        "properties": {"Engine": "postgres", "DBInstanceIdentifier": "db-hunter2-x", "MasterUserPassword": "postgres"},
    }}});
    let secrets = [("postgres", DB), ("hunter2-x", API)];
    let (found, same) = cleaned(&secrets, &TemplateValues::default(), &record);
    assert_eq!((found, &same), (vec!["resources.R.properties.DBInstanceIdentifier!".to_owned()], &record));
    // Where the template refers to the secret, the word is one.
    let (found, now) = cleaned(&secrets, &wanted(&json!({"MasterUserPassword": DB}), &json!({})), &record);
    assert_eq!(found.len(), 2);
    assert_eq!(now["resources"]["R"]["properties"]["MasterUserPassword"], DB);
    assert_eq!(now["resources"]["R"]["properties"]["Engine"], "postgres");
}

#[test]
fn a_secret_of_only_letters_or_digits_is_removed_unless_it_looks_like_a_word() {
    let table = [
        ("correcthorsebatterystaple", true),
        ("kRmQzTxv", true),
        ("4111111111111111", true),
        ("Administrator", false),
        ("DISABLED", false),
        ("123456789012", false),
    ];
    for (plain, is_removed) in table {
        let state =
            json!({"physicalId": "p", "resourceType": "AWS::SSM::Parameter", "properties": {"Value": plain}});
        let (_, now) =
            cleaned(&[(plain, DB)], &TemplateValues::default(), &json!({"resources": {"P": state}}));
        assert_eq!(now["resources"]["P"]["properties"]["Value"], if is_removed { DB } else { plain });
    }
}

#[test]
fn a_secret_that_cannot_be_read_any_more_is_found_by_its_place() {
    let lost = BTreeSet::from([Secret::own(DB)]);
    let record = json!({"version": 8, "resources": {"R": {
        "physicalId": "r", "resourceType": "Custom::R", "properties": {"Url": "x://old-value@host", "Host": "old-value"},
    }}});
    let wanted = wanted(&json!({"Url": format!("x://{DB}@host")}), &json!({}));
    let (found, now) = clean(&object(record), &wanted, &Redactor::default(), &lost, &Evidence::default());
    let now = Value::Object(now.unwrap());
    assert_eq!(
        now["resources"]["R"]["properties"],
        json!({"Url": format!("x://{DB}@host"), "Host": "old-value"})
    );
    assert_eq!((found.len(), found[0].plaintext_indexes.len()), (1, 0));
}

#[test]
fn s16_secrets_that_aws_has_generated_are_known_by_their_attribute() {
    let record = object(json!({"version": 8, "outputs": {"Out": "minted-secret-1"}, "resources": {
        "Client": {
            "physicalId": "pool|client", "resourceType": "AWS::Cognito::UserPoolClient", "properties": {},
            "attributes": {"ClientSecret": "minted-secret-1", "ClientId": "client"},
        },
        "Shown": {
            "physicalId": "p", "resourceType": "AWS::SSM::Parameter",
            "properties": {"Value": "s=minted-secret-1", "Type": "String"},
        },
    }}));
    let generated = generated_secrets(&record);
    assert_eq!(generated.len(), 1);
    let redactor = Redactor::new(generated.iter().map(|(secret, plain)| KnownSecret { plain, secret }));
    let (found, now) =
        clean(&record, &TemplateValues::default(), &redactor, &BTreeSet::new(), &Evidence::default());
    let now = now.unwrap();
    assert_eq!(found.len(), 3);
    assert_eq!(now["resources"]["Client"]["attributes"]["ClientSecret"], "***");
    assert_eq!(now["outputs"]["Out"], "***");
    let shown = ResourceState::from_value(&now["resources"]["Shown"]).unwrap();
    assert_eq!(shown.properties()["Value"], "s=***");
    // The record still knows which secret it is, so the next deploy finds no change.
    assert_eq!(shown.parsed_properties().secrets()[0].minted, generated[0].0.minted);
    assert!(generated_secrets(&now).is_empty());
}

#[test]
fn references_and_producers_are_collected() {
    let far = json!({"$text": [{"secret": API, "region": "us-east-1"}]});
    let record = object(json!({
        "resources": {"R": {"properties": {"A": format!("x{DB}")}, "metadata": {"cdkd": {"texts": {"/B": far}}}}},
        "imports": [{"exportName": "e", "sourceStack": "P", "sourceRegion": "eu-west-1"}, null],
        "outputReads": [{"sourceStack": "Q~N", "outputName": "o"}],
    }));
    let region = "eu-west-1".parse().unwrap();
    let names: Vec<String> = producers(&record, &region).iter().map(ToString::to_string).collect();
    assert_eq!(names, ["P (eu-west-1)", "Q~N (eu-west-1)"]);
    let far = Secret { region: Some("us-east-1".into()), ..Secret::own(API) };
    assert!(references(&record).is_superset(&BTreeSet::from([Secret::own(DB), far])));
}
