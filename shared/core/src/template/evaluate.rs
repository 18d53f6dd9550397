//! Evaluates expressions to [`Node`]s. An unknown part of a value has a reason, and a secret remains a
//! dynamic reference.

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::intrinsic::{self, Call, Evaluate};
use super::syntax::path::Path;
use super::text::TextBuilder;
use super::{Resource, Scope};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::LogicalId;
use crate::secrets::dynamic_reference;
use crate::value::{Node, Text};

/// Evaluates an expression from the resources or outputs of a template.
///
/// A map is a function call if its only key is `Ref` or begins with `Fn::` (requirement T5). Elements of lists and
/// maps that evaluate to `AWS::NoValue` are left out.
///
/// # Errors
/// Returns [`Code::InvalidIntrinsic`], [`Code::UnresolvedReference`], [`Code::UnsupportedIntrinsic`] or an
/// error of [`super::Resources::attribute`], each with its place.
pub fn evaluate(expression: &Value, scope: &Scope<'_>, location: &TemplateLocation) -> Result<Node> {
    eval(expression, scope, &Path::Root(location))
}

/// Evaluates all properties of a resource to a [`Node::Map`].
pub fn properties(logical_id: &LogicalId, resource: &Resource, scope: &Scope<'_>) -> Result<Node> {
    let location = scope.template.properties_location(logical_id);
    match &resource.properties {
        // A resource whose only property is called `Ref` is not a function call.
        Value::Object(map) => eval_map(map, scope, &Path::Root(&location)),
        other => eval(other, scope, &Path::Root(&location)),
    }
}

/// Does the work of [`evaluate()`]. The intrinsic functions call it for their arguments. `at` is the path of the expression, for errors.
pub(super) fn eval(expression: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    match expression {
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(Node::literal(expression)),
        Value::String(text) => Ok(Node::Text(eval_string(text, scope))),
        Value::Array(items) => Ok(Node::List(eval_list(items, scope, at)?)),
        Value::Object(map) => match intrinsic::call(map) {
            None => eval_map(map, scope, at),
            Some(Call { name, argument }) => {
                let at = at.key(name);
                eval_call(name, argument, scope, &at)
                    .map_err(|error| intrinsic::add_location(error, name, &at))
            }
        },
    }
}

/// Splits a string of the template into plain text and dynamic references.
fn eval_string(text: &str, scope: &Scope<'_>) -> Text {
    // Most strings have no dynamic reference, and this spares them the builder.
    if dynamic_reference::service_of_first_head(text).is_none() {
        return Text::plain(text);
    }

    let mut builder = TextBuilder::new(scope.lookups);
    builder.push_template_text(text);
    builder.finish()
}

/// Evaluates a call of the intrinsic function `name`.
fn eval_call(name: &str, argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let Some(function) = intrinsic::find(name) else { return Err(intrinsic::unsupported(name, at)) };
    match &function.evaluate {
        Evaluate::Value(compute_value) => compute_value(argument, scope, at),
        Evaluate::Text(write_text) => {
            let mut builder = TextBuilder::new(scope.lookups);
            write_text(argument, scope, at, &mut builder)?;
            Ok(Node::Text(builder.finish()))
        }
        Evaluate::Condition(_) => Err(intrinsic::only_in_conditions(name, at)),
    }
}

/// Evaluates all function calls in an expression and adds their errors to `errors`. Unlike [`eval`], it does
/// not stop at the first error, so that the check of a template can report many errors at once. Each outermost call
/// adds only its first error.
pub(super) fn collect_evaluation_errors(
    expression: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) {
    match expression {
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_evaluation_errors(item, scope, &at.index(index), errors);
            }
        }
        Value::Object(map) if intrinsic::call(map).is_some() => {
            errors.extend(eval(expression, scope, at).err());
        }
        Value::Object(map) => {
            for (key, item) in map {
                collect_evaluation_errors(item, scope, &at.key(key), errors);
            }
        }
    }
}

fn eval_list(items: &[Value], scope: &Scope<'_>, at: &Path<'_>) -> Result<Vec<Node>> {
    let mut nodes = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        match eval(item, scope, &at.index(index))? {
            Node::NoValue => {}
            node => nodes.push(node),
        }
    }
    Ok(nodes)
}

