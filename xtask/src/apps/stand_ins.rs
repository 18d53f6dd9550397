//! Gives a template what it lacks without its app: code, handlers, nested templates, and what it looks up in the account.

use cdkd_core::resource_types::is_second_create_harmless;
use std::collections::{BTreeMap, BTreeSet};

use cdkd_test_support::picture::Picture;
use cdkd_test_support::settings_secret::Settings;
use regex_lite::Regex;
use serde_json::{Map, Value, json};

pub const BUCKET: &str = "stand-ins";
pub const CODE: &str = "code.zip";
pub const SECRET: &str = "stand-in";
const HANDLER: &str = "stand-in-handler";
/// The export with the id of a hosted zone.
const ZONE: &str = "stand-in-zone";
const PLACE: &str = "us-east-1:123456789012";

/// Each create draws new values. The physical id keeps them for updates, without showing them. The version of a parameter counts the
/// creates of a resource, and a second one fails unless the real handler is known to bear it.
const HANDLER_CODE: &str = "import boto3, cfnresponse, json, uuid
def handler(event, context):
    if event['RequestType'] == 'Create' and 'StandInOnce' in event['ResourceProperties']:
        counter = '/creates/' + event['LogicalResourceId']
        if boto3.client('ssm').put_parameter(Name=counter, Type='String', Value='-', Overwrite=True)['Version'] > 1:
            return cfnresponse.send(event, context, 'FAILED', {}, 'twice', reason='it exists already')
    name = event.get('PhysicalResourceId') or uuid.uuid4().hex
    drawn = 'sample' + uuid.uuid5(uuid.NAMESPACE_URL, name).hex[:6]
    data = json.dumps(event['ResourceProperties']['StandInData']).replace('sample', drawn)
    cfnresponse.send(event, context, 'SUCCESS', json.loads(data), name)
";

/// Hides what the handler has drawn in the settings of resources, because a release makes harmless custom resources anew. Names stay.
pub fn without_drawn_values(mut picture: Picture) -> Picture {
    let Ok(drawn) = Regex::new(r"sample[0-9a-f]{6}|\b[0-9a-f]{32}\b") else { return picture };

    for description in picture.resources.values_mut() {
        if let Ok(hidden) = drawn.replace_all(&description.to_string(), "drawn").parse() {
            *description = hidden;
        }
    }
    picture
}

/// A template with its stand-ins, and what has to exist before it is deployed.
pub struct Prepared {
    pub template: Value,
    pub parameters: BTreeMap<String, String>,
    /// The templates of nested stacks, by their keys in the [`BUCKET`].
    pub nested: BTreeMap<String, Value>,
    /// The template of the stack with the handler, the exports and the parameters of Parameter Store.
    pub surroundings: Value,
}

pub fn prepare(mut template: Value) -> Prepared {
    let mut uses = Uses::default();
    uses.collect(&mut template, false);
    let mut nested = BTreeMap::new();
    for (logical_id, resource) in template["Resources"].as_object_mut().into_iter().flatten() {
        let attributes = uses.attributes.remove(logical_id).unwrap_or_default();
        let type_name = resource["Type"].as_str().unwrap_or_default().to_owned();
        let Some(properties) = resource.get_mut("Properties").and_then(Value::as_object_mut) else {
            continue;
        };
        match type_name.as_str() {
            "AWS::Lambda::Function" => replace_code(properties),
            "AWS::Route53::RecordSet" if properties.get("HostedZoneId").is_some_and(Value::is_string) => {
                properties["HostedZoneId"] = json!({ "Fn::ImportValue": ZONE });
            }
            "AWS::Lambda::LayerVersion" => properties["Content"] = code(),
            "AWS::CloudFormation::Stack" => {
                let key = format!("{logical_id}.json");
                properties["TemplateURL"] =
                    json!(format!("https://s3.us-east-1.amazonaws.com/{BUCKET}/{key}"));
                nested.insert(key, nested_template(properties.get("Parameters"), &attributes));
            }
            _ if properties.contains_key("ServiceToken") => {
                if !is_second_create_harmless(&type_name, &properties.clone().into()) {
                    properties.insert("StandInOnce".to_owned(), json!("yes"));
                }
                properties["ServiceToken"] = json!(format!("arn:aws:lambda:{PLACE}:function:{HANDLER}"));
                properties.insert("StandInData".to_owned(), attributes.into());
            }
            _ => {}
        }
    }
    template["Resources"]["StandInLogin"] = json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": Settings::references() } });
    if let Some(mappings) = template.get_mut("Mappings") {
        replace_placeholders(mappings);
    }
    let mut parameters = BTreeMap::new();
    for (name, declared) in template["Parameters"].as_object().into_iter().flatten() {
        match declared["Default"].as_str() {
            Some(path)
                if declared["Type"].as_str().is_some_and(|type_name| type_name.starts_with("AWS::SSM::")) =>
            {
                uses.stored.insert(path.to_owned());
            }
            // A rule of the template may demand an address.
            Some("") if name.ends_with("Email") => drop(parameters.insert(name.clone(), sample(name))),
            _ if declared["Default"].is_null() => drop(parameters.insert(name.clone(), sample(name))),
            _ => {}
        }
    }
    Prepared { template, parameters, nested, surroundings: surroundings(&uses) }
}

/// What a template takes from elsewhere.
#[derive(Default)]
struct Uses {
    /// Samples of the attributes, by the logical ids of their resources.
    attributes: BTreeMap<String, Map<String, Value>>,
    imports: BTreeSet<String>,
    /// The names in Parameter Store.
    stored: BTreeSet<String>,
}

