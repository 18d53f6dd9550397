//! Validates the selected stacks before a run changes anything: their asset manifests, templates, parameters and
//! resource types. The checks of a template use no state record. So they ignore an error that the record may
//! remove, and leave it to the plan. For example, a parameter without a value may keep its value from the last deploy.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::tasks::concurrently;
use cdkd_core::address::flatten;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::assets::collect::collect;
use cdkd_core::assets::images::collect_images;
use cdkd_core::assets::table::{AssetRedirections, DeployTarget, Keys};
use cdkd_core::name::{Region, ResourceType};
use cdkd_core::run::documents::assets::Assets;
use cdkd_core::template::{
    self, Lookups, ParameterOrigin, ParameterSources, RootStack, StackTree, Template, ValueSources,
};
use cdkd_core::{Code, Error, Result, TemplateLocation, provider, stack_plan};
use serde_json::{Map, Value};

use crate::IN_FLIGHT;

/// Removes the stacks without resources from the selection (requirement T16). Such a stack gets only a notice if it has
/// no record. The stacks that have a record have been emptied. They are returned, and count as removed from the app.
pub(crate) async fn leave_out_empty(
    invocation: &Invocation,
    selection: &mut Selection,
) -> Result<Vec<SelectedStack>> {
    let mut emptied_stacks = Vec::new();
    for stack in &selection.stacks {
        // `notice_if_without_resources` returns a notice exactly if the stack has no resources.
        let Some(notice) = stack.notice_if_without_resources() else { continue };
        if invocation.state.records().read(&stack.key()).await?.is_some() {
            selection.stacks_of_app.remove(&stack.key());
            emptied_stacks.push(stack.clone());
        } else {
            selection.notices.push(notice);
        }
    }
    selection.leave_out(has_no_resources)?;
    Ok(emptied_stacks)
}

fn has_no_resources(stack: &SelectedStack) -> bool {
    stack.notice_if_without_resources().is_some()
}

/// Applies the settings of the input to all stacks, and checks them before anything is written. Returns the paths of the
/// assets that they publish.
pub(crate) async fn configure_and_check(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
) -> Result<BTreeSet<String>> {
    for stack in &mut selection.stacks {
        stack.apply_tags_and_topics(input);
        // CDK generates a role through which stacks in other accounts read this stack's outputs. `admit_readers` lets
        // cdkd in those accounts assume the role. A redeploy, a rollback or an adoption uses templates that are already
        // deployed, and must not change the role.
        if matches!(input.source, AssemblySource::Upload(_)) {
            stack.admit_readers();
        }
    }

    let changes_registry = selection.stacks.iter().any(SelectedStack::changes_registry);
    let checks = selection.stacks.iter().map(|stack| check_stack(invocation, stack, input, changes_registry));
    // The stacks are checked one after another, and the errors of all of them are combined.
    let assets = Error::collect(concurrently(1, checks).await)?;
    Ok(assets.iter().flat_map(Assets::paths).map(str::to_owned).collect())
}

/// Checks one stack, and returns its assets. `changes_registry` says whether any stack of the run adds types to the
/// CloudFormation registry.
async fn check_stack(
    invocation: &Invocation,
    stack: &SelectedStack,
    input: &DeployInput,
    changes_registry: bool,
) -> Result<Assets> {
    stack.check_synthesizer()?;
    let target = DeployTarget { account: &stack.account, region: &stack.region };

    // Collecting the assets validates their manifests. `rewrite-template` redirects the assets to cdkd's own storage
    // only later. Without a storage, the table is empty, and the destinations stay as the manifests declare them.
    let no_storage = None;
    let declared_destinations =
        AssetRedirections::new(&stack.asset_manifests, &Keys::default(), target, no_storage);
    let destination_of = |bucket: &str, key: &str, region: Option<&str>| {
        declared_destinations.bucket_and_key(bucket, key, region)
    };
    let files =
        collect(stack.name.as_str(), &stack.asset_manifests, &stack.template_paths(), destination_of)?;
    let images = collect_images(&stack.key(), &stack.asset_manifests, &declared_destinations)?;
    let parameter_sources = stack.sources(&input.parameters);

    if input.options.publish_only {
        check_before_publishing(stack, &parameter_sources)?;
    } else {
        check_before_deploying(invocation, stack, &parameter_sources, changes_registry).await?;
    }
    Ok(Assets { files, images })
}

/// Checks the parameters of a stack in a run that only publishes assets. Publishing needs no parameters, so a missing
/// value is no error. But a plain text for a `NoEcho` parameter is refused, because the input has exposed that secret
/// (requirement S21).
fn check_before_publishing(stack: &SelectedStack, parameter_sources: &ParameterSources) -> Result<()> {
    // Assets can be published even for a template that cdkd cannot deploy.
    let Ok(template) = Template::parse(&stack.template, stack.name.as_str()) else { return Ok(()) };
    if has_no_resources(stack) {
        return Ok(());
    }

    if let Err(error) = template::bind(&template, parameter_sources) {
        ignore_only(Code::MissingParameter, error)?;
    }
    Ok(())
}

