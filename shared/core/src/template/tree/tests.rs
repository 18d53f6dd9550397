use super::super::testing::{Published, Recorded, pseudo, template};
use super::*;
use crate::assets::table::AssetRedirections;
use crate::template::analysis::attribute_uses::AttributeUses;
use crate::template::{ParameterSources, bind, conditions};
use serde_json::json;

/// Owns everything that a tree borrows.
pub(super) struct Fixture {
    key: RecordKey,
    root: Template,
    nested: IndexMap<LogicalId, NestedStack>,
    bound: BoundParameters,
    conditions: IndexMap<String, bool>,
    pseudo: PseudoParameters,
    tags: Map<String, Value>,
    assets: AssetRedirections,
    lookups: Lookups,
}

/// Reads nested stacks from `{logical id: {template, nested}}`.
fn nested(documents: &Value) -> IndexMap<LogicalId, NestedStack> {
    let all = documents.as_object().cloned().unwrap_or_default();
    all.into_iter()
        .map(|(logical_id, document)| {
            let template = template(document["template"].clone());
            (logical_id.parse().unwrap(), NestedStack { template, nested: nested(&document["nested"]) })
        })
        .collect()
}

impl Fixture {
    pub fn new(root: Value, nested_documents: &Value) -> Self {
        let root = template(root);
        let pseudo = pseudo();
        let bound = bind(&root, &ParameterSources::default()).unwrap();
        let conditions = conditions(&root, &bound, &pseudo).unwrap();
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let tags =
            [("team".to_owned(), json!("web")), ("stage".to_owned(), json!("dev"))].into_iter().collect();
        Self {
            key,
            root,
            nested: nested(nested_documents),
            bound,
            conditions,
            pseudo,
            tags,
            assets: AssetRedirections::default(),
            lookups: Lookups::default(),
        }
    }

    pub fn tree(&self) -> Result<StackTree<'_>> {
        let root = RootStack {
            key: &self.key,
            template: &self.root,
            nested: &self.nested,
            pseudo: &self.pseudo,
            parameters: &self.bound,
            conditions: &self.conditions,
            tags: &self.tags,
            assets: &self.assets,
            lookups: &self.lookups,
        };
        StackTree::whole(root, &Published, |path| format!("arn:{path}"))
    }
}

pub(super) const ALL: ValueSources<'static> = ValueSources { resources: &Recorded, imports: &Published };

pub(super) fn child(parameters: &Value) -> Value {
    json!({"Type": NESTED, "Properties": {"TemplateURL": "u", "Parameters": parameters}})
}

fn grandchild() -> Value {
    json!({
        "Parameters": {
            "Name": {"Type": "String"},
            "List": {"Type": "CommaDelimitedList", "Default": "x"},
            "Secret": {"Type": "String", "NoEcho": true, "Default": ""},
        },
        "Conditions": {
            "Named": {"Fn::Not": [{"Fn::Equals": [{"Ref": "Name"}, "none"]}]},
            "Never": {"Fn::Equals": ["a", "b"]},
        },
        "Resources": {
            "Queue": {"Condition": "Named", "Properties": {
                "Q": {"Fn::Sub": "${Name}-${AWS::StackName}-${AWS::StackId}"},
                "L": {"Ref": "List"},
                "S": {"Ref": "Secret"},
            }},
            "NewTopic": {},
        },
        "Outputs": {
            "Url": {"Value": {"Ref": "Queue"}}, "Arn": {"Value": {"Fn::GetAtt": "NewTopic.Arn"}},
            "Off": {"Condition": "Never", "Value": "x"},
        },
    })
}

/// A stack with a nested stack `Child`, in which `Grand` is nested.
fn three_levels() -> Fixture {
    Fixture::new(
        json!({
            "Parameters": {"Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:s}}"}},
            "Resources": {
                "Topic": {},
                "Child": child(&json!({"Arn": {"Fn::GetAtt": "Topic.Arn"}, "Password": {"Ref": "Password"}})),
                "After": {"Properties": {
                    "Url": {"Fn::GetAtt": ["Child", "Outputs.Url"]}, "Id": {"Ref": "Child"},
                    "New": {"Fn::GetAtt": ["Child", "Outputs.New"]},
                }},
            },
        }),
        &json!({"Child": {
            "template": {
                "Parameters": {"Arn": {"Type": "String"}, "Password": {"Type": "String", "NoEcho": true}},
                "Resources": {
                    "Queue": {"Properties": {"A": {"Ref": "Arn"}}},
                    "Grand": child(&json!({
                        "Name": "n", "List": ["a", {"Ref": "Arn"}], "Secret": {"Ref": "Password"},
                    })),
                },
                "Outputs": {
                    "Url": {"Value": {"Fn::Sub": "u/${Grand.Outputs.Url}"}},
                    "New": {"Value": {"Fn::GetAtt": ["Grand", "Outputs.Arn"]}},
                },
            },
            "nested": {"Grand": {"template": grandchild()}},
        }}),
    )
}