impl Uses {
    /// Also lets references to the secrets of other accounts name the [`SECRET`]. `is_list` says whether the value has to be one.
    fn collect(&mut self, value: &mut Value, is_list: bool) {
        if let (Some(logical_id), Some(name)) =
            (value["Fn::GetAtt"][0].as_str(), value["Fn::GetAtt"][1].as_str())
        {
            let sample = if is_list { json!([sample(name), sample(name)]) } else { json!(sample(name)) };
            self.attributes.entry(logical_id.to_owned()).or_default().insert(name.to_owned(), sample);
        }
        self.imports.extend(value["Fn::ImportValue"].as_str().map(str::to_owned));
        match value {
            Value::String(text)
                if text.starts_with("{{resolve:secretsmanager:arn:") && text.ends_with("}}") =>
            {
                *text = format!("{{{{resolve:secretsmanager:{SECRET}}}}}");
            }
            Value::String(text) => {
                let name = text.strip_prefix("{{resolve:ssm:").and_then(|rest| rest.strip_suffix("}}"));
                self.stored.extend(name.map(str::to_owned));
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.collect(item, false)),
            Value::Object(members) => {
                for (name, member) in members {
                    match if ["Fn::Join", "Fn::Select"].contains(&name.as_str()) {
                        member.get_mut(1)
                    } else {
                        None
                    } {
                        Some(list) => self.collect(list, true),
                        None => self.collect(member, false),
                    }
                }
            }
            _ => {}
        }
    }
}

/// Returns a value that fits a name.
fn sample(name: &str) -> String {
    let samples = [
        ("/version", "30".to_owned()),
        ("Certificate", format!("arn:aws:acm:{PLACE}:certificate/12345678-1234-1234-1234-123456789012")),
        ("Arn", format!("arn:aws:sns:{PLACE}:sample")),
        ("Account", "123456789012".to_owned()),
        ("Email", "team@example.com".to_owned()),
        ("Domain", "app.example.com".to_owned()),
    ];
    let fitting = samples.into_iter().find(|(word, _)| name.contains(word));
    fitting.map_or_else(|| "sample".to_owned(), |(_, sample)| sample)
}

/// The build of an app may write ARNs into the mappings of its template.
fn replace_placeholders(mappings: &mut Value) {
    for (name, value) in mappings.as_object_mut().into_iter().flatten() {
        match value {
            Value::String(text) if name.ends_with("RoleArn") && !text.starts_with("arn:") => {
                "arn:aws:iam::123456789012:role/sample".clone_into(text);
            }
            _ => replace_placeholders(value),
        }
    }
}

fn code() -> Value {
    json!({ "S3Bucket": BUCKET, "S3Key": CODE })
}

/// Nobody calls the functions of a template, so any archive does.
fn replace_code(function: &mut Map<String, Value>) {
    function.retain(|name, _| !["PackageType", "ImageConfig"].contains(&name.as_str()));
    function.entry("Runtime").or_insert(json!("python3.13"));
    function.entry("Handler").or_insert(json!("index.handler"));
    function.insert("Code".to_owned(), code());
    if let Some(layers) = function.get_mut("Layers").and_then(Value::as_array_mut) {
        layers.retain(|layer| layer.get("Ref").is_some());
    }
}

fn nested_template(parameters: Option<&Value>, attributes: &Map<String, Value>) -> Value {
    let mut template = json!({ "Resources": { "Topic": { "Type": "AWS::SNS::Topic" } } });
    for name in parameters.and_then(Value::as_object).into_iter().flat_map(Map::keys) {
        template["Parameters"][name] = json!({ "Type": "String" });
    }
    for (name, sample) in attributes {
        template["Outputs"][name.trim_start_matches("Outputs.")] = json!({ "Value": sample });
    }
    template
}

fn surroundings(uses: &Uses) -> Value {
    let trust = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" },
    ] });
    let mut template = json!({ "Resources": {
        "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } },
        "Handler": { "Type": "AWS::Lambda::Function", "Properties": {
            "FunctionName": HANDLER, "Code": { "ZipFile": HANDLER_CODE }, "Handler": "index.handler", "Runtime": "python3.13",
            "Timeout": 60, "Role": { "Fn::GetAtt": ["Role", "Arn"] },
        } },
        "Secret": { "Type": "AWS::SecretsManager::Secret", "Properties": { "Name": SECRET, "SecretString": "a sample of a secret" } },
    } });
    template["Resources"]["Zone"] =
        json!({ "Type": "AWS::Route53::HostedZone", "Properties": { "Name": "example.com" } });
    template["Resources"]["Sample"] = template["Resources"]["Role"].clone();
    template["Resources"]["Sample"]["Properties"]["RoleName"] = json!("sample");
    let counting = json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": "ssm:PutParameter", "Resource": "*" }] });
    template["Resources"]["Role"]["Properties"]["Policies"] =
        json!([{ "PolicyName": "count", "PolicyDocument": counting }]);
    template["Outputs"]["Zone"] = json!({ "Value": { "Ref": "Zone" }, "Export": { "Name": ZONE } });
    for (number, name) in uses.stored.iter().filter(|name| !name.starts_with("/aws/")).enumerate() {
        let properties = json!({ "Name": name, "Type": "String", "Value": sample(name) });
        template["Resources"][format!("Stored{number}")] =
            json!({ "Type": "AWS::SSM::Parameter", "Properties": properties });
    }
    for (number, name) in uses.imports.iter().enumerate() {
        template["Outputs"][format!("Export{number}")] =
            json!({ "Value": sample(name), "Export": { "Name": name } });
    }
    template
}