/// Checks the template, the parameters and the resource types of a stack.
async fn check_before_deploying(
    invocation: &Invocation,
    stack: &SelectedStack,
    parameter_sources: &ParameterSources,
    changes_registry: bool,
) -> Result<()> {
    let template = Template::parse(&stack.template, stack.name.as_str())?;

    // A stack with dependencies may look up SSM parameters that those stacks have not created yet. With
    // `allowing_missing_parameters`, a missing parameter is an unknown value instead of an error.
    let lookups = if stack.dependencies.is_empty() {
        Lookups::default()
    } else {
        Lookups::allowing_missing_parameters()
    };
    let check_with_lookups = || check_template(stack, &template, parameter_sources, &lookups);
    // `evaluate` repeats the check until all values that it needs have been looked up in AWS.
    let mut unknown_types = invocation.lookups.evaluate(&stack.region, &lookups, check_with_lookups).await?;

    if changes_registry {
        // For example, one stack of the run activates a third-party resource type, and another stack uses it. The
        // registry does not have that type yet, so only the types of the `AWS::` namespace are looked up.
        unknown_types.retain(|type_name, _| type_name.starts_with("AWS::"));
    }
    check_registry(invocation, &stack.region, unknown_types).await
}

/// Refuses resource types that neither cdkd nor the account's CloudFormation registry knows.
async fn check_registry(invocation: &Invocation, region: &Region, unknown_types: UnknownTypes) -> Result<()> {
    let check_registered = |(type_name, location): (ResourceType, TemplateLocation)| async move {
        let registered = invocation.cloudformation.registered_type(region, &type_name).await;
        match registered.map_err(|refused| refused.error)? {
            Some(_) => Ok(()),
            None => Err(provider::unknown_type(&type_name).location(&location)),
        }
    };
    Error::collect(concurrently(IN_FLIGHT, unknown_types.into_iter().map(check_registered)).await).map(drop)
}

/// The resource types that cdkd does not know, each with the location of a resource that uses it.
type UnknownTypes = BTreeMap<ResourceType, TemplateLocation>;

/// Checks the parameters, conditions, rules and resources of a stack and its nested stacks, as far as that is possible
/// without the record. Returns the resource types that cdkd does not know.
///
/// A plain text for a `NoEcho` parameter is refused here, before it is written anywhere (requirement S17).
fn check_template(
    stack: &SelectedStack,
    template: &Template,
    parameter_sources: &ParameterSources,
    lookups: &Lookups,
) -> Result<UnknownTypes> {
    let nested_templates = stack.nested_templates()?;
    let mut parameters = match template::bind(template, parameter_sources) {
        Ok(parameters) => parameters,
        // A parameter without a value is no error yet, because the record may have its value from the last deploy.
        Err(error) => {
            ignore_only(Code::MissingParameter, error)?;

            // Without all parameters, no condition can be evaluated. So only resources without a condition are checked.
            let no_conditions = std::iter::empty().collect();
            return stack_plan::check_types(&stack.key(), template, &no_conditions);
        }
    };
    parameters.fill_from_ssm(template, lookups)?;
    let pseudo_parameters = stack.pseudo_parameters();
    let template = &*template.expand(&parameters, &pseudo_parameters)?;
    let conditions = template::conditions(template, &parameters, &pseudo_parameters)?;
    let root = RootStack {
        key: &stack.key(),
        template,
        nested: &nested_templates,
        pseudo: &pseudo_parameters,
        parameters: &parameters,
        conditions: &conditions,
        tags: &Map::new(),
        assets: &AssetRedirections::default(),
        lookups,
    };

    // No record is read, so imports stay unknown, and nested stacks have no ids yet. The closure makes one up from the
    // id of the root stack, by replacing the name `App` with a name such as `App-Network`.
    let tree = StackTree::whole_with_unknown_imports(root, |path| {
        let nested_name_segment = format!("/{}-{}/", stack.name, flatten(path));
        pseudo_parameters.stack_id.replace(&format!("/{}/", stack.name), &nested_name_segment)
    })?;

    let uses_default_value = parameters.sources.values().any(|origin| *origin == ParameterOrigin::Default);
    let no_resources_or_imports = ValueSources::nothing();
    match tree.check(no_resources_or_imports) {
        // A parameter that has its default here may get another value from the record. So a violated rule of the
        // template's `Rules` section is left to the plan, which checks it again.
        Err(error) if uses_default_value => ignore_only(Code::RuleViolation, error)?,
        checked => checked?,
    }

    let unknown_types_per_stack = tree
        .stacks()
        .map(|(_, stack)| stack_plan::check_types(&stack.key, &stack.template, &stack.conditions));
    Ok(Error::collect(unknown_types_per_stack)?.into_iter().flatten().collect())
}

/// Succeeds if the error, and every error combined in it, has this code. Otherwise returns the error. A combined error
/// has the code of only one of its errors, so that code alone could hide the others.
fn ignore_only(code: Code, error: Error) -> Result<()> {
    if has_only_code(&error, code) { Ok(()) } else { Err(error) }
}

fn has_only_code(error: &Error, code: Code) -> bool {
    if error.code() != code {
        return false;
    }
    let Some(combined_errors) = error.details().get("errors").and_then(Value::as_array) else { return true };
    combined_errors.iter().all(|combined| combined["code"] == code.name())
}
