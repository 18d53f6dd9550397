//! Tests with plans of whole, small templates.

mod replacements;
mod retained;
mod snapshots;

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::*;
use crate::assets::table::AssetRedirections;
use crate::assets::testing;
use crate::error::{Code, Result};
use crate::provider::ProviderKind;
use crate::run::documents::plan::PlanDocument;
use crate::secrets::placeholders;
use crate::state::{PendingDelete, ProvisionedBy, Record, ResourceState};
use crate::template::{self, DeletionPolicy, ParameterSources, PseudoParameters, Template};

struct Case {
    template: Value,
    record: Record,
    tags: Map<String, Value>,
    parameters: IndexMap<String, Value>,
    assets: AssetRedirections,
}

fn key() -> RecordKey {
    RecordKey::parse("Web", "us-east-1").unwrap()
}

/// Returns a resource state as a deploy leaves it.
fn resource_state(type_name: &str, id: &str, properties: Value, attributes: &Value) -> ResourceState {
    let mut state = ResourceState::new(type_name, id);
    state.set_properties(properties);
    state.set_attributes(attributes.as_object().cloned().unwrap_or_default());
    state.set_provisioned_by(ProvisionedBy::CloudControl);
    state
}

fn queue(id: &str, properties: Value) -> ResourceState {
    resource_state(
        "AWS::SQS::Queue",
        id,
        properties,
        &json!({"Arn": format!("arn:{id}"), "QueueUrl": id, "QueueName": id}),
    )
}

impl Case {
    fn new(template: Value) -> Self {
        Self {
            template,
            record: Record::new(&key()),
            tags: Map::new(),
            parameters: IndexMap::new(),
            assets: AssetRedirections::default(),
        }
    }

    fn on_record(mut self, logical_id: &str, state: ResourceState) -> Self {
        self.record.put_resource(&logical_id.into(), state);
        self
    }

    fn plan(&self) -> Result<Plan> {
        self.with_tree(|tree| build(tree, &self.record, &template::NoImports, &[]))
    }

    fn with_tree<T>(&self, then: impl FnOnce(&template::StackTree<'_>) -> Result<T>) -> Result<T> {
        let template = Template::parse(self.template.to_string().as_bytes(), "Web")?;
        let pseudo = PseudoParameters {
            account: "123456789012".into(),
            region: "us-east-1".into(),
            partition: "aws".into(),
            url_suffix: "amazonaws.com".into(),
            stack_name: "Web".into(),
            stack_id: "arn:aws:cloudformation:us-east-1:123456789012:stack/Web/0".into(),
            notification_arns: Vec::new(),
        };
        let sources = ParameterSources { run: self.parameters.clone(), ..ParameterSources::default() };
        let parameters = template::bind(&template, &sources)?;
        let conditions = template::conditions(&template, &parameters, &pseudo)?;
        then(&template::StackTree::new(template::RootStack {
            key: &key(),
            template: &template,
            parameters: &parameters,
            conditions: &conditions,
            pseudo: &pseudo,
            nested: &IndexMap::new(),
            tags: &self.tags,
            lookups: &template::Lookups::default(),
            assets: &self.assets,
        }))
    }

    /// Returns the steps as `operation logicalId (why)`, applies before deletes.
    fn steps(&self) -> Vec<String> {
        let plan = self.plan().unwrap();
        plan.steps()
            .map(|step| {
                let why =
                    if step.why.is_empty() { String::new() } else { format!(" ({})", step.why.join(", ")) };
                format!("{} {}{why}", step.operation.name(), step.id)
            })
            .collect()
    }
}

/// Checks that a later step of the run reads the same plan.
pub(super) fn read_back(plan: &Plan) {
    let (body, _) = crate::run::write(&PlanDocument::new("e", plan.clone(), None));
    let document: PlanDocument = serde_json::from_slice(&body).unwrap();
    assert_eq!(document.into_plan(), *plan);
}

fn queue_and_topic(queue_properties: &Value) -> Value {
    json!({"Resources": {
        "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Fn::GetAtt": ["Queue", "QueueName"]}}},
        "Queue": {"Type": "AWS::SQS::Queue", "Properties": queue_properties},
    }})
}

