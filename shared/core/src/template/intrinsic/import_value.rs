//! `{"Fn::ImportValue": name}` is the value that another stack of the region exports under this name.
//!
//! The name may depend on parameters, pseudo parameters, mappings and conditions, but not on resources (requirement
//! E30).
//!
//! Source: AWS CloudFormation User Guide, "`Fn::ImportValue`".

use serde_json::Value;

use super::{Evaluate, Function, call};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::{Analyzer, Context};
use crate::template::analysis::reads::read_argument;
use crate::template::syntax::path::Path;
use crate::value::Node;

pub(in crate::template) static FUNCTION: Function = Function {
    name: "Fn::ImportValue",
    takes: "the name of an export",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    scope.imports.import(&export_name(argument, scope, at)?.into())
}

/// Evaluates the name of the export.
pub(in crate::template) fn export_name(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<String> {
    check_form(argument, at)?;
    read_argument(&FUNCTION, "the name of an export", argument, Context::ReadArgument, scope, at)?
        .ok_or_else(|| FUNCTION.error("needs the name of an export, not `AWS::NoValue`", at))
}

/// Checks that the argument is a string or a function call.
fn check_form(argument: &Value, at: &Path<'_>) -> Result<()> {
    if argument.is_string() || argument.as_object().and_then(call).is_some() {
        Ok(())
    } else {
        Err(FUNCTION.malformed(argument, at))
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    let is_allowed_here = analyzer.visit_cross_stack_call(&FUNCTION, argument, at);
    if !is_allowed_here {
        return;
    }
    match check_form(argument, at) {
        Ok(()) => analyzer.visit_in_context(Context::ReadArgument, |analyzer| {
            analyzer.visit_expression(argument, at);
        }),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{Stack, sample};
    use crate::value::Node;
    use serde_json::{Value, json};

    #[test]
    fn names_of_exports_are_evaluated() {
        let stack = sample();
        let table = [
            (json!("Vpc"), Ok(json!("export-Vpc"))),
            (json!("NewVpc"), Err("import of `NewVpc`")),
            (json!({"Ref": "Env"}), Ok(json!("export-dev"))),
            (json!({"Fn::Sub": "${AWS::StackName}:${Env}"}), Ok(json!("export-Web:dev"))),
            (json!({"Fn::Join": ["-", ["a", {"Ref": "Count"}]]}), Ok(json!("export-a-2"))),
            (json!({"Fn::FindInMap": ["Regions", {"Ref": "AWS::Region"}, "Size"]}), Ok(json!("export-3"))),
            (json!({"Fn::If": ["IsDev", "a", "b"]}), Ok(json!("export-a"))),
            (json!({"Fn::Select": [1, {"Ref": "Subnets"}]}), Ok(json!("export-b"))),
            (json!("Gone"), Err("UnresolvedReference")),
            (json!({"Ref": "Topic"}), Err("InvalidIntrinsic")),
            (json!({"Fn::GetAtt": "Topic.Arn"}), Err("InvalidIntrinsic")),
            (json!({"Fn::If": ["IsDev", "a", {"Ref": "Topic"}]}), Err("InvalidIntrinsic")),
            (json!({"Fn::ImportValue": "x"}), Err("InvalidIntrinsic")),
            (json!({"Ref": "Password"}), Err("InvalidIntrinsic")),
            (json!({"Ref": "Subnets"}), Err("InvalidIntrinsic")),
            (json!({"Ref": "AWS::NoValue"}), Err("InvalidIntrinsic")),
            (json!({"Ref": "Nope"}), Err("UnresolvedReference")),
            (json!("{{resolve:secretsmanager:x}}"), Err("UnsupportedIntrinsic")),
            (json!(""), Err("InvalidIntrinsic")),
            (json!(["x"]), Err("InvalidIntrinsic")),
            (json!({"Name": "x"}), Err("InvalidIntrinsic")),
            (json!(1), Err("InvalidIntrinsic")),
            (json!(null), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::ImportValue": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }

    #[test]
    fn imports_can_be_arguments_of_other_functions() {
        let stack = sample();
        let vpc = json!({"Fn::ImportValue": "Vpc"});
        let table = [
            (json!({"Fn::Join": ["/", ["a", vpc]]}), json!("a/export-Vpc")),
            (json!({"Fn::Sub": ["${V}!", {"V": vpc}]}), json!("export-Vpc!")),
            (json!({"Fn::Select": [1, {"Fn::Split": ["-", vpc]}]}), json!("Vpc")),
            (json!({"Fn::Select": [0, [vpc]]}), json!("export-Vpc")),
            (json!({"Fn::If": ["IsDev", vpc, {"Fn::ImportValue": "Gone"}]}), json!("export-Vpc")),
            (json!({"Fn::Base64": vpc}), json!("ZXhwb3J0LVZwYw==")),
            (json!({"Fn::GetAtt": ["Topic", vpc]}), json!("Topic.export-Vpc")),
            (json!({"Deep": [{"Ref": "AWS::NoValue"}, vpc]}), json!({"Deep": ["export-Vpc"]})),
        ];
        for (expression, expected) in table {
            assert_eq!(stack.stored(&expression), Ok(expected), "{expression}");
        }
    }

    #[test]
    fn e17_a_list_is_exported_as_one_string() {
        let stack = sample();
        let split = |import: &str| json!({"Fn::Split": ["||", {"Fn::ImportValue": import}]});
        // The consumer gets the same list that the producer has joined for the export.
        for (items, import) in [(json!(["a", "b", "c"]), "Three"), (json!(["a"]), "One")] {
            let exported = json!({"Fn::Join": ["||", items]});
            assert_eq!(stack.stored(&exported), stack.stored(&json!({ "Fn::ImportValue": import })));
            assert_eq!(stack.stored(&split(import)), Ok(items));
        }
        // An empty list becomes an empty string, and this becomes a list with one empty string, as in
        // CloudFormation. Such a value can only come from `Fn::GetStackOutput`, because an empty value cannot
        // be exported (requirement E31).
        assert_eq!(stack.stored(&json!({"Fn::Join": ["||", []]})), Ok(json!("")));
        assert_eq!(stack.stored(&split("None")), Ok(json!([""])));
        let again = |import: &str| json!({"Fn::Join": ["||", split(import)]});
        for (import, text) in [("Three", "a||b||c"), ("One", "a"), ("None", "")] {
            assert_eq!(stack.stored(&again(import)), Ok(json!(text)));
        }
        assert_eq!(stack.stored(&split("New")), Err("import of `New`".into()));
    }

    #[test]
    fn s15_the_caller_decides_whether_an_imported_value_is_a_secret() {
        let stack = sample();
        for (import, secrets) in [("Secret", 1), ("Token", 0)] {
            let node = stack.evaluate(&json!({ "Fn::ImportValue": import })).unwrap();
            assert_eq!(node.secrets().len(), secrets);
            assert_eq!(node.stored(), Ok(json!("{{resolve:ssm-secure:/p}}")));
            let joined =
                stack.evaluate(&json!({"Fn::Join": ["", ["x", {"Fn::ImportValue": import}]]})).unwrap();
            assert_eq!(joined.secrets().len(), secrets);
            assert!(matches!(joined, Node::Text(_)));
        }
    }

    #[test]
    fn check_treats_the_value_as_an_unknown_string() {
        let check = |expression: &Value| {
            Stack::new(json!({"Resources": {"R": {"Properties": {"P": expression}}}})).check()
        };
        let import = json!({"Fn::ImportValue": "Gone"});
        assert_eq!(check(&import), Ok(()));
        assert_eq!(check(&json!({"Fn::Join": ["", ["a", import]]})), Ok(()));
        assert_eq!(check(&json!({"Fn::Select": [3, {"Fn::Split": ["||", import]}]})), Ok(()));
        for wrong in [json!({"Fn::Join": ["", import]}), json!({"Fn::Select": [0, import]})] {
            assert!(check(&wrong).unwrap_err().message().contains("a list, not a string"));
        }
    }

    #[test]
    fn a_secret_in_a_name_is_not_shown() {
        let error = sample().evaluate(&json!({"Fn::ImportValue": {"Fn::Sub": "x-${Password}"}})).unwrap_err();
        assert_eq!(error.message(), "`Fn::ImportValue` cannot take a secret as the name of an export");
        assert!(!error.cause().to_string().contains("resolve:"));
    }
}
