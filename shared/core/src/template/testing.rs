//! Stacks in which tests evaluate expressions.

use super::*;
use crate::error::{Code, Error};
use crate::name::{ExportName, RecordKey};
use crate::secrets::dynamic_reference;
use crate::value::Reason;

pub fn pseudo() -> PseudoParameters {
    PseudoParameters {
        account: "123456789012".into(),
        region: "eu-west-1".into(),
        partition: "aws".into(),
        url_suffix: "amazonaws.com".into(),
        stack_name: "Web".into(),
        stack_id: "arn:aws:cloudformation:eu-west-1:123456789012:stack/Web/0".into(),
        notification_arns: vec!["arn:1".into(), "arn:2".into()],
    }
}

/// Resources whose names begin with `New` do not exist yet. The attribute `Gone` is refused. Everything
/// else is on record.
pub struct Recorded;

impl Resources for Recorded {
    fn reference(&self, address: &ResourceAddress) -> Node {
        if address.starts_with("New") {
            Node::Unknown(Reason::Pending { address: address.clone(), attribute: None })
        } else {
            Node::text(format!("id-of-{address}"))
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        match name {
            "Gone" => Err(Error::new(Code::UnresolvedReference, format!("`{address}` has no `{name}`"))),
            "List" => Ok(Node::List(vec![Node::text("one"), Node::text("two")])),
            "Token" => Ok(Node::text("{{resolve:ssm:/y}}")),
            _ if address.starts_with("New") => {
                Ok(Node::Unknown(Reason::Pending { address: address.clone(), attribute: Some(name.into()) }))
            }
            _ => Ok(Node::text(format!("{address}.{name}"))),
        }
    }
}

/// Exports and outputs whose names begin with `New` are not published yet. `Gone` does not exist. All
/// others do.
pub struct Published;

impl Published {
    fn value(name: &str, value: impl Into<String>, reason: String) -> Result<Node> {
        match name {
            "Gone" => Err(Error::new(Code::UnresolvedReference, "there is no `Gone`")),
            "Three" => Ok(Node::text("a||b||c")),
            "One" => Ok(Node::text("a")),
            "None" => Ok(Node::text("")),
            "Token" => Ok(Node::text("{{resolve:ssm-secure:/p}}")),
            "Secret" => Ok(Node::Text(dynamic_reference::pieces("{{resolve:ssm-secure:/p}}"))),
            _ if name.starts_with("New") => Ok(Node::Unknown(Reason::Other(reason))),
            _ => Ok(Node::text(value)),
        }
    }
}

impl Imports for Published {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Self::value(export, format!("export-{export}"), format!("import of `{export}`"))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        let RecordKey { stack, region } = &read.source;
        let through = read.role.as_ref().map_or_default(|role| format!("@{role}"));
        Self::value(&read.output, format!("{stack}/{region}/{}{through}", read.output), read.to_string())
    }
}

/// Parses a template and adds a `Type` to resources that lack it.
pub fn template(mut document: Value) -> Template {
    if let Some(resources) = document.get_mut("Resources").and_then(Value::as_object_mut) {
        for resource in resources.values_mut().filter_map(Value::as_object_mut) {
            resource.entry("Type").or_insert_with(|| "Test::Some::Thing".into());
        }
    }
    Template::parse(document.to_string().as_bytes(), "Web").unwrap()
}

/// A template with the values of its parameters and conditions.
pub struct Stack {
    pub template: Template,
    pub bound: BoundParameters,
    pub conditions: IndexMap<String, bool>,
    pub pseudo: PseudoParameters,
    pub lookups: Lookups,
}

impl Stack {
    pub fn new(document: Value) -> Self {
        let template = template(document);
        let pseudo = pseudo();
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        let template = template.expand(&bound, &pseudo).unwrap().into_owned();
        let conditions = conditions(&template, &bound, &pseudo).unwrap();
        Self { template, bound, conditions, pseudo, lookups: Lookups::default() }
    }

    pub fn scope(&self) -> Scope<'_> {
        Scope {
            template: &self.template,
            pseudo: &self.pseudo,
            parameters: &self.bound,
            conditions: &self.conditions,
            resources: &Recorded,
            imports: &Published,
            lookups: &self.lookups,
        }
    }

    pub fn evaluate(&self, expression: &Value) -> Result<Node> {
        evaluate(expression, &self.scope(), &TemplateLocation::stack("Web"))
    }

    pub fn check(&self) -> Result<()> {
        check(&self.template, &self.bound, &self.conditions, &self.pseudo, &self.lookups)
    }

    /// Returns the stored form of a value, or the code of the error, or the reason why the value is
    /// unknown.
    pub fn stored(&self, expression: &Value) -> Result<Value, String> {
        match self.evaluate(expression) {
            Ok(node) => node.stored().map_err(|reason| reason.to_string()),
            Err(error) => Err(error.code().name().to_owned()),
        }
    }
}

/// Returns the stack in which the tests of the intrinsic functions evaluate their cases.
pub fn sample() -> Stack {
    Stack::new(serde_json::json!({
        "Parameters": {
            "Env": {"Type": "String", "Default": "dev"},
            "Count": {"Type": "Number", "Default": 2},
            "Subnets": {"Type": "CommaDelimitedList", "Default": "a, b,c"},
            "Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:db}}"},
        },
        "Mappings": {"Regions": {
            "eu-west-1": {"Ami": "ami-1", "Zones": ["a", "b"], "Size": 3},
            "dev": {"Ami": "ami-2"},
        }},
        "Conditions": {
            "IsDev": {"Fn::Equals": [{"Ref": "Env"}, "dev"]},
            "IsProd": {"Fn::Not": [{"Condition": "IsDev"}]},
        },
        "Resources": {
            "Topic": {}, "Queue": {}, "NewBucket": {}, "Off": {"Condition": "IsProd"},
        },
    }))
}
