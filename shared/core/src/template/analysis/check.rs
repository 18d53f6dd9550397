//! Finds all errors of a template that can be found before anything is deployed.
//!
//! [`check`] goes through the sections. Each resource and output is checked in two passes. First an `Analyzer` checks the form of its
//! expressions and the names in them. If that finds nothing, the expressions are evaluated in a `Scope` (the values that they can refer to)
//! in which all resources and imports are unknown.

use std::borrow::Cow;

use indexmap::IndexMap;

use super::analyzer::{Analyzer, Context, unknown_condition, unknown_name};
use super::graph::{Graph, analyze_properties};
use super::reads::UnknownImports;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{LogicalId, ResourceType};
use crate::schema;
use crate::secrets::reference;
use crate::state::tree::NESTED;
use crate::template::cloudformation_only::{
    APPLICATION, is_policy_part_supported, is_supported_macro, missing_macro,
};
use crate::template::evaluate::collect_evaluation_errors;
use crate::template::intrinsic::DEPLOY_WITH_CLOUDFORMATION;
use crate::template::sections::outputs::evaluate_output;
use crate::template::sections::rules;
use crate::template::syntax::path::Path;
use crate::template::{
    BoundParameters, Lookups, Output, PseudoParameters, Resource, Resources, Scope, Template,
    is_condition_met,
};
use crate::value::{Node, Reason};

/// Checks a whole template: macros, functions and their arguments, names, circular dependencies, outputs and
/// export names.
///
/// Expressions are evaluated as far as that is possible without resources, which finds, for example, a
/// missing key of a mapping. The functions of `Rules` may need facts about the account. The core cannot call AWS, so
/// `rule_lookups` collects each question to which it has no answer yet. The caller then asks AWS and checks again.
///
/// # Errors
/// Returns all errors of the template at once: [`Code::UnsupportedIntrinsic`], [`Code::InvalidIntrinsic`],
/// [`Code::UnresolvedReference`], [`Code::InvalidTemplate`] and [`Code::CircularDependency`]. Each has its
/// stack, logical id and path, and `details.fragment` contains the part of the template that is wrong.
pub fn check(
    template: &Template,
    bound: &BoundParameters,
    conditions: &IndexMap<String, bool>,
    pseudo: &PseudoParameters,
    rule_lookups: &Lookups,
) -> Result<()> {
    let stack_location = TemplateLocation::stack(template.stack.as_str());
    // Nobody answers the look-ups of properties and outputs here. They are made when the plan evaluates them.
    let lookups = Lookups::default();
    let scope = Scope {
        resources: &AttributeCheckingResources { template },
        imports: &UnknownImports,
        ..Scope::before_deploy(template, bound, conditions, pseudo, &lookups)
    };
    let mut errors = check_macros(template, &stack_location);
    errors.extend(check_names(template, &stack_location));
    errors.extend(check_references_in_parameters(bound, &stack_location));
    errors.extend(rules::check(template, bound, pseudo, rule_lookups));
    errors.extend(check_mappings(&scope, &stack_location));
    let mut graph = Graph::default();
    for (logical_id, resource) in &template.resources {
        errors.extend(check_resource(logical_id, resource, &scope, &mut graph));
    }
    errors.extend(check_outputs(&scope, &stack_location));
    errors.extend(graph.cycle_error(template));
    Error::all(errors)
}

/// Refuses the macros in the section `Transform` that cdkd does not support.
fn check_macros(template: &Template, stack_location: &TemplateLocation) -> Vec<Error> {
    let location = stack_location.down("Transform");
    let mut errors = Vec::new();
    for name in &template.transform {
        // cdkd evaluates the functions of `AWS::LanguageExtensions` like all others.
        if name == "AWS::LanguageExtensions" || is_supported_macro(name) {
            continue;
        }
        let message = format!("the macro `{name}` is not supported by this version of cdkd");
        let error = Error::new(Code::UnsupportedIntrinsic, message)
            .hint(DEPLOY_WITH_CLOUDFORMATION)
            .detail("fragment", name.as_str())
            .location(&location);
        errors.push(error);
    }
    errors
}