#[test]
fn a_new_stack_is_created_dependencies_first() {
    let case = Case::new(queue_and_topic(&json!({})));
    assert_eq!(case.steps(), ["create Queue", "create Topic"]);
    let plan = case.plan().unwrap();
    assert_eq!(plan.applies[1].desired, json!({"DisplayName": "(known after `Queue.QueueName`)"}));
    assert_eq!(plan.applies[1].needs, ["Queue"]);
    assert_eq!((plan.applies[0].weight, plan.applies[1].weight), (4, 2));
    read_back(&plan);
}

#[test]
fn an_adoption_takes_every_resource_as_it_is_or_none() {
    let case = Case::new(queue_and_topic(&json!({})));
    let there = |ids: &[&str]| ids.iter().map(|id| ((*id).into(), format!("physical {id}").into())).collect();
    let mut plan = case.plan().unwrap();
    adopt(&mut plan, &there(&["Queue", "Topic"])).unwrap();
    let taken = plan.applies.iter().map(|step| (step.operation, step.identifier.as_deref().unwrap()));
    assert!(taken.eq([(Operation::Adopt, "physical Queue"), (Operation::Adopt, "physical Topic")]));
    read_back(&plan);

    let refused = |case: &Case, ids: &[&str]| adopt(&mut case.plan().unwrap(), &there(ids)).unwrap_err();
    let error = refused(&case, &["Queue"]);
    assert_eq!(error.code(), Code::CannotAdopt);
    assert!(error.message().contains("`Topic`"), "{error}");
    let gone = Case::new(queue_and_topic(&json!({}))).on_record("Gone", queue("g", json!({})));
    let error = refused(&gone, &["Queue", "Topic"]);
    assert!(error.message().contains("`Gone`"), "nothing is deleted: {error}");
}

#[test]
fn an_adoption_loses_no_resource() {
    let template = |display_name: Value| {
        json!({
            "Conditions": {"Off": {"Fn::Equals": ["a", "b"]}},
            "Resources": {
                "Answer": {"Type": "Custom::Answer", "Properties": {"ServiceToken": "arn:aws:lambda:us-east-1:1:function:f"}},
                "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": display_name}},
                "Left": {"Type": "AWS::SQS::Queue", "Condition": "Off"},
                "CDKMetadata": {"Type": "AWS::CDK::Metadata", "Condition": "Off"},
            },
        })
    };
    let check = |display_name: Value, ids: &[&str]| {
        Case::new(template(display_name)).with_tree(|tree| {
            let record = Record::new(&key());
            let there = ids.iter().map(|id| ((*id).into(), "id".into())).collect();
            let mut plan = build(tree, &record, &template::NoImports, &[])?;
            adopt(&mut plan, &there)?;
            check_adoption(tree, &record, &template::NoImports, &plan, &there)
        })
    };
    let all = ["Answer", "Topic", "CDKMetadata"];
    assert_eq!(check(json!({"Ref": "Answer"}), &all), Ok(()));
    assert_eq!(check(json!({"Fn::GetAtt": ["Answer", "Text"]}), &all), Ok(()));
    let error = check(json!("t"), &["Answer", "Topic", "Left"]).unwrap_err();
    assert!(error.code() == Code::CannotAdopt && error.message().contains("`Left`"), "{error}");
}

fn deployed(topic_name: &str) -> (ResourceState, ResourceState) {
    let mut topic = resource_state(
        "AWS::SNS::Topic",
        "arn:t",
        json!({ "DisplayName": topic_name }),
        &json!({"TopicArn": "arn:t"}),
    );
    topic.set_dependencies(&["Queue".into()]);
    (queue("q", json!({})), topic)
}

#[test]
fn an_unchanged_stack_has_no_steps() {
    let (queue, topic) = deployed("q");
    let case = Case::new(queue_and_topic(&json!({}))).on_record("Queue", queue).on_record("Topic", topic);
    assert_eq!(case.steps(), [] as [String; 0]);
    assert_eq!(case.plan().unwrap().unchanged, 2);
}

#[test]
fn t6_a_resource_whose_condition_turned_false_is_deleted() {
    let template = json!({
        "Parameters": {"On": {"Type": "String"}},
        "Conditions": {"Wanted": {"Fn::Equals": [{"Ref": "On"}, "yes"]}},
        "Resources": {"Queue": {"Type": "AWS::SQS::Queue", "Condition": "Wanted"}},
    });
    let mut case = Case::new(template).on_record("Queue", queue("q", json!({})));
    // A required parameter without a value is an error, not a delete.
    assert_eq!(case.plan().unwrap_err().code(), Code::MissingParameter);
    case.parameters.insert("On".into(), json!("yes"));
    assert_eq!(case.steps(), [] as [String; 0]);
    case.parameters.insert("On".into(), json!("no"));
    assert_eq!(case.steps(), ["delete Queue"]);
}