#[test]
fn values_pass_down_as_parameters_and_up_as_outputs() {
    let fixture = three_levels();
    let tree = fixture.tree().unwrap();
    let stored = |id: &str| tree.properties(&id.into(), ALL).unwrap().preview();
    assert_eq!(stored("Child~Queue"), json!({"A": "Topic.Arn"}));
    assert_eq!(
        stored("Child~Grand~Queue"),
        json!({
            "Q": "n-Web-Child-Grand-arn:Child~Grand", "L": ["a", "Topic.Arn"],
            "S": "{{resolve:secretsmanager:s}}",
        })
    );
    assert_eq!(
        stored("After"),
        json!({
            "Url": "u/id-of-Child~Grand~Queue", "Id": "arn:Child",
            "New": "Child~Grand~NewTopic.Arn",
        })
    );
    let attributes = tree.attributes(&"Child".into(), ALL).unwrap();
    assert_eq!(attributes.keys().collect::<Vec<_>>(), ["Outputs.Url", "Outputs.New"]);
    assert_eq!(tree.check(ValueSources::nothing()), Ok(()));
    let needs = tree.dependencies().unwrap();
    assert_eq!(needs["Child"], ["Topic"]);
    assert_eq!(needs["After"], ["Child"]);
    assert!(needs["Child~Grand~Queue"].is_empty());
}

#[test]
fn an_attribute_is_in_no_dynamic_reference_that_a_condition_turns_off() {
    let named_by = |name: &str| json!({"Fn::Sub": format!("{{{{resolve:secretsmanager:${{Db.{name}}}}}}}")});
    let fixture = Fixture::new(
        json!({
            "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}},
            "Resources": {
                "Db": {},
                "User": {"Properties": {"P": {"Fn::If": ["Never", named_by("Skipped"), named_by("Taken")]}}},
                "Off": {"Condition": "Never", "Properties": {"P": named_by("OfResource")}},
            },
            "Outputs": {"Off": {"Condition": "Never", "Value": named_by("OfOutput")}},
        }),
        &json!({}),
    );
    let tree = fixture.tree().unwrap();

    for attribute in ["Taken", "Skipped", "OfResource", "OfOutput"] {
        let uses = AttributeUses::find(&tree, &"Db".into(), attribute);
        assert_eq!(uses.is_in_dynamic_reference, attribute == "Taken", "{attribute}");
    }
}

#[test]
fn an_attribute_is_followed_into_the_dynamic_references_of_other_stacks() {
    let joined = |name: Value| json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", name, "}}"]]});
    let fixture = Fixture::new(
        json!({"Resources": {
            "Db": {},
            "Child": child(&json!({
                "Name": {"Fn::Sub": "${Db.SecretName}"},
                "Path": {"Fn::GetAtt": ["Db", "Path"]},
                "Value": {"Fn::GetAtt": ["Db", "Secret"]},
                "Pair": {"Fn::Sub": "name|${Db.Password}"},
            })),
            "User": {"Properties": {"P": joined(json!({"Fn::GetAtt": ["Child", "Outputs.Out"]}))}},
        }}),
        &json!({"Child": {"template": {
            "Parameters": {"Name": {"Type": "String"}, "Path": {"Type": "String"}, "Value": {"Type": "String"},
                "Pair": {"Type": "String"}},
            "Resources": {
                "Inner": {},
                "User": {"Properties": {
                    "A": joined(json!({"Ref": "Name"})),
                    "B": {"Fn::Sub": "{{resolve:ssm:${Path}}}"},
                    "C": {"Ref": "Value"},
                    "D": joined(json!({"Fn::Select": [0, {"Fn::Split": ["|", {"Ref": "Pair"}]}]})),
                }},
            },
            "Outputs": {"Out": {"Value": {"Fn::GetAtt": "Inner.Arn"}}},
        }}}),
    );
    let tree = fixture.tree().unwrap();
    let table = [
        ("Db", "SecretName", true),
        ("Db", "Path", true),
        ("Db", "Secret", false),
        ("Db", "Password", false),
        ("Child~Inner", "Arn", true),
        ("Child~Inner", "Token", false),
    ];
    for (address, attribute, expected) in table {
        let uses = AttributeUses::find(&tree, &address.into(), attribute);
        assert_eq!(uses.is_in_dynamic_reference, expected, "{address}.{attribute}");
    }
}