/// Refuses a resource that has the name of a parameter, because a `Ref` would mean either of them.
fn check_names(template: &Template, stack_location: &TemplateLocation) -> Vec<Error> {
    let location = stack_location.down("Resources");
    let clashing = template.resources.keys().filter(|name| template.parameters.contains_key(name.as_str()));
    clashing
        .map(|name| {
            Error::new(Code::InvalidTemplate, format!("a resource and a parameter are both called `{name}`"))
                .hint("rename one of them")
                .location(&location.down(name.as_str()))
        })
        .collect()
}

/// Checks the form of dynamic references in the values of parameters.
fn check_references_in_parameters(bound: &BoundParameters, stack_location: &TemplateLocation) -> Vec<Error> {
    let location = stack_location.down("Parameters");
    let mut errors = Vec::new();
    for (name, value) in &bound.values {
        let malformed =
            value.secrets().into_iter().filter_map(|secret| reference::check(&secret.token).err());
        if let Err(error) = Error::all(malformed.collect()) {
            errors.push(error.location(&location.down(name.as_str())));
        }
    }
    errors
}

/// Refuses dynamic references in mappings. Nothing else can be wrong there, because the parser lets only
/// constants pass.
fn check_mappings(scope: &Scope<'_>, stack_location: &TemplateLocation) -> Vec<Error> {
    let location = stack_location.down("Mappings");
    let here = Path::Root(&location);

    // Mappings have no context of their own. `ReadArgument` is used only because it forbids dynamic references.
    let mut analyzer = Analyzer::new(scope.template, scope.conditions, Context::ReadArgument);
    for (name, mapping) in &scope.template.mappings {
        let here = here.key(name);
        for (top_level_key, values) in mapping {
            analyzer.visit_map(values, &here.key(top_level_key));
        }
    }
    analyzer.errors
}

/// Checks one resource, and adds its dependencies to `graph` if its condition is true.
fn check_resource<'t>(
    logical_id: &'t LogicalId,
    resource: &'t Resource,
    scope: &Scope<'t>,
    graph: &mut Graph<'t>,
) -> Vec<Error> {
    let template = scope.template;
    let location = TemplateLocation {
        path: vec!["Resources".into(), logical_id.into()],
        ..template.properties_location(logical_id)
    };
    let here = Path::Root(&location);
    let is_deployed = is_condition_met(resource.condition.as_deref(), scope.conditions);

    let mut analyzer = Analyzer::new(template, scope.conditions, Context::Value);
    if let Some(condition) = &resource.condition {
        analyzer.visit_condition_name(condition, &here.key("Condition"));
    }
    analyzer.errors.extend(check_depends_on(resource, template, &here));
    if is_deployed {
        analyzer.errors.extend(check_policies(resource, &here));
        analyzer.errors.extend(check_needed_macro(resource, &here));
    }

    // The form of the properties is checked even if the resource does not exist, but then its references are not collected.
    let properties_path = here.key("Properties");
    analyzer.visit_branch(is_deployed, |analyzer| analyze_properties(analyzer, resource, &properties_path));
    if is_deployed {
        graph.add(template, scope.conditions, logical_id, &analyzer.references);
    }

    // Evaluating a malformed expression would report the same errors again.
    let mut errors = finish_analysis(analyzer, scope);
    if errors.is_empty()
        && is_deployed
        && let Some(properties) = resource.properties.as_object()
    {
        for (key, value) in properties {
            collect_evaluation_errors(value, scope, &properties_path.key(key), &mut errors);
        }
    }
    errors
}

/// Returns the errors that an analyzer has found. If there are none, it evaluates the arguments of the calls that read from other stacks,
/// and returns their errors.
fn finish_analysis(analyzer: Analyzer<'_>, scope: &Scope<'_>) -> Vec<Error> {
    let mut errors = analyzer.errors;
    if errors.is_empty() {
        for call in &analyzer.cross_stack_calls {
            call.check(scope, &mut errors);
        }
    }
    errors
}

