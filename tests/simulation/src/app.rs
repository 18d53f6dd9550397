//! An app of two stacks, the edits that people make to it, and its templates.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// A conditional replacement, a name that a failed create echoes, and use before the create has ended.
pub const TABLE: &str = "AWS::DynamoDB::Table";
/// Creates, updates and deletes of several calls, and a list that other resources extend.
pub const ROLE: &str = "AWS::IAM::Role";
/// Parts whose creates overwrite.
pub const POLICY: &str = "AWS::IAM::Policy";
pub const ROLE_POLICY: &str = "AWS::IAM::RolePolicy";
pub const ALIAS: &str = "AWS::KMS::Alias";
/// A create that returns what exists, under a generated id.
pub const SUBSCRIPTION: &str = "AWS::SNS::Subscription";
/// Parts that go through Cloud Control.
pub const TOPIC_POLICY: &str = "AWS::SNS::TopicPolicy";
pub const TOPIC_PART: &str = "AWS::SNS::TopicInlinePolicy";
/// A parent whose delete takes its children along.
pub const GROUP: &str = "AWS::Logs::LogGroup";
/// A replacement that deletes first.
pub const FILTER: &str = "AWS::Logs::MetricFilter";
/// A name that is scoped by a parent.
pub const STREAM: &str = "AWS::Logs::LogStream";
/// A generated id without marks.
pub const CHECK: &str = "AWS::Route53::HealthCheck";
/// A write-only property, and a value that refers to another resource.
pub const PARAMETER: &str = "AWS::SSM::Parameter";
/// A single-resource stack.
pub const IN_STACK: &str = "AWS::WAF::IPSet";
/// A handler that replaces its resource when `Key` changes.
pub const CUSTOM: &str = "Custom::Thing";

/// The families from which a sequence takes its types.
pub const KINDS: [&[&str]; 7] = [
    &[TABLE, TABLE, PARAMETER],
    &[POLICY, ROLE_POLICY, ROLE],
    &[ROLE, POLICY],
    &[ALIAS, SUBSCRIPTION, TOPIC_POLICY],
    &[FILTER, GROUP, STREAM],
    &[CUSTOM, IN_STACK, CHECK, PARAMETER],
    &[
        TABLE,
        ROLE,
        POLICY,
        ROLE_POLICY,
        ALIAS,
        SUBSCRIPTION,
        TOPIC_POLICY,
        GROUP,
        FILTER,
        CHECK,
        PARAMETER,
        CUSTOM,
    ],
];

/// The name that things of somebody else have.
pub const FOREIGN: &str = "theirs";
/// The parents that exist outside of the app.
pub const OUTSIDE: [&str; 2] = ["north", "south"];
/// A value that AWS refuses.
pub const INVALID: &str = "invalid";

/// A resource, as numbers from which each type takes what it needs.
#[derive(Clone, Debug)]
pub struct Spec {
    kind: usize,
    values: [usize; 8],
    is_off: bool,
}

impl Spec {
    pub fn new(kind: usize, values: [usize; 8]) -> Self {
        Self { kind, values, is_off: false }
    }
}

/// A change of a stack. The first number picks one of its resources.
#[derive(Clone, Debug)]
pub enum Edit {
    Family(usize),
    Add(Spec),
    /// Sets or unsets a property or a policy.
    Set(usize, usize, usize),
    Remove(usize),
    /// Gives a resource another logical id.
    Rename(usize),
    /// Adds a second resource with the same names and another setting.
    Copy(usize),
    Retype(usize, usize),
    /// Moves a resource to the other stack.
    Move(usize),
    /// Flips the condition of a resource.
    Flip(usize),
    /// Goes back to the template before that of the last run.
    Revert,
}

type Stack = BTreeMap<String, Spec>;

#[derive(Default)]
pub struct App {
    family: usize,
    stacks: [Stack; 2],
    earlier: [Stack; 2],
}

fn add(stack: &mut Stack, spec: Spec) {
    let free = ('A'..='H').map(String::from).find(|id| !stack.contains_key(id));
    stack.extend(free.map(|id| (id, spec)));
}

pub fn topic(name: &str) -> String {
    format!("arn:aws:sns:us-east-1:123456789012:{name}")
}

impl App {
    pub fn edit(&mut self, stack: usize, edits: &[Edit]) {
        let mut own = self.stacks[stack].clone();
        for edit in edits {
            let pick = |at: &usize| {
                own.iter().nth(at % own.len().max(1)).map(|(id, spec)| (id.clone(), spec.clone()))
            };
            match edit {
                Edit::Family(family) => self.family = *family,
                Edit::Add(spec) => add(&mut own, spec.clone()),
                Edit::Revert => own = self.earlier[stack].clone(),
                Edit::Set(at, ..) | Edit::Retype(at, _) | Edit::Flip(at) => {
                    let Some((id, mut spec)) = pick(at) else { continue };
                    match edit {
                        Edit::Set(_, field, value) => spec.values[*field] = *value,
                        Edit::Retype(_, kind) => spec.kind = *kind,
                        _ => spec.is_off = !spec.is_off,
                    }
                    own.insert(id, spec);
                }
                Edit::Copy(at) => {
                    let Some((_, mut spec)) = pick(at) else { continue };
                    spec.values[2] += 1;
                    add(&mut own, spec);
                }
                Edit::Remove(at) | Edit::Rename(at) | Edit::Move(at) => {
                    let Some((id, spec)) = pick(at) else { continue };
                    match edit {
                        Edit::Rename(_) => add(&mut own, spec),
                        Edit::Move(_) => add(&mut self.stacks[1 - stack], spec),
                        _ => {}
                    }
                    own.remove(&id);
                }
            }
        }
        self.earlier[stack] = std::mem::replace(&mut self.stacks[stack], own);
    }

