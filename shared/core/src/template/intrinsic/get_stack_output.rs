//! `{"Fn::GetStackOutput": {"StackName": …, "OutputName": …, "Region": …, "RoleArn": …}}` is an output of
//! another stack.
//!
//! Without `Region`, the other stack is in the same region. With `RoleArn`, it is in the account of that
//! role. The arguments may not depend on resources (requirement E30), and `RoleArn` may contain nothing but literal
//! text and pseudo parameters, as CDK writes it (requirement G1).
//!
//! In the functions below, the parameter `argument` is the whole object, and a `name` selects one of its fields.
//!
//! Source: AWS CloudFormation Template Reference Guide, "`Fn::GetStackOutput`" (requirement G11).

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::{Error, Result};
use crate::name::{RecordKey, Region, RoleArn, StackName};
use crate::template::analysis::analyzer::{Analyzer, Context};
use crate::template::analysis::reads::read_argument;
use crate::template::syntax::path::Path;
use crate::template::{OutputRead, Scope};
use crate::value::Node;

pub(in crate::template) static FUNCTION: Function = Function {
    name: "Fn::GetStackOutput",
    takes: "an object with `StackName`, `OutputName` and optionally `Region` and `RoleArn`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

const ARGUMENT_NAMES: [&str; 4] = ["StackName", "OutputName", "Region", "RoleArn"];
const REQUIRED_ARGUMENT_NAMES: [&str; 2] = ["StackName", "OutputName"];

/// Returns the context of an argument, which decides what the argument may refer to.
fn context_of_argument(argument_name: &str) -> Context {
    if argument_name == "RoleArn" { Context::LiteralReadArgument } else { Context::ReadArgument }
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let mut errors = Vec::new();
    let read = output(argument, scope, at, &mut errors);
    Error::all(errors)?;
    // `output` returns `None` only together with an error, so `read` has a value here.
    scope.imports.output(&read.ok_or_else(|| FUNCTION.malformed(argument, at))?)
}

/// Evaluates the arguments, and returns which output they name. If they are wrong, this adds the errors to `errors` and
/// returns `None`. `analysis::reads` also calls it, to list the outputs that a stack needs before the deploy.
pub(in crate::template) fn output(
    argument: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<OutputRead> {
    let earlier_error_count = errors.len();
    check_form(argument, at, errors);
    if errors.len() > earlier_error_count {
        return None;
    }

    // All arguments are evaluated before the first `?` below, so that all their errors are reported together.
    let stack = evaluate_stack_name(argument, scope, at, errors);
    let output = evaluate_argument("OutputName", argument, scope, at, errors);
    let region = evaluate_region(argument, scope, at, errors);
    let role = evaluate_role(argument, scope, at, errors);
    let read = OutputRead { source: RecordKey::new(stack?, region?), output: output?, role };

    if is_own_output(&read, scope) {
        let problem = format!("reads the {read}, but a stack cannot read its own output");
        errors.push(FUNCTION.error(&problem, at).hint("use the output's value directly"));
    }
    if errors.len() > earlier_error_count { None } else { Some(read) }
}

/// Whether the output belongs to the stack that reads it.
fn is_own_output(read: &OutputRead, scope: &Scope<'_>) -> bool {
    // `template.stack` is the name in the state record, such as `Parent~Child` for a nested stack. `AWS::StackName` has
    // another form there, so it is not compared.
    let is_same_name = read.source.stack.as_str() == scope.template.stack;
    let is_same_region = read.source.region.as_str().eq_ignore_ascii_case(&scope.pseudo.region);
    is_same_name && is_same_region && read.other_account(&scope.pseudo.account).is_none()
}

/// Returns the name of the other stack. The result is `None` after an error.
fn evaluate_stack_name(
    argument: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<StackName> {
    let text = evaluate_argument("StackName", argument, scope, at, errors)?;
    parse("StackName", &text, &at.key("StackName"), errors)
}

/// Returns the role. `None` means that the call has no `RoleArn` or an invalid one, and only `errors` tells which. A
/// role in another partition is returned, but adds an error too.
fn evaluate_role(
    argument: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<RoleArn> {
    let text = evaluate_argument("RoleArn", argument, scope, at, errors)?;
    let at = at.key("RoleArn");
    let role: RoleArn = parse("RoleArn", &text, &at, errors)?;
    if role.partition() != scope.pseudo.partition {
        errors.push(other_partition(role.partition(), &scope.pseudo.partition, &at));
    }
    Some(role)
}

/// Evaluates one argument. The result is `None` if the argument is missing or `AWS::NoValue`, and after an
/// error.
fn evaluate_argument(
    name: &str,
    argument: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<String> {
    let expression = argument.get(name)?;
    let description = format!("its `{name}`");
    let context = context_of_argument(name);
    match read_argument(&FUNCTION, &description, expression, context, scope, &at.key(name)) {
        Ok(None) if REQUIRED_ARGUMENT_NAMES.contains(&name) => {
            errors.push(missing_argument(name, at));
            None
        }
        Ok(text) => text,
        Err(error) => {
            errors.push(error);
            None
        }
    }
}

/// Parses the value of the argument `name`. If it is invalid, this adds an error to `errors` and returns `None`.
fn parse<T: std::str::FromStr<Err = Error>>(
    name: &str,
    text: &str,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<T> {
    match text.parse::<T>() {
        Ok(parsed) => Some(parsed),
        Err(error) => {
            errors.push(FUNCTION.error(&format!("has an invalid `{name}`: {}", error.message()), at));
            None
        }
    }
}

/// Returns the region of the other stack, which has to be in the same partition. The result is `None` after an error.
fn evaluate_region(
    argument: &Value,
    scope: &Scope<'_>,
    at: &Path<'_>,
    errors: &mut Vec<Error>,
) -> Option<Region> {
    let earlier_error_count = errors.len();
    // `None` may mean an error, or that the call has no `Region`. Only in the second case does the own region apply.
    let given_region = evaluate_argument("Region", argument, scope, at, errors);
    if errors.len() > earlier_error_count {
        return None;
    }
    let at = at.key("Region");
    let region: Region =
        parse("Region", given_region.as_deref().unwrap_or(&scope.pseudo.region), &at, errors)?;
    let their_partition = region.partition().name;
    let our_partition = scope.pseudo.partition.as_str();
    if their_partition == our_partition {
        return Some(region);
    }
    errors.push(other_partition(their_partition, our_partition, &at));
    None
}

fn other_partition(theirs: &str, ours: &str, at: &Path<'_>) -> Error {
    FUNCTION.error(
        &format!(
            "cannot read from partition `{theirs}` in partition `{ours}`; pass the value as a parameter \
             instead"
        ),
        at,
    )
}

fn missing_argument(name: &str, at: &Path<'_>) -> Error {
    FUNCTION.error(&format!("has no `{name}`"), at)
}

/// Reports missing and unknown arguments.
fn check_form(argument: &Value, at: &Path<'_>, errors: &mut Vec<Error>) {
    let Value::Object(map) = argument else { return errors.push(FUNCTION.malformed(argument, at)) };
    for name in REQUIRED_ARGUMENT_NAMES {
        if !map.contains_key(name) {
            errors.push(missing_argument(name, at));
        }
    }
    for key in map.keys().filter(|key| !ARGUMENT_NAMES.contains(&key.as_str())) {
        let error = FUNCTION.error(&format!("does not take an argument `{key}`"), at);
        errors.push(error.suggest(key, ARGUMENT_NAMES));
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    let is_allowed_here = analyzer.visit_cross_stack_call(&FUNCTION, argument, at);
    if !is_allowed_here {
        return;
    }
    check_form(argument, at, &mut analyzer.errors);
    for name in ARGUMENT_NAMES {
        if let Some(expression) = argument.get(name) {
            analyzer.visit_in_context(context_of_argument(name), |analyzer| {
                analyzer.visit_expression(expression, &at.key(name));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{Stack, sample};
    use super::*;
    use crate::error::Code;
    use serde_json::json;

    /// A read of the output `Vpc` of stack `Net`, with additional or other arguments.
    fn read(more: &Value) -> Value {
        let mut arguments = json!({"StackName": "Net", "OutputName": "Vpc"});
        for (name, value) in more.as_object().unwrap() {
            arguments[name] = value.clone();
        }
        json!({ "Fn::GetStackOutput": arguments })
    }

    #[test]
    fn g2_every_argument_may_be_computed() {
        let stack = sample();
        let none = json!({"Ref": "AWS::NoValue"});
        let table = [
            (json!({}), Ok("Net/eu-west-1/Vpc")),
            (json!({"StackName": {"Fn::Sub": "Net-${Env}"}}), Ok("Net-dev/eu-west-1/Vpc")),
            (json!({"StackName": "Parent~Child"}), Ok("Parent~Child/eu-west-1/Vpc")),
            (json!({"OutputName": {"Fn::Join": ["", ["Vpc", {"Ref": "Count"}]]}}), Ok("Net/eu-west-1/Vpc2")),
            (json!({"OutputName": {"Fn::If": ["IsProd", "P", "D"]}}), Ok("Net/eu-west-1/D")),
            (json!({"Region": "US-EAST-1"}), Ok("Net/us-east-1/Vpc")),
            (json!({"Region": {"Ref": "AWS::Region"}}), Ok("Net/eu-west-1/Vpc")),
            (json!({ "Region": none }), Ok("Net/eu-west-1/Vpc")),
            (json!({ "RoleArn": none }), Ok("Net/eu-west-1/Vpc")),
            (json!({"StackName": "Web", "Region": "us-east-1"}), Ok("Web/us-east-1/Vpc")),
            (json!({"OutputName": "NewVpc"}), Err("output `NewVpc` of Net (eu-west-1)")),
            (json!({"OutputName": "Gone"}), Err("UnresolvedReference")),
            (json!({"Region": "cn-north-1"}), Err("InvalidIntrinsic")),
            (json!({"Region": "nowhere"}), Err("InvalidIntrinsic")),
            (json!({"Region": ""}), Err("InvalidIntrinsic")),
            (json!({"StackName": "1"}), Err("InvalidIntrinsic")),
            (json!({ "StackName": none }), Err("InvalidIntrinsic")),
            (json!({"StackName": {"Ref": "Topic"}}), Err("InvalidIntrinsic")),
            (json!({"Region": {"Fn::GetAtt": "Topic.Arn"}}), Err("InvalidIntrinsic")),
            (json!({"OutputName": {"Ref": "Password"}}), Err("InvalidIntrinsic")),
            (json!({"OutputName": {"Fn::ImportValue": "X"}}), Err("InvalidIntrinsic")),
            (json!({"OutputName": ["x"]}), Err("InvalidIntrinsic")),
            (json!({"OutputName": null}), Err("InvalidIntrinsic")),
            (json!({"RegionName": "us-east-1"}), Err("InvalidIntrinsic")),
        ];
        for (more, expected) in table {
            let expected = expected.map(|text| json!(text)).map_err(str::to_owned);
            assert_eq!(stack.stored(&read(&more)), expected, "{more}");
        }
        for argument in
            [json!("Net"), json!(["Net", "Vpc"]), json!({}), json!({"StackName": "Net"}), json!(null)]
        {
            let result = stack.stored(&json!({ "Fn::GetStackOutput": argument }));
            assert_eq!(result, Err("InvalidIntrinsic".to_owned()));
        }
    }

    #[test]
    fn g2_reads_can_be_arguments_of_other_functions() {
        let stack = sample();
        let vpc = read(&json!({}));
        let table = [
            (json!({"Fn::Join": [".", ["a", vpc]]}), json!("a.Net/eu-west-1/Vpc")),
            (json!({"Fn::Sub": ["${V}!", {"V": vpc}]}), json!("Net/eu-west-1/Vpc!")),
            (json!({"Fn::Split": ["/", vpc]}), json!(["Net", "eu-west-1", "Vpc"])),
            (json!({"Fn::Select": [0, {"Fn::Split": ["/", vpc]}]}), json!("Net")),
        ];
        for (expression, expected) in table {
            assert_eq!(stack.stored(&expression), Ok(expected), "{expression}");
        }
    }

    #[test]
    fn g2_a_stack_cannot_read_its_own_output() {
        for more in [
            json!({"StackName": "Web"}),
            json!({"StackName": {"Ref": "AWS::StackName"}, "Region": "EU-WEST-1"}),
        ] {
            let error = sample().evaluate(&read(&more)).unwrap_err();
            assert_eq!(error.code(), Code::InvalidIntrinsic);
            let message = "`Fn::GetStackOutput` reads the output `Vpc` of Web (eu-west-1), but a stack \
             cannot read its own output";
            assert_eq!(error.message(), message);
        }
    }

    #[test]
    fn g1_a_role_may_depend_on_pseudo_parameters_only() {
        let arn =
            |middle: Value| json!({"Fn::Join": ["", ["arn:", middle, ":iam::111122223333:role/reader"]]});
        for (role, account) in [
            (json!("arn:aws:iam::111122223333:role/reader"), "111122223333"),
            (arn(json!({"Ref": "AWS::Partition"})), "111122223333"),
            (json!({"Fn::Sub": "arn:${AWS::Partition}:iam::${AWS::AccountId}:role/reader"}), "123456789012"),
        ] {
            let expression = read(&json!({ "RoleArn": role }));
            let through = format!("Net/eu-west-1/Vpc@arn:aws:iam::{account}:role/reader");
            assert_eq!(sample().stored(&expression), Ok(json!(through)));
        }
        let table = [
            (arn(json!({"Ref": "Env"})), "parameter `Env`"),
            (json!({"Fn::Sub": "${Env}"}), "parameter `Env`"),
            (arn(json!({"Ref": "Topic"})), "resource: `Topic`"),
            (json!({"Fn::GetAtt": "Topic.Arn"}), "resource: `Topic`"),
            (json!({"Fn::If": ["IsDev", "a", "b"]}), "literal"),
            // Never across partitions (requirement G11).
            (json!("arn:aws-cn:iam::111122223333:role/reader"), "partition `aws-cn`"),
        ];
        for (role, message) in table {
            let mut stack = sample();
            let expression = read(&json!({ "RoleArn": role }));
            let error = stack.evaluate(&expression).unwrap_err();
            assert_eq!(error.code(), Code::InvalidIntrinsic, "{error}");
            assert!(error.message().contains(message), "{error}");
            stack.template.resources["Queue"].properties = json!({ "P": expression });
            assert_eq!(stack.check().unwrap_err().code(), Code::InvalidIntrinsic);
        }
    }

    #[test]
    fn g2_a_stack_with_the_same_name_in_another_account_is_another_stack() {
        let of = |account: &str| {
            let role = format!("arn:aws:iam::{account}:role/reader");
            sample().stored(&read(&json!({"StackName": "Web", "RoleArn": role})))
        };
        assert_eq!(of("111122223333"), Ok(json!("Web/eu-west-1/Vpc@arn:aws:iam::111122223333:role/reader")));
        assert_eq!(of("123456789012"), Err("InvalidIntrinsic".to_owned()));
    }

    #[test]
    fn g9_a_malformed_role_arn_is_refused() {
        for role in
            ["arn:aws:iam::111122223333:user/me", "arn:aws:iam::11112222333:role/x", "arn:aws:s3:::b", "x"]
        {
            let error = sample().evaluate(&read(&json!({ "RoleArn": role }))).unwrap_err();
            assert_eq!(error.code(), Code::InvalidIntrinsic);
            assert!(error.message().contains("`RoleArn`") && error.message().contains(role), "{error}");
        }
    }

    #[test]
    fn all_errors_in_the_arguments_are_reported_at_once() {
        let messages = |arguments: Value| -> Vec<String> {
            let stack = Stack::new(json!({"Resources": {
                "R": {"Properties": {"P": {"Fn::GetStackOutput": arguments}}},
            }}));
            let error = stack.check().unwrap_err();
            let message =
                |error: &Value| error["message"].as_str().unwrap().split(" (").next().unwrap().to_owned();
            error.details()["errors"].as_array().unwrap().iter().map(message).collect()
        };
        assert_eq!(
            messages(json!({"StackNam": "Net", "Region": {"Ref": "Nope"}})),
            [
                "`Fn::GetStackOutput` has no `StackName`",
                "`Fn::GetStackOutput` has no `OutputName`",
                "`Fn::GetStackOutput` does not take an argument `StackNam`",
                "`Nope` is neither a resource nor a parameter of the template",
            ]
        );
        assert_eq!(
            messages(json!({"StackName": "-", "OutputName": "", "Region": "x", "RoleArn": "y"})),
            [
                "`Fn::GetStackOutput` has an invalid `StackName`: `-` is not a valid stack name",
                "`Fn::GetStackOutput` has an empty string as its `OutputName`",
                "`Fn::GetStackOutput` has an invalid `Region`: `x` is not a valid region",
                "`Fn::GetStackOutput` has an invalid `RoleArn`: `y` is not a valid ARN of a role",
            ]
        );
    }
}