#[test]
fn t7_an_attribute_retargeted_to_a_new_resource_is_an_update() {
    let template = json!({"Resources": {
        "Queue": {"Type": "AWS::SQS::Queue"},
        "Other": {"Type": "AWS::SQS::Queue"},
        "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Fn::GetAtt": ["Other", "QueueName"]}}},
    }});
    let (queue, topic) = deployed("q");
    let case = Case::new(template).on_record("Queue", queue).on_record("Topic", topic);
    assert_eq!(case.steps(), ["create Other", "update Topic (DisplayName)"]);
}

#[test]
fn t12_stack_tags_are_part_of_what_is_desired() {
    let mut case = Case::new(json!({"Resources": {
        "Queue": {"Type": "AWS::SQS::Queue", "Properties": {"Tags": [{"Key": "team", "Value": "own"}]}},
    }}));
    case.tags.insert("team".into(), json!("web"));
    case.tags.insert("stage".into(), json!("dev"));
    let desired = case.plan().unwrap().applies[0].desired.clone();
    assert_eq!(desired, json!({"Tags": [{"Key": "team", "Value": "own"}, {"Key": "stage", "Value": "dev"}]}));
    let case = case.on_record("Queue", queue("q", desired));
    assert_eq!(case.steps(), [] as [String; 0]);
}

#[test]
fn t13_a_dependency_on_what_does_not_exist_is_dropped_and_all_others_are_on_record() {
    let template = json!({
        "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}},
        "Resources": {
            "Gone": {"Type": "AWS::SQS::Queue", "Condition": "Never"},
            "First": {"Type": "AWS::SQS::Queue"},
            "Queue": {"Type": "AWS::SQS::Queue", "DependsOn": ["Gone", "First"]},
        },
    });
    let case = Case::new(template);
    let plan = case.plan().unwrap();
    assert_eq!(plan.applies.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), ["First", "Queue"]);
    assert_eq!(plan.applies[1].needs, ["First"]);
    // The resource state on record lacks the dependency, so only the record changes.
    let case = case.on_record("First", queue("f", json!({}))).on_record("Queue", queue("q", json!({})));
    assert_eq!(case.steps(), ["note Queue"]);
}

#[test]
fn what_is_gone_from_the_template_goes_dependents_first_by_its_policy() {
    let mut topic = resource_state("AWS::SNS::Topic", "t", json!({}), &json!({}));
    topic.set_dependencies(&["Queue".into()]);
    let mut kept = queue("k", json!({}));
    kept.set_deletion_policy(Some(DeletionPolicy::Retain));
    let case = Case::new(json!({"Resources": {}}))
        .on_record("Queue", queue("q", json!({})))
        .on_record("Kept", kept)
        .on_record("Topic", topic);
    assert_eq!(case.steps(), ["delete Topic", "retain Kept", "delete Queue"]);
    let plan = case.plan().unwrap();
    assert_eq!(plan.deletes[2].needs, ["Topic"]);
    assert_eq!(json!(plan.counts()), json!({"delete": 2, "retain": 1, "unchanged": 0}));
    let queue = ["Queue".parse().unwrap()];
    let destroy = destroy(&key(), &case.record, &Retained { listed: &queue, all: false }).unwrap();
    let operations: Vec<_> = destroy.deletes.iter().map(|step| (step.id.as_str(), step.operation)).collect();
    assert_eq!(
        operations,
        [("Topic", Operation::Delete), ("Kept", Operation::Retain), ("Queue", Operation::Retain)]
    );
}

#[test]
fn properties_that_are_too_long_for_cloud_control_are_refused() {
    let api = |length: usize| {
        let properties = json!({"Name": "a", "Body": {"info": "x".repeat(length)}});
        Case::new(
            json!({"Resources": {"Api": {"Type": "AWS::ApiGateway::RestApi", "Properties": properties}}}),
        )
        .plan()
    };
    assert!(api(262_000).is_ok());
    let error = api(262_144).unwrap_err();
    assert_eq!(error.code(), Code::UnsupportedResourceType);
    assert!(error.hint_text().unwrap().contains("fromAsset"), "{error}");
}