fn eval_map(map: &Map<String, Value>, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let mut nodes_by_key = IndexMap::with_capacity(map.len());
    for (key, item) in map {
        match eval(item, scope, &at.key(key))? {
            Node::NoValue => {}
            node => {
                nodes_by_key.insert(key.clone(), node);
            }
        }
    }
    Ok(Node::Map(nodes_by_key))
}

/// Appends `prefix` and the value of an expression, which must be a string. If the value is `AWS::NoValue`,
/// this appends nothing and returns false. `prefix` is the delimiter of an `Fn::Join`, or empty.
///
/// Only text that is written in the template can begin or end a dynamic reference (requirement S15). So a literal is
/// appended with `push_template_text`, and an evaluated value, such as an attribute, with `push_value`.
pub(super) fn append_text(
    expression: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    prefix: &str,
    builder: &mut TextBuilder<'_>,
) -> Result<bool> {
    if let Value::String(text) = expression {
        builder.push_template_text(prefix);
        builder.push_template_text(text);
        return Ok(true);
    }

    // A nested `Fn::Join` or `Fn::Sub` writes into the same builder, so that a dynamic reference may begin outside of it and end inside.
    if let Some(Call { name, argument }) = expression.as_object().and_then(intrinsic::call)
        && let Some(Evaluate::Text(function)) = intrinsic::find(name).map(|function| &function.evaluate)
    {
        builder.push_template_text(prefix);
        let at = at.key(name);
        function(argument, scope, &at, builder).map_err(|error| intrinsic::add_location(error, name, &at))?;
        return Ok(true);
    }
    let node = eval(expression, scope, at)?;
    if node == Node::NoValue {
        return Ok(false);
    }
    builder.push_template_text(prefix);
    builder.push_value(&expect_text(&node, at)?);
    Ok(true)
}

/// Converts a value to a string. It must be a string, a number or a boolean.
pub(super) fn expect_text(node: &Node, at: &Path<'_>) -> Result<Text> {
    node.scalar_text().ok_or_else(|| {
        let message = format!("a string is required here, not {}", kind(node));
        Error::new(Code::InvalidIntrinsic, message).location(&at.location())
    })
}