/// Refuses the names in `DependsOn` that are no resources of the template.
fn check_depends_on(resource: &Resource, template: &Template, here: &Path<'_>) -> Vec<Error> {
    let mut errors = Vec::new();
    for target in &resource.depends_on {
        if !template.resources.contains_key(target.as_str()) {
            let error = unknown_name(template, target, &here.key("DependsOn"));
            errors.push(error.detail("fragment", target.as_str()));
        }
    }
    errors
}

/// Refuses the parts of `UpdatePolicy` and `CreationPolicy` that cdkd does not support (requirement T20).
fn check_policies(resource: &Resource, here: &Path<'_>) -> Vec<Error> {
    let policies = [("UpdatePolicy", &resource.update_policy), ("CreationPolicy", &resource.creation_policy)];
    let mut errors = Vec::new();
    for (attribute, policy) in policies {
        let Some(parts) = policy.as_object() else { continue };
        for part in parts.keys() {
            if is_policy_part_supported(resource, attribute, part) {
                continue;
            }
            let message = format!(
                "`{part}` in the `{attribute}` of a resource is not supported by this version of cdkd"
            );
            let error = Error::new(Code::UnsupportedIntrinsic, message)
                .hint(DEPLOY_WITH_CLOUDFORMATION)
                .detail("fragment", part.as_str())
                .location(&here.key(attribute).key(part).location());
            errors.push(error);
        }
    }
    errors
}

/// Refuses a resource with a property that needs a macro which the template does not declare.
fn check_needed_macro(resource: &Resource, here: &Path<'_>) -> Option<Error> {
    let (property, name) = missing_macro(resource)?;
    let message = format!("`{property}` needs the transform `{name}`, which the template does not declare");
    let error = Error::new(Code::InvalidTemplate, message)
        .hint(format!("add it to the stack with `Stack.of(this).addTransform('{name}')`"))
        .location(&here.key("Properties").key(property).location());
    Some(error)
}

/// Checks that the condition of each output exists, and checks the outputs whose condition is true.
fn check_outputs(scope: &Scope<'_>, stack_location: &TemplateLocation) -> Vec<Error> {
    let template = scope.template;
    let location = stack_location.down("Outputs");
    let outputs_path = Path::Root(&location);
    let mut errors = Vec::new();
    for (name, output) in &template.outputs {
        let here = outputs_path.key(name);
        if let Some(condition) = &output.condition
            && !template.conditions.contains_key(condition)
        {
            errors.push(unknown_condition(template, condition, &here.key("Condition")));
        }
        if is_condition_met(output.condition.as_deref(), scope.conditions) {
            errors.extend(check_output(name, output, scope, &location));
        }
    }
    errors
}

/// Checks the value and the export name of one output. `section_location` is the place of the section `Outputs`.
fn check_output(
    name: &str,
    output: &Output,
    scope: &Scope<'_>,
    section_location: &TemplateLocation,
) -> Vec<Error> {
    let section_path = Path::Root(section_location);
    let here = section_path.key(name);

    let mut analyzer = Analyzer::new(scope.template, scope.conditions, Context::Value);
    analyzer.visit_expression(&output.value, &here.key("Value"));
    let mut errors = finish_analysis(analyzer, scope);

    // A literal name is used as it is, even if it looks like a dynamic reference (requirement E3).
    if let Some(export_name) = &output.export_name
        && !export_name.is_string()
    {
        let mut analyzer = Analyzer::new(scope.template, scope.conditions, Context::ExportName);
        analyzer.visit_expression(export_name, &here.key("Export").key("Name"));
        errors.append(&mut analyzer.errors);
    }

    if errors.is_empty() {
        errors.extend(evaluate_output(name, output, scope, &section_location.down(name)).err());
    }
    errors
}

/// The resources before a deploy: nothing is known of any of them.
pub(crate) struct UnknownResources;

impl Resources for UnknownResources {
    fn reference(&self, address: &ResourceAddress) -> Node {
        unknown_until_created(address, None)
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        Ok(unknown_until_created(address, Some(name)))
    }
}

/// Returns the id or an attribute of a resource that does not exist yet.
pub(crate) fn unknown_until_created(address: &ResourceAddress, attribute: Option<&str>) -> Node {
    Node::Unknown(Reason::Pending { address: address.to_owned(), attribute: attribute.map(str::to_owned) })
}