#[test]
fn a_type_that_nothing_serves_is_refused_by_name_and_metadata_is_passed_over() {
    let template = |type_name: &str| json!({"Resources": {"R": {"Type": type_name}}});
    let error = Case::new(template("AWS::No")).plan().unwrap_err();
    assert_eq!(error.code(), Code::UnsupportedResourceType);
    assert!(error.message().contains("AWS::No"), "{error}");
    assert_eq!(Case::new(template("AWS::CDK::Metadata")).steps(), [] as [String; 0]);

    // All errors come at once. A resource with a false condition may have any type.
    let document = json!({"Resources": {
        "A": {"Type": "AWS::Serverless::Function"}, "B": {"Type": "AWS::No::B::C"}, "C": {"Type": "AWS::No::C::D", "Condition": "Never"},
        "D": {"Type": "AWS::SQS::Queue"}, "E": {"Type": "AWS::CDK::Metadata"},
    }, "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}}});
    let parsed = Template::parse(document.to_string().as_bytes(), "Web").unwrap();
    let conditions = [("Never".to_owned(), false)].into_iter().collect();
    let error = check_types(&key(), &parsed, &conditions).unwrap_err();
    assert_eq!(error.code(), Code::UnsupportedResourceType);
    assert_eq!(error.details()["errors"].as_array().unwrap().len(), 2);
    assert!(
        error.message().contains("AWS::Serverless::Function") && error.message().contains("1 more"),
        "{error}"
    );
}

#[test]
fn what_only_a_service_can_create_is_updated_in_place_if_its_properties_are_known() {
    let template = |changes: Value| {
        let mut entry =
            json!({"NetworkAclId": "acl-1", "RuleNumber": 100, "Protocol": -1, "RuleAction": "allow"});
        entry.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        json!({"Resources": {"Entry": {"Type": "AWS::EC2::NetworkAclEntry", "Properties": entry}}})
    };
    let before = template(json!({}))["Resources"]["Entry"]["Properties"].clone();
    let before = resource_state("AWS::EC2::NetworkAclEntry", "acl-1|100|false", before, &json!({}));
    let of = |changes: Value| Case::new(template(changes)).on_record("Entry", before.clone());
    assert_eq!(of(json!({"RuleAction": "deny"})).steps(), ["update Entry (RuleAction)"]);
    assert_eq!(of(json!({"RuleNumber": 99})).steps(), ["replace Entry (RuleNumber)"]);
    let plan = Case::new(template(json!({}))).plan().unwrap();
    assert_eq!(plan.applies[0].provisioner, ProviderKind::Service);

    let secret = "{{resolve:secretsmanager:token}}";
    for (changes, property) in [
        (json!({"PortRange": {"From": 1, "Until": 2}}), "PortRange.Until"),
        (json!({"CidrBlock": secret}), "CidrBlock"),
    ] {
        let error = of(changes).plan().unwrap_err();
        assert_eq!(
            (error.code(), &error.details()["property"]),
            (Code::UnsupportedResourceType, &json!(property))
        );
        assert!(error.message().contains(property), "{error}");
    }
}

#[test]
fn a_custom_resource_changes_in_place_and_all_of_it_may_change() {
    let template = |size: u32| {
        json!({"Resources": {
            "Thing": {"Type": "Custom::Thing", "Properties": {"ServiceToken": "arn:aws:lambda:::f", "Size": size}},
            "ByRef": {"Type": "AWS::SQS::Queue", "Properties": {"QueueName": {"Ref": "Thing"}}},
            "ByArn": {"Type": "AWS::SQS::Queue", "Properties": {"QueueName": {"Fn::GetAtt": ["Thing", "Arn"]}}},
        }})
    };
    let identity = || {
        let properties = json!({"ServiceToken": "arn:aws:lambda:::f", "Size": 1});
        resource_state("Custom::Thing", "thing", properties, &json!({"Arn": "arn"}))
    };
    let of = |size: u32| {
        let depends = |mut state: ResourceState| {
            state.set_dependencies(&["Thing".into()]);
            state
        };
        Case::new(template(size))
            .on_record("Thing", identity())
            .on_record("ByRef", depends(queue("r", json!({"QueueName": "thing"}))))
            .on_record("ByArn", depends(queue("a", json!({"QueueName": "arn"}))))
    };
    assert_eq!(of(1).steps(), [] as [String; 0]);
    assert_eq!(of(2).steps(), ["update Thing (Size)", "check ByRef", "check ByArn"]);
    assert_eq!(of(2).plan().unwrap().applies[0].provisioner, ProviderKind::Custom);

    // Only what the handler returned is an attribute, not the properties in the template.
    let mut document = template(1);
    document["Resources"]["ByArn"]["Properties"]["QueueName"] = json!({"Fn::GetAtt": ["Thing", "Size"]});
    let error = Case::new(document).on_record("Thing", identity()).plan().unwrap_err();
    assert_eq!(error.code(), Code::UnresolvedReference);
}

#[test]
fn an_expanded_policy_changes_in_place() {
    let template = |roles: Value| {
        json!({"Resources": {"Policy": {"Type": "AWS::IAM::Policy", "Properties": {
            "PolicyName": "p", "PolicyDocument": {"Statement": []}, "Roles": roles,
        }}}})
    };
    let before = resource_state(
        "AWS::IAM::Policy",
        "p",
        json!({"PolicyName": "p", "PolicyDocument": {"Statement": []}, "Roles": ["a"]}),
        &json!({}),
    );
    let case = Case::new(template(json!(["a", "b"]))).on_record("Policy", before.clone());
    assert_eq!(case.steps(), ["update Policy (Roles)"]);
    assert_eq!(case.plan().unwrap().applies[0].provisioner, ProviderKind::Expansion);
    assert_eq!(Case::new(template(json!(["a"]))).on_record("Policy", before).steps(), [] as [String; 0]);
}

#[test]
fn a19_a29_what_moves_to_another_storage_alone_is_an_update_and_told_apart() {
    // The record names the storage in the assembly, because the region had none of cdkd's own at the last
    // deploy.
    let of = |bucket: &str, size: u32| {
        let layer = json!({"Content": {"S3Bucket": bucket, "S3Key": "k.zip"}});
        let setting = json!({"Type": "String", "Value": format!("s3://{bucket}/k")});
        (
            layer,
            setting,
            json!({"Type": "String", "Value": format!("s3://{bucket}/k"), "Description": format!("{size}")}),
        )
    };
    let (layer, setting, both) = of(testing::FROM, 1);
    let (moved_layer, moved_setting, moved_both) = of(testing::TO, 2);
    let mut case = Case::new(json!({"Resources": {
        "Layer": {"Type": "AWS::Lambda::LayerVersion", "Properties": moved_layer},
        "Setting": {"Type": "AWS::SSM::Parameter", "Properties": moved_setting},
        "Both": {"Type": "AWS::SSM::Parameter", "Properties": moved_both},
    }}))
    .on_record("Layer", resource_state("AWS::Lambda::LayerVersion", "layer", layer, &json!({})))
    .on_record("Setting", resource_state("AWS::SSM::Parameter", "setting", setting, &json!({})))
    .on_record("Both", resource_state("AWS::SSM::Parameter", "both", both, &json!({})));
    case.assets = testing::table();
    let plan = case.plan().unwrap();
    let told: Vec<(&str, Operation, bool)> =
        plan.applies.iter().map(|step| (step.id.as_str(), step.operation, step.repoints)).collect();
    assert_eq!(
        told,
        [
            ("Layer", Operation::Replace, true),
            ("Setting", Operation::Update, true),
            ("Both", Operation::Update, false),
        ]
    );
    assert_eq!(plan.warnings.len(), 1, "{:?}", plan.warnings);
    assert!(plan.warnings[0].ends_with("updated: `Setting`; replaced: `Layer`"), "{:?}", plan.warnings);
    read_back(&plan);

    // Next to an unknown part, the name may belong to a longer name. The deploy checks the value once all of
    // it is known.
    let (_, mut setting, _) = of(testing::FROM, 1);
    setting["Value"] = json!({"Fn::Join": ["", [{"Ref": "New"}, testing::FROM]]});
    case.template["Resources"]["New"] = json!({"Type": "AWS::SQS::Queue"});
    case.template["Resources"]["Setting"]["Properties"] = setting;
    case.plan().unwrap();

    // If the name of the old storage is still in a property, the plan is refused, and the error says where.
    let (_, setting, _) = of(testing::FROM, 1);
    case.template["Resources"]["Setting"]["Properties"] = setting;
    let error = case.plan().unwrap_err();
    assert_eq!(error.code(), Code::UnrewrittenAssetReference);
    assert_eq!(error.details()["path"], "Resources.Setting.Properties.Value");
}

#[test]
fn an_attribute_may_come_with_an_update() {
    let of = |type_name: &str, before: Value, after: Value, attribute: &str| {
        let topic = json!({"DisplayName": {"Fn::GetAtt": ["R", attribute]}});
        let template = json!({"Resources": {
            "R": {"Type": type_name, "Properties": after}, "Topic": {"Type": "AWS::SNS::Topic", "Properties": topic},
        }});
        let plan = Case::new(template)
            .on_record(
                "R",
                resource_state(type_name, "r", before, &json!({"Arn": "arn:r", "MasterUserSecret": {}})),
            )
            .plan();
        plan.map(|plan| plan.applies.len()).map_err(|error| error.code())
    };
    let stream = json!({"StreamSpecification": {"StreamViewType": "NEW_IMAGE"}});
    let handler = |size: u32| json!({"ServiceToken": "arn:aws:sns:us-east-1:123456789012:t", "Size": size});
    for (type_name, before, after, attribute, expected) in [
        ("AWS::DynamoDB::Table", json!({}), stream.clone(), "StreamArn", Ok(2)),
        ("AWS::DynamoDB::Table", stream.clone(), stream, "StreamArn", Err(Code::UnresolvedReference)),
        (
            "AWS::RDS::DBInstance",
            json!({}),
            json!({"ManageMasterUserPassword": true}),
            "MasterUserSecret.SecretArn",
            Ok(2),
        ),
        (
            "AWS::RDS::DBInstance",
            json!({}),
            json!({"MultiAZ": true}),
            "MasterUserSecret.Typo",
            Err(Code::UnresolvedReference),
        ),
        ("Custom::Thing", handler(1), handler(2), "New", Ok(2)),
        ("Custom::Thing", handler(1), handler(1), "New", Err(Code::UnresolvedReference)),
    ] {
        assert_eq!(of(type_name, before, after, attribute), expected, "{type_name} {attribute}");
    }
}

#[test]
fn what_refers_to_a_version_looks_again_after_an_update() {
    let template = |timeout: u32| {
        json!({"Resources": {
            "Job": {"Type": "AWS::Batch::JobDefinition", "Properties": {"Type": "container", "Timeout": {"AttemptDurationSeconds": timeout}}},
            "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Ref": "Job"}}},
        }})
    };
    let job = template(60)["Resources"]["Job"]["Properties"].clone();
    let job =
        resource_state("AWS::Batch::JobDefinition", "job", job, &json!({"JobDefinitionArn": "arn:job:1"}));
    let topic = resource_state("AWS::SNS::Topic", "t", json!({"DisplayName": "arn:job:1"}), &json!({}));
    let plan = Case::new(template(90)).on_record("Job", job).on_record("Topic", topic).plan().unwrap();
    assert_eq!(plan.applies[1].operation, Operation::Check);

    // The published version is pinned, because there is a second one. It may be replaced all the same, so what refers to it looks
    // again as well.
    let template = |comment: &str| {
        let published = json!({"StateMachineArn": {"Ref": "Machine"}, "StateMachineRevisionId": {"Fn::GetAtt": ["Machine", "StateMachineRevisionId"]}});
        let definition = json!({"DefinitionString": comment, "RoleArn": "r"});
        json!({"Resources": {
            "Machine": {"Type": "AWS::StepFunctions::StateMachine", "Properties": definition},
            "Published": {"Type": "AWS::StepFunctions::StateMachineVersion", "Properties": published},
            "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Ref": "Published"}}},
            "Next": {"Type": "AWS::StepFunctions::StateMachineVersion", "Properties": published, "DependsOn": "Topic"},
        }})
    };
    let before = template("a")["Resources"]["Machine"]["Properties"].clone();
    let machine = resource_state(
        "AWS::StepFunctions::StateMachine",
        "arn:m",
        before,
        &json!({"Arn": "arn:m", "StateMachineRevisionId": "1"}),
    );
    let published = json!({"StateMachineArn": "arn:m", "StateMachineRevisionId": "1"});
    let published = resource_state(
        "AWS::StepFunctions::StateMachineVersion",
        "arn:m:1",
        published,
        &json!({"Arn": "arn:m:1"}),
    );
    let topic = resource_state("AWS::SNS::Topic", "t", json!({"DisplayName": "arn:m:1"}), &json!({}));
    let case = Case::new(template("b")).on_record("Machine", machine).on_record("Published", published);
    let plan = case.on_record("Topic", topic).plan().unwrap();
    let operations: Vec<Operation> = plan.applies.iter().map(|step| step.operation).collect();
    assert_eq!(operations, [Operation::Update, Operation::Check, Operation::Check, Operation::Create]);
}