    fn type_of(&self, spec: &Spec) -> &'static str {
        KINDS[self.family][spec.kind % KINDS[self.family].len()]
    }

    /// Returns the template of a stack. It has an output with the `Ref` of each resource.
    pub fn template(&self, stack: usize, fails_at_the_end: bool) -> Value {
        let (mut resources, mut outputs) = (Map::new(), Map::new());
        for (id, spec) in &self.stacks[stack] {
            let type_name = self.type_of(spec);
            let mut resource =
                json!({ "Type": type_name, "Properties": self.properties(&self.stacks[stack], spec) });
            for (policy, values) in [("DeletionPolicy", [9, 10]), ("UpdateReplacePolicy", [10, 11])] {
                if values.contains(&spec.values[7]) {
                    resource[policy] = json!("Retain");
                }
            }
            if spec.is_off {
                resource["Condition"] = json!("Never");
            } else {
                let mut output = json!({ "Value": { "Ref": id } });
                if [TABLE, CUSTOM].contains(&type_name) {
                    output["Export"] = json!({ "Name": format!("export-{id}") });
                }
                outputs.insert(id.clone(), output);
            }
            resources.insert(id.clone(), resource);
        }
        let mut last = json!({ "Type": PARAMETER, "Properties": { "Type": "String", "Value": INVALID } });
        if fails_at_the_end {
            last["DependsOn"] = outputs.keys().cloned().collect();
        } else {
            last["Condition"] = json!("Never");
        }
        resources.insert("Last".to_owned(), last);
        json!({ "Conditions": { "Never": { "Fn::Equals": ["a", "b"] } }, "Resources": resources, "Outputs": outputs })
    }

    fn properties(&self, stack: &Stack, spec: &Spec) -> Value {
        let [name, parent, setting, fixed, optional, tag, more, _] = spec.values;
        let given = ["x", "y", "x", "y", "x", "x", "y", "x", "y", "x", "z", FOREIGN][name];
        let own_name = (name >= 5).then_some(given);
        let (setting, fixed) = (format!("s{}", setting % 3), format!("f{}", fixed % 2));
        let optional = (optional % 3 > 0).then_some(optional % 3);
        let tag = (tag % 3 > 0).then(|| format!("t{}", tag % 3));
        let tags = tag.as_ref().map(|tag| json!([{ "Key": "team", "Value": tag }]));
        let refer = |types: &[&str], at: usize| {
            let own: Vec<_> =
                stack.iter().filter(|(_, it)| !it.is_off && types.contains(&self.type_of(it))).collect();
            own.get(at % own.len().max(1))
                .filter(|_| at >= 4)
                .map_or(json!(OUTSIDE[at % 2]), |(id, _)| json!({ "Ref": id }))
        };
        let targets = || [parent].into_iter().chain((more >= 6).then(|| more * 5 % 12));
        let document = json!({ "Id": setting });
        let mut properties = match self.type_of(spec) {
            TABLE => json!({
                "TableName": own_name, "KeySchema": [{ "AttributeName": fixed }], "TableClass": setting,
                "BillingMode": optional.map(|it| it.to_string()), "Tags": tags,
            }),
            ROLE => json!({
                "RoleName": own_name, "Path": fixed, "AssumeRolePolicyDocument": document, "Tags": tags,
                "MaxSessionDuration": optional.map(|it| it * 7200),
                "Policies": (more >= 6).then(|| json!([{ "PolicyName": (["x", "y"][more % 2]), "PolicyDocument": document }])),
            }),
            POLICY => json!({
                "PolicyName": given, "PolicyDocument": document,
                "Roles": targets().map(|at| refer(&[ROLE], at)).collect::<Value>(),
            }),
            ROLE_POLICY => {
                json!({ "PolicyName": given, "PolicyDocument": document, "RoleName": refer(&[ROLE], parent) })
            }
            ALIAS => json!({ "AliasName": given, "TargetKeyId": setting }),
            SUBSCRIPTION => json!({
                "TopicArn": topic(OUTSIDE[0]), "Protocol": "sqs", "Endpoint": given, "SubscriptionRoleArn": setting,
                "FilterPolicyScope": optional.map(|it| it.to_string()),
            }),
            TOPIC_POLICY => json!({
                "PolicyDocument": document,
                "Topics": targets().map(|at| topic(if at == 11 { FOREIGN } else { OUTSIDE[at % 2] })).collect::<Value>(),
            }),
            GROUP => json!({ "LogGroupName": own_name, "RetentionInDays": optional, "Tags": tags }),
            FILTER => json!({
                "FilterName": own_name, "LogGroupName": refer(&[GROUP], parent), "MetricTransformations": [],
                "FilterPattern": if more == 11 { INVALID } else { &setting },
            }),
            STREAM => json!({ "LogStreamName": own_name, "LogGroupName": refer(&[GROUP], parent) }),
            CHECK => json!({ "HealthCheckConfig": { "Type": fixed, "ResourcePath": setting } }),
            PARAMETER => json!({
                "Name": own_name, "Type": "String", "Value": refer(&[TABLE, CUSTOM, CHECK, IN_STACK, FILTER, POLICY], parent),
                "Description": optional.map(|it| it.to_string()), "Tags": tag.map(|tag| json!({ "team": tag })),
            }),
            IN_STACK => {
                json!({ "Name": refer(&[CUSTOM], parent), "IPSetDescriptors": [{ "Value": setting }] })
            }
            _ => json!({ "ServiceToken": topic("handler"), "Key": fixed, "Setting": setting }),
        };
        if let Some(properties) = properties.as_object_mut() {
            properties.retain(|_, value| !value.is_null());
        }
        properties
    }
}