/// Gives the same unknown values as `UnknownResources`, but refuses an attribute that the resource's type does not
/// have.
struct AttributeCheckingResources<'t> {
    template: &'t Template,
}

impl Resources for AttributeCheckingResources<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        UnknownResources.reference(address)
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        if let Some(resource) = self.template.resources.get(address.as_str())
            && let Some(schema) = schema_with_attributes(&resource.type_name)
            && !schema.may_have_attribute(name, &resource.properties)
        {
            let message = format!("{} `{address}` has no attribute `{name}`", resource.type_name);
            let error = Error::new(Code::UnresolvedReference, message).detail("logicalId", address);
            return Err(error.suggest(name, schema.attribute_names()));
        }
        UnknownResources.attribute(address, name)
    }
}

/// Returns the schema of a type if it lists all attributes of its resources. A custom resource gets them from its
/// handler, and those of a nested stack are its outputs. A type that cdkd deploys as parts of other types
/// (`is_expanded`), such as `AWS::IAM::Policy`, is not checked either.
fn schema_with_attributes(type_name: &ResourceType) -> Option<Cow<'static, schema::TypeSchema>> {
    // The macro of SAM turns an `AWS::Serverless::Application` into a nested stack.
    let is_nested = [APPLICATION, NESTED].contains(&type_name.as_str());
    let has_other_attributes = is_nested || schema::is_custom(type_name) || schema::is_expanded(type_name);
    if has_other_attributes { None } else { schema::lookup(type_name) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::{Stack, pseudo, template};
    use crate::template::{Lookup, LookupResult};
    use crate::template::{ParameterSources, bind};
    use serde_json::{Value, json};

    /// Checks a stack that has a property with this value, and returns the code, the fragment and the hint of
    /// each error.
    fn errors(expression: &Value) -> Vec<(String, String, String)> {
        let stack = Stack::new(json!({
            "Parameters": {"Env": {"Type": "String", "Default": "dev"}},
            "Mappings": {"Sizes": {"dev": {"Cpu": 1}}},
            "Conditions": {"IsProd": {"Fn::Equals": [{"Ref": "Env"}, "prod"]}},
            "Resources": {
                "Topic": {}, "Off": {"Condition": "IsProd"},
                "R": {"Properties": {"P": expression}},
            },
        }));
        let Err(error) = stack.check() else { return Vec::new() };
        let cause = error.cause();
        let causes = match cause["details"]["errors"].as_array() {
            Some(causes) => causes.clone(),
            None => vec![cause],
        };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        for cause in &causes {
            assert_eq!(cause["details"]["stack"], "Web");
            assert_eq!(cause["details"]["logicalId"], "R");
            assert!(text(&cause["details"]["path"]).starts_with("Resources.R.Properties.P"), "{cause}");
            assert!(!text(&cause["details"]["fragment"]).is_empty(), "{cause}");
        }
        causes.iter().map(|c| (text(&c["code"]), text(&c["details"]["fragment"]), text(&c["hint"]))).collect()
    }

    #[test]
    fn t8_functions_and_macros_that_are_not_evaluated_are_refused_by_name() {
        for name in ["Fn::Transform", "Fn::Contains", "Fn::Whatever"] {
            let found = errors(&json!([{ name: ["x"] }]));
            assert_eq!((found[0].0.as_str(), found[0].1.as_str()), ("UnsupportedIntrinsic", name));
        }
        assert_eq!(errors(&json!({"Fn::Joim": []}))[0].2, "did you mean `Fn::Join`?");
        assert_eq!(Stack::new(json!({ "Transform": "AWS::LanguageExtensions" })).check(), Ok(()));
        for transform in
            [json!("AWS::Include"), json!(["AWS::LanguageExtensions", "AWS::CodeDeployBlueGreen"])]
        {
            let stack = Stack::new(json!({ "Transform": transform }));
            let error = stack.check().unwrap_err();
            assert_eq!(error.code(), Code::UnsupportedIntrinsic);
            assert!(error.message().contains("`AWS::"), "{error}");
        }
    }

    #[test]
    fn what_needs_a_macro_is_refused_without_it() {
        let application = json!({ "Type": "AWS::Serverless::Application", "Properties": {
            "Location": { "ApplicationId": "a", "SemanticVersion": "1.0.0" },
        } });
        let schedule = json!({ "Type": "AWS::SecretsManager::RotationSchedule", "Properties": {
            "SecretId": "s", "HostedRotationLambda": { "RotationType": "MySQLSingleUser" },
        } });
        for (resource, transform, other) in [
            (application, "AWS::Serverless-2016-10-31", "AWS::SecretsManager-2024-09-16"),
            (schedule, "AWS::SecretsManager-2020-07-23", "AWS::Serverless-2016-10-31"),
        ] {
            let of = |transform: &str| {
                Stack::new(json!({ "Transform": transform, "Resources": { "R": resource } })).check()
            };
            assert_eq!(of(transform), Ok(()));
            let error = of(other).unwrap_err();
            assert_eq!(error.code(), Code::InvalidTemplate);
            assert!(error.message().contains(&transform[..15]), "{error}");
        }
    }

    #[test]
    fn unknown_names_are_found_in_every_function() {
        let table = [
            (json!({"Ref": "Topicc"}), "UnresolvedReference", "Topicc", "did you mean `Topic`?"),
            (
                json!({"Ref": "AWS::Regin"}),
                "UnresolvedReference",
                "AWS::Regin",
                "did you mean `AWS::Region`?",
            ),
            (
                json!({"Fn::GetAtt": "Topicc.Arn"}),
                "UnresolvedReference",
                "Topicc.Arn",
                "did you mean `Topic`?",
            ),
            (
                json!({"Fn::Sub": "x${Topicc.Arn}"}),
                "UnresolvedReference",
                "${Topicc.Arn}",
                "did you mean `Topic`?",
            ),
            (json!({"Fn::If": ["IsPrd", 1, 2]}), "UnresolvedReference", "IsPrd", "did you mean `IsProd`?"),
            // Names are also checked in the branch that is not taken.
            (
                json!({"Fn::If": ["IsProd", {"Ref": "Topicc"}, 2]}),
                "UnresolvedReference",
                "Topicc",
                "did you mean `Topic`?",
            ),
        ];
        for (expression, code, fragment, hint) in table {
            let found = errors(&json!({ "Deep": [expression] }));
            assert_eq!(found, [(code.into(), fragment.into(), hint.into())], "{expression}");
        }
    }

    #[test]
    fn a_resource_that_does_not_exist_may_not_be_used() {
        let code = |expression: Value| errors(&expression).first().map(|error| error.0.clone());
        for taken in [
            json!({"Ref": "Off"}),
            json!({"Fn::GetAtt": "Off.Arn"}),
            json!({"Fn::Sub": "${Off}"}),
            json!({"Fn::If": ["IsProd", 1, {"Ref": "Off"}]}),
        ] {
            assert_eq!(code(taken), Some("UnresolvedReference".into()));
        }
        assert_eq!(code(json!({"Fn::If": ["IsProd", {"Ref": "Off"}, 1]})), None);
    }

    /// Checks a template, and returns the code, the path and the message of its error.
    fn refused(document: Value) -> Option<(String, String, String)> {
        let error = Stack::new(document).check().err()?;
        let path = error.template_location().map_or_default(|location| location.path.join("."));
        Some((error.code().name().to_owned(), path, error.message().to_owned()))
    }

    #[test]
    fn t17_an_attribute_that_the_type_does_not_have_is_refused() {
        let table = [
            ("AWS::SSM::Parameter", "Nope", false),
            ("AWS::SSM::Parameter", "Value", true),
            // The table of types lacks this property, because it accepts some fixed words. The template sets it.
            ("AWS::SSM::Parameter", "Type", true),
            ("AWS::SQS::Queue", "Arn", true),
            ("AWS::SQS::Queue", "Url", false),
            ("AWS::RDS::DBInstance", "Endpoint.Address", true),
            ("AWS::Redshift::Cluster", "Id", true),
            ("AWS::EC2::Subnet", "AvailabilityZone", true),
            ("AWS::IAM::Policy", "Id", true),
            ("Custom::Thing", "Anything", true),
            ("AWS::New::Thing", "Anything", true),
        ];
        for (type_name, attribute, exists) in table {
            for expression in [
                json!({"Fn::GetAtt": ["Param", attribute]}),
                json!({"Fn::Sub": format!("${{Param.{attribute}}}")}),
            ] {
                let found = refused(json!({"Resources": {
                    "Param": {"Type": type_name, "Properties": {"Type": "String"}},
                    "R": {"Properties": {"P": expression}},
                }}));
                let found = found.map(|(code, path, _)| (code, path.starts_with("Resources.R.Properties.P")));
                let expected = (!exists).then(|| ("UnresolvedReference".to_owned(), true));
                assert_eq!(found, expected, "{type_name} {attribute}");
            }
        }
        let close = json!({"Resources": {
            "Q": {"Type": "AWS::SQS::Queue"}, "R": {"Properties": {"P": {"Fn::GetAtt": "Q.QueueUr"}}},
        }});
        assert_eq!(Stack::new(close).check().unwrap_err().hint_text(), Some("did you mean `QueueUrl`?"));
    }

    #[test]
    fn t19_a_parameter_and_a_resource_do_not_have_the_same_name() {
        let (code, path, message) = refused(json!({
            "Parameters": {"Queue": {"Type": "String", "Default": "x"}, "Other": {"Type": "String", "Default": "x"}},
            "Resources": {"Queue": {}, "Topic": {}},
        }))
        .unwrap();
        assert_eq!((code.as_str(), path.as_str()), ("InvalidTemplate", "Resources.Queue"));
        assert_eq!(message, "a resource and a parameter are both called `Queue`");
    }

    #[test]
    fn p14_t20_policies_are_carried_out_or_refused_by_name() {
        let scheduled = json!({"AutoScalingScheduledAction": {"IgnoreUnmodifiedGroupSizeProperties": true}});
        let group = "AWS::AutoScaling::AutoScalingGroup";
        let table = [
            (json!({"UpdatePolicy": scheduled}), None),
            (json!({"UpdatePolicy": {}, "CreationPolicy": {}}), None),
            (json!({"Condition": "Never", "CreationPolicy": {"ResourceSignal": {"Count": 1}}}), None),
            (
                json!({"Type": group, "UpdatePolicy": {"AutoScalingRollingUpdate": {"PauseTime": "PT1M"}}}),
                None,
            ),
            (
                // The image of the instances may send the signals.
                json!({"Type": group, "UpdatePolicy": {"AutoScalingRollingUpdate": {"WaitOnResourceSignals": true}}}),
                None,
            ),
            (
                json!({"Type": "AWS::OpenSearchService::Domain", "UpdatePolicy": {"EnableVersionUpgrade": true}}),
                None,
            ),
            (
                json!({"Type": "AWS::ElastiCache::ReplicationGroup", "UpdatePolicy": {"UseOnlineResharding": true}}),
                None,
            ),
            (json!({"Type": "AWS::AppStream::Fleet", "CreationPolicy": {"StartFleet": true}}), None),
            (
                json!({"UpdatePolicy": {"AutoScalingRollingUpdate": {}}}),
                Some("Resources.Group.UpdatePolicy.AutoScalingRollingUpdate"),
            ),
            (
                json!({"UpdatePolicy": {"CodeDeployLambdaAliasUpdate": {}}}),
                Some("Resources.Group.UpdatePolicy.CodeDeployLambdaAliasUpdate"),
            ),
            (
                json!({"CreationPolicy": {"ResourceSignal": {"Count": 1}}}),
                Some("Resources.Group.CreationPolicy.ResourceSignal"),
            ),
        ];
        for (resource, expected) in table {
            let found = refused(json!({
                "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}}, "Resources": {"Group": resource, "Other": {}},
            }));
            let found = found.map(|(code, path, _)| (code, path));
            let expected = expected.map(|path| ("UnsupportedIntrinsic".to_owned(), path.to_owned()));
            assert_eq!(found, expected, "{resource}");
        }
    }

    #[test]
    fn expressions_that_need_no_resources_are_evaluated() {
        for (expression, code) in [
            (json!({"Fn::FindInMap": ["Sizes", {"Ref": "AWS::Region"}, "Cpu"]}), "UnresolvedReference"),
            (json!({"Fn::Select": [1, ["a"]]}), "InvalidIntrinsic"),
            (json!({"Fn::Join": ["", [["a"]]]}), "InvalidIntrinsic"),
        ] {
            assert_eq!(errors(&expression)[0].0, code);
        }
        assert_eq!(errors(&json!({"Fn::Select": [9, {"Fn::Split": [",", {"Ref": "Topic"}]}]})), []);
    }

    #[test]
    fn t3_an_unknown_resource_in_a_sub_is_found() {
        assert_eq!(errors(&json!({"Fn::Sub": "a ${Nope.Arn}"}))[0].1, "${Nope.Arn}");
    }

    #[test]
    fn dynamic_references_are_allowed_only_where_values_are_sent_to_aws() {
        for (expression, found) in [
            (json!("{{resolve:ssm:/x}}"), None),
            (json!({"Fn::Sub": "{{resolve:secretsmanager:${Topic}}}"}), None),
            (json!({"Fn::Join": ["", ["{{resolve:ssm-secure:", {"Ref": "Topic"}, "}}"]]}), None),
            (json!("{{resolve:ssm}}"), None),
            (json!("{{resolve:ssm:/x:latest}}"), Some("InvalidIntrinsic")),
            (json!({"Fn::Sub": "{{resolve:secretsmanager:x:SecretBinary}}"}), Some("InvalidIntrinsic")),
        ] {
            assert_eq!(errors(&expression).first().map(|error| error.0.as_str()), found, "{expression}");
        }
        let template = template(json!({"Mappings": {"M": {"a": {"b": ["{{resolve:ssm:/x}}"]}}}}));
        let error =
            check(&template, &BoundParameters::default(), &IndexMap::new(), &pseudo(), &Lookups::default())
                .unwrap_err();
        assert_eq!(error.code(), Code::UnsupportedIntrinsic);
        assert_eq!(error.template_location().unwrap().path.join("."), "Mappings.M.a.b.0");
        let template = crate::template::testing::template(
            json!({"Conditions": {"C": {"Fn::Equals": ["{{resolve:ssm:/x}}", "a"]}}}),
        );
        let error =
            crate::template::conditions(&template, &BoundParameters::default(), &pseudo()).unwrap_err();
        assert_eq!(error.code(), Code::UnsupportedIntrinsic);
        assert_eq!(error.template_location().unwrap().path.join("."), "Conditions.C.Fn::Equals.0");
        for (default, ok) in
            [("{{resolve:ssm:/x}}", true), ("{{resolve:secretsmanager:x:SecretBinary}}", false)]
        {
            let stack = Stack::new(
                json!({"Parameters": {"P": {"Type": "String", "NoEcho": true, "Default": default}}}),
            );
            assert_eq!(stack.check().is_ok(), ok);
        }
    }

    #[test]
    fn a13_t9_a_parameter_that_only_rules_use_is_not_looked_up() {
        let document = |properties: Value| {
            json!({
                "Parameters": {
                    "BootstrapVersion": {
                        "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk-bootstrap/hnb659fds/version",
                    },
                    "Subnets": {"Type": "AWS::SSM::Parameter::Value<List<String>>", "Default": "/subnets:3"},
                },
                "Rules": {"CheckBootstrapVersion": {"Assertions": [{
                    "Assert": {"Fn::Not": [{"Fn::Contains": [["1", "2"], {"Ref": "BootstrapVersion"}]}]},
                }]}},
                "Resources": {"R": {"Properties": properties}},
            })
        };
        let asked = |properties: Value| {
            let mut stack = Stack::new(document(properties));
            assert_eq!(stack.check(), Ok(()));
            stack.bound.fill_from_ssm(&stack.template, &stack.lookups).unwrap();
            stack.lookups.take_unanswered()
        };
        let version = Lookup::Parameter("/cdk-bootstrap/hnb659fds/version".into());
        assert!(asked(json!({})).is_empty());
        for used in [json!({"Ref": "BootstrapVersion"}), json!({"Fn::Sub": "v${BootstrapVersion}"})] {
            assert_eq!(asked(json!({ "P": used })), [version.clone()].into());
        }

        let mut stack =
            Stack::new(document(json!({"V": {"Ref": "BootstrapVersion"}, "S": {"Ref": "Subnets"}})));
        let text = |text: &str| LookupResult::Text(text.into());
        stack
            .lookups
            .extend([(version.clone(), text("21")), (Lookup::Parameter("/subnets:3".into()), text("a, b"))]);
        stack.bound.fill_from_ssm(&stack.template, &stack.lookups).unwrap();
        let properties = stack.evaluate(&stack.template.resources["R"].properties.clone()).unwrap();
        assert_eq!(properties.stored().unwrap(), json!({"V": "21", "S": ["a", "b"]}));
        // The record keeps the names of the SSM parameters and not their values.
        assert_eq!(
            Value::Object(stack.bound.stored()),
            json!({"BootstrapVersion": "/cdk-bootstrap/hnb659fds/version", "Subnets": "/subnets:3"})
        );
        let again: BoundParameters = serde_json::from_value(json!(stack.bound)).unwrap();
        assert_eq!(again, stack.bound);
        stack.lookups.extend([(version, LookupResult::Secret)]);
        let error = stack.bound.fill_from_ssm(&stack.template, &stack.lookups).unwrap_err();
        assert_eq!(error.code(), Code::InvalidParameter);
    }

    #[test]
    fn e30_an_export_name_may_not_depend_on_a_resource() {
        for name in [json!({"Ref": "Topic"}), json!({"Fn::Sub": "x-${Topic.TopicName}"})] {
            let stack = Stack::new(json!({
                "Resources": {"Topic": {}},
                "Outputs": {"O": {"Value": "v", "Export": {"Name": name}}},
            }));
            let error = stack.check().unwrap_err();
            assert_eq!(error.code(), Code::InvalidTemplate);
            assert!(
                error
                    .template_location()
                    .unwrap()
                    .path
                    .starts_with(&["Outputs", "O", "Export", "Name"].map(String::from))
            );
        }
    }

    #[test]
    fn all_errors_of_a_template_are_reported_at_once() {
        let template = template(json!({
            "Transform": "AWS::Include",
            "Resources": {
                "A": {"Condition": "Nope", "DependsOn": "Nobody"},
                "B": {"DependsOn": "C", "Properties": {"X": {"Fn::GetAZs": []}, "Y": {"Ref": 1}}},
                "C": {"DependsOn": "B"},
            },
            "Outputs": {"O": {"Value": {"Ref": "Z"}}, "P": {"Value": []}, "Q": {"Condition": "Nope", "Value": 1}},
        }));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        let error = check(&template, &bound, &IndexMap::new(), &pseudo(), &Lookups::default()).unwrap_err();
        let codes: Vec<_> = error.details()["errors"]
            .as_array()
            .unwrap()
            .iter()
            .map(|e| e["code"].as_str().unwrap())
            .collect();
        assert_eq!(
            codes,
            [
                "UnsupportedIntrinsic",
                "UnresolvedReference",
                "UnresolvedReference",
                "InvalidIntrinsic",
                "InvalidIntrinsic",
                "UnresolvedReference",
                "InvalidTemplate",
                "UnresolvedReference",
                "CircularDependency",
            ]
        );
    }

    #[test]
    fn errors_do_not_contain_plain_text_of_the_template_that_may_be_secret() {
        let table = [
            json!({"Fn::Sub": "postgres://admin:hunter2@${Nope}/x"}),
            json!({"Fn::Join": ["hunter2"]}),
            json!({"Fn::Join": [["hunter2"], ["hunter2"]]}),
            json!({"Fn::Select": ["hunter2", ["hunter2"]]}),
            json!({"Fn::Split": ["", "hunter2"]}),
            json!({"Fn::Base64": ["hunter2"]}),
        ];
        for expression in table {
            let stack = Stack::new(json!({"Resources": {"R": {"Properties": {"P": expression}}}}));
            let cause = stack.check().unwrap_err().cause().to_string();
            assert!(!cause.contains("hunter2"), "{cause}");
        }
    }
}