#[test]
fn what_only_cloudformation_can_use_is_told() {
    let action = json!({"Name": "Deploy", "ActionTypeId": {"Provider": "CloudFormation"}});
    let association =
        json!({"Application": "a", "Resource": {"Ref": "AWS::StackId"}, "ResourceType": "CFN_STACK"});
    let plan = Case::new(json!({"Resources": {
        "Pipeline": {"Type": "AWS::CodePipeline::Pipeline", "Properties": {"RoleArn": "r", "Stages": [{"Name": "s", "Actions": [action]}]}},
        "Member": {"Type": "AWS::ServiceCatalogAppRegistry::ResourceAssociation", "Properties": association},
    }}))
    .plan()
    .unwrap();
    assert_eq!(plan.applies.len(), 1);
    let told = plan.warnings.join("\n");
    assert!(told.contains("pipeline `Pipeline`") && told.contains("`Member` is left out"), "{told}");
}

#[test]
fn a_custom_resource_waits_for_the_code_behind_its_handler() {
    let template = |timeout: u32, size: u32| {
        let function = |timeout: u32, calls: Value| {
            let variables = json!({"Variables": {"CALLS": calls}});
            json!({"Type": "AWS::Lambda::Function", "Properties": {"Timeout": timeout, "Environment": variables}})
        };
        json!({"Resources": {
            "Code": function(timeout, json!("nobody")),
            "Framework": function(1, json!({"Fn::GetAtt": ["Code", "Arn"]})),
            "Thing": {"Type": "Custom::Thing", "Properties": {"ServiceToken": {"Fn::GetAtt": ["Framework", "Arn"]}, "Size": size}},
        }})
    };
    let arn = |name: &str| format!("arn:aws:lambda:us-east-1:123456789012:function:{name}");
    let function = |name: &str, calls: &str| {
        let properties = json!({"Timeout": 1, "Environment": {"Variables": {"CALLS": calls}}});
        resource_state("AWS::Lambda::Function", name, properties, &json!({"Arn": arn(name)}))
    };
    let mut framework = function("framework", &arn("code"));
    framework.set_dependencies(&["Code".into()]);
    let identity = resource_state(
        "Custom::Thing",
        "t",
        json!({"ServiceToken": arn("framework"), "Size": 1}),
        &json!({}),
    );
    let case = Case::new(template(2, 2)).on_record("Code", function("code", "nobody"));
    let plan = case.on_record("Framework", framework).on_record("Thing", identity).plan().unwrap();
    let needs: Vec<_> = plan.applies.iter().map(|step| (step.id.as_str(), step.needs.as_slice())).collect();
    assert_eq!(needs, [("Code", [].as_slice()), ("Thing", &["Code".into()])]);
}