#[test]
fn s23_the_elements_of_a_passed_list_may_be_secrets() {
    let fixture = Fixture::new(
        json!({"Resources": {"Child": child(&json!({"List": "a, {{resolve:secretsmanager:s}}"}))}}),
        &json!({"Child": {"template": {
            "Parameters": {"List": {"Type": "CommaDelimitedList"}},
            "Resources": {"R": {"Properties": {"P": {"Ref": "List"}}}},
        }}}),
    );
    let tree = fixture.tree().unwrap();
    let bound = tree.parameters(&"Child".into(), ALL).unwrap();
    let Node::List(items) = &bound.values["List"] else { panic!("a list") };
    let secrets: Vec<usize> = items.iter().map(|item| item.secrets().len()).collect();
    assert_eq!(secrets, [0, 1]);
    assert_eq!(bound.stored()["List"], json!(["a", "{{resolve:secretsmanager:s}}"]));
}

#[test]
fn s13_a_secret_is_passed_to_a_nested_stack_as_its_reference() {
    let fixture = three_levels();
    let tree = fixture.tree().unwrap();
    let bound = tree.parameters(&"Child~Grand".into(), ALL).unwrap();
    assert_eq!(bound.values["Secret"].secrets().len(), 1);
    assert_eq!(bound.stored()["Secret"], "{{resolve:secretsmanager:s}}");
    assert_eq!(bound.stored()["List"], json!(["a", "Topic.Arn"]));
}

#[test]
fn t12_nested_stacks_inherit_tags_and_may_replace_them() {
    let mut fixture = three_levels();
    fixture.root.resources["Child"].properties["Tags"] = json!([{"Key": "stage", "Value": "own"}]);
    let tree = fixture.tree().unwrap();
    let tags = Value::Object(tree.tags(&"Child~Grand".into(), ALL).unwrap());
    assert_eq!(tags, json!({"team": "web", "stage": "own"}));
}

#[test]
fn a_nested_stack_whose_condition_is_false_is_not_there() {
    let fixture = Fixture::new(
        json!({
            "Conditions": {"No": {"Fn::Equals": ["a", "b"]}},
            "Resources": {"Child": {"Type": NESTED, "Condition": "No", "Properties": {"TemplateURL": "u"}}},
        }),
        &json!({"Child": {"template": {"Resources": {"Q": {}}}}}),
    );
    let tree = fixture.tree().unwrap();
    assert_eq!(tree.stacks().map(|(path, _)| path).collect::<Vec<_>>(), [""]);
    assert!(tree.resource(&"Child~Q".into()).is_none());
}

#[test]
fn errors_of_nested_stacks_have_a_code_and_a_hint() {
    let with_parameters = |parameters: &Value| {
        Fixture::new(
            json!({"Resources": {"Topic": {}, "Child": child(parameters)}}),
            &json!({"Child": {"template": grandchild()}}),
        )
    };
    let code = |parameters: &Value| with_parameters(parameters).tree().err().map(|error| error.code().name());
    assert_eq!(code(&json!({"Name": "n"})), None);
    assert_eq!(code(&json!({})), Some("MissingParameter"));
    assert_eq!(code(&json!({"Name": "n", "Nope": 1})), Some("UnknownParameter"));
    assert_eq!(code(&json!({"Name": "n", "Secret": "plain"})), Some("PlaintextSecretError"));
    // This condition depends on a resource, so it cannot be decided before the deploy.
    assert_eq!(code(&json!({"Name": {"Ref": "Topic"}})), Some("UnresolvedReference"));
    assert_eq!(code(&json!("text")), Some("InvalidTemplate"));

    let without_template = Fixture::new(json!({"Resources": {"Child": child(&json!({}))}}), &json!({}));
    let error = without_template.tree().err().unwrap();
    assert_eq!((error.code(), error.message().contains("`Child`")), (Code::InvalidTemplate, true));

    let fixture = with_parameters(&json!({"Name": "n"}));
    let tree = fixture.tree().unwrap();
    for attribute in ["Outputs.Urk", "Url", "Outputs.Off"] {
        let error = tree.output_attribute(&"Child".into(), attribute, ALL).unwrap_err();
        assert_eq!(error.code(), Code::UnresolvedReference);
    }
    let error = tree.output_attribute(&"Child".into(), "Outputs.Urk", ALL).unwrap_err();
    assert_eq!(error.hint_text(), Some("did you mean `Outputs.Url`?"));
}