/// Returns the kind of a value with its article, for messages.
pub(super) fn kind(node: &Node) -> &'static str {
    match node {
        Node::Null => "null",
        Node::Bool(_) => "a boolean",
        Node::Number(_) => "a number",
        Node::Text(_) => "a string",
        Node::List(_) => "a list",
        Node::Map(_) => "an object",
        Node::Unknown(_) => "an unknown value",
        Node::NoValue => "`AWS::NoValue`",
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Stack, sample};
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn t5_only_a_map_with_exactly_one_key_is_a_function() {
        let stack = sample();
        let table = [
            (json!({"Ref": "Env"}), json!("dev")),
            (json!({"Ref": "Env", "Name": "x"}), json!({"Ref": "Env", "Name": "x"})),
            (json!({"Condition": {"StringEquals": {}}}), json!({"Condition": {"StringEquals": {}}})),
            (json!({"Condition": "IsDev"}), json!({"Condition": "IsDev"})),
            (json!({"Fn": {"GetAtt": 1}}), json!({"Fn": {"GetAtt": 1}})),
        ];
        for (expression, expected) in table {
            assert_eq!(stack.stored(&expression), Ok(expected));
        }
    }

    #[test]
    fn no_value_is_left_out_of_maps_and_lists() {
        let expression = json!({
            "A": {"Ref": "AWS::NoValue"},
            "B": [1, {"Ref": "AWS::NoValue"}, {"Fn::If": ["IsProd", 2, {"Ref": "AWS::NoValue"}]}, 3],
            "C": {"D": {"Ref": "AWS::NoValue"}},
        });
        let node = sample().evaluate(&expression).unwrap();
        assert_eq!(node.stored().unwrap(), json!({"B": [1, 3], "C": {}}));
        let Node::Map(map) = node else { panic!("a map") };
        assert!(!map.contains_key("A"));
    }

    #[test]
    fn numbers_stay_as_they_are_written() {
        let stack = sample();
        let document: Value = serde_json::from_str(r#"{"a": 1.10, "b": 1e400}"#).unwrap();
        assert_eq!(stack.stored(&document).unwrap().to_string(), r#"{"a":1.10,"b":1e+400}"#);
    }

    #[test]
    fn s15_a_dynamic_reference_is_resolved_only_if_the_template_contains_it() {
        let stack = sample();
        let table = [
            (json!("{{resolve:secretsmanager:a}}"), 1),
            (json!({"Fn::GetAtt": "Topic.Token"}), 0),
            (json!({"Fn::Join": ["", ["x", {"Fn::GetAtt": "Topic.Token"}]]}), 0),
            (
                json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", {"Ref": "Topic"}, ":SecretString:pw::}}"]]}),
                1,
            ),
            (json!({"Fn::Sub": "{{resolve:secretsmanager:${Topic}}}"}), 1),
            (json!({"Fn::Join": ["", [{"Fn::Sub": "{{resolve:ssm-secure:"}, "p", "}}"]]}), 1),
            (json!({"Fn::Join": ["", ["pw=", {"Ref": "Password"}]]}), 1),
        ];
        for (expression, secrets) in table {
            let node = stack.evaluate(&expression).unwrap();
            assert_eq!(node.secrets().len(), secrets, "{expression}");
        }
    }

    #[test]
    fn properties_of_a_resource() {
        let stack = Stack::new(json!({"Resources": {
            "A": {"Properties": {"Ref": {"Ref": "AWS::Region"}}},
            "B": {"Properties": {"Name": {"Fn::GetAtt": ["A", "Gone"]}}},
            "C": {},
        }}));
        let of = |id: &str| properties(&id.parse().unwrap(), &stack.template.resources[id], &stack.scope());
        assert_eq!(of("A").unwrap().stored().unwrap(), json!({"Ref": "eu-west-1"}));
        assert_eq!(of("C").unwrap(), Node::Map(IndexMap::new()));
        let error = of("B").unwrap_err();
        let location = error.template_location().unwrap();
        assert_eq!(location.logical_id.as_deref(), Some("B"));
        assert_eq!(location.path.join("."), "Resources.B.Properties.Name.Fn::GetAtt");
    }

    /// Generates JSON that often contains function calls, both valid and malformed ones.
    fn any_expression() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            (-2..4_i64).prop_map(Value::from),
            "(Topic|Topic\\.Arn|NewBucket|Off|Env|Subnets|AWS::Region|AWS::NoValue|IsDev|Regions|dev|Ami|Nope)"
                .prop_map(Value::from),
            "(\\$\\{|Topic|!|\\.Arn|\\}|\\{\\{resolve:|ssm:|secretsmanager:|\\}\\}|,|ä){0,6}".prop_map(Value::from),
        ];
        let key = "(Ref|Condition|Name|Fn::(GetAtt|Sub|Join|Select|Split|If|FindInMap|Base64|ImportValue|GetStackOutput|Equals|And|Or|Not|Cidr|X)\
             |StackName|OutputName|Region|RoleArn)";
        leaf.prop_recursive(4, 48, 4, move |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                (key, inner.clone())
                    .prop_map(|(key, value)| Value::Object([(key, value)].into_iter().collect())),
                proptest::collection::vec((key, inner), 0..3)
                    .prop_map(|pairs| Value::Object(pairs.into_iter().collect())),
            ]
        })
    }

    proptest! {
        /// Every expression is evaluated or refused with its place, and none causes a panic.
        #[test]
        fn any_expression_is_evaluated_or_refused(expression in any_expression()) {
            let stack = sample();
            if let Err(error) = stack.evaluate(&expression) {
                prop_assert!(error.template_location().is_some());
            }
        }

        /// A template that `check` accepts can be evaluated. Otherwise a deploy would fail after it has
        /// changed resources.
        #[test]
        fn any_checked_template_evaluates(expression in any_expression()) {
            let mut stack = sample();
            stack.template.resources["Topic"].properties = json!({ "P": expression });
            if stack.check().is_ok() {
                let resource = &stack.template.resources["Topic"];
                let node = properties(&"Topic".parse().unwrap(), resource, &stack.scope());
                // `check` cannot know that some attributes of the sample are lists.
                prop_assert!(node.is_ok() || expression.to_string().contains("GetAtt"), "{:?}", node);
            }
            let _ = super::super::dependencies(&stack.template, &stack.conditions);
            stack.template.conditions.insert("X".into(), expression);
            let _ = super::super::conditions(&stack.template, &stack.bound, &stack.pseudo);
        }
    }
}