#[test]
fn an_existing_resource_is_adopted_instead_of_created() {
    let template = json!({"Resources": {
        "Q": {"Type": "AWS::SQS::Queue"},
        "Old": {"Type": "AWS::SQS::Queue"},
        "Db": {"Type": "AWS::DocDB::DBCluster"},
        "C": {"Type": "Custom::Thing", "Properties": {"ServiceToken": "arn:aws:sns:us-east-1:123456789012:t"}},
        "M": {"Type": "AWS::ApiGateway::Resource", "Properties": {"RestApiId": "api", "ParentId": "p", "PathPart": "x"}},
    }});
    let case = Case::new(template)
        .on_record("Old", resource_state("AWS::SQS::Queue", "https://old", json!({}), &json!({})));
    let adopted = |logical_id: &str, physical_id: &str| {
        let mut plan = case.plan().unwrap();
        let existing = IndexMap::from([(logical_id.into(), physical_id.into())]);
        let account = "123456789012".parse().unwrap();
        adopt_existing(&mut plan, &account, &case.record, &existing, false)
            .map_err(|error| error.to_string())?;
        let adopted = plan.applies.iter().filter(|step| step.operation == Operation::Adopt);
        Ok::<_, String>(adopted.filter_map(|step| step.identifier.clone()).collect::<Vec<_>>())
    };
    assert_eq!(adopted("Q", "https://q"), Ok(vec!["https://q".into()]));
    assert_eq!(adopted("M", "abc123"), Ok(vec!["abc123".into()]));
    assert_eq!(adopted("Old", "https://old"), Ok(Vec::new()), "an earlier run has adopted it");
    for (logical_id, part) in [
        ("Old", "already deployed, as `https://old`"),
        ("q", "did you mean `Q`?"),
        ("Db", "cannot be determined"),
        ("C", "Custom::Thing cannot be imported"),
    ] {
        let error = adopted(logical_id, "x").unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn p14_cloudformation_reads_the_password_of_a_domain_but_no_secret_in_user_data() {
    let secret = "{{resolve:secretsmanager:s}}";
    let options = json!({"MasterUserOptions": {"MasterUserPassword": secret}});
    let domain = json!({"UpdatePolicy": {"EnableVersionUpgrade": true}, "AdvancedSecurityOptions": options});
    let instance = json!({"CreationPolicy": {"ResourceSignal": {}}, "UserData": secret});
    for (type_name, properties, is_accepted) in
        [("AWS::OpenSearchService::Domain", domain, true), ("AWS::EC2::Instance", instance, false)]
    {
        let checked = super::check_without_cloud_control(
            &type_name.into(),
            &placeholders::lift(&properties, None),
            false,
        );
        assert_eq!(checked.is_ok(), is_accepted, "{type_name}");
    }
}

#[test]
fn p12_only_the_deploy_that_creates_a_resource_may_delete_what_is_retained_otherwise() {
    let resource_state = |policy: &str, is_unfinished: bool| {
        let mut state = queue("q", json!({}));
        state.set_deletion_policy(DeletionPolicy::parse(policy));
        if is_unfinished {
            state.set_unfinished();
        }
        state
    };
    for (policy, is_unfinished, expected) in [
        ("RetainExceptOnCreate", false, "retain Gone"),
        ("RetainExceptOnCreate", true, "delete Gone"),
        ("Retain", false, "retain Gone"),
        ("Delete", false, "delete Gone"),
    ] {
        let case =
            Case::new(json!({"Resources": {}})).on_record("Gone", resource_state(policy, is_unfinished));
        assert_eq!(case.steps(), [expected], "{policy}");
    }
    // The policy of a new resource says nothing about one of another type that had the same logical id.
    let topic = json!({"Resources": {"Store": {"Type": "AWS::SNS::Topic", "UpdateReplacePolicy": "Delete"}}});
    let plan = Case::new(topic).on_record("Store", resource_state("Retain", false)).plan().unwrap();
    assert_eq!(
        (plan.applies[0].operation, plan.applies[0].policy.map(DeletionPolicy::name)),
        (Operation::Replace, Some("Retain"))
    );
}

#[test]
fn attributes_that_are_not_on_record_are_read_before_anything_changes() {
    let mut queue = queue("q", json!({}));
    queue.set_attributes(Map::new());
    queue.set_provisioned_by(ProvisionedBy::Sdk);
    let topic = |display_name: &str| {
        resource_state("AWS::SNS::Topic", "arn:t", json!({"DisplayName": display_name}), &json!({}))
    };
    let case = |template: Value| {
        let mut topic = topic("q");
        topic.set_dependencies(&["Queue".into()]);
        Case::new(template).on_record("Queue", queue.clone()).on_record("Topic", topic)
    };
    // Whether the name has changed is known when the attribute is read.
    assert_eq!(case(queue_and_topic(&json!({}))).steps(), ["check Topic"]);
    let mut unknown = queue_and_topic(&json!({}));
    unknown["Resources"]["Topic"]["Properties"]["DisplayName"] = json!({"Fn::GetAtt": ["Queue", "Nope"]});
    assert_eq!(case(unknown).plan().unwrap_err().code(), Code::UnresolvedReference);
    let record = case(queue_and_topic(&json!({}))).record;
    let error = template::Resources::attribute(&Recorded(&record), &"Queue".into(), "QueueName").unwrap_err();
    assert_eq!(readable_missing_attributes(&record, &error), [("Queue".into(), "QueueName".into())]);
}
