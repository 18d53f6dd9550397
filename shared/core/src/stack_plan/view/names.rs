//! Adds construct paths to the view of a plan, because CDK users know `Api/Handler` and not the logical id `ApiHandler5E7490E8`.
//!
//! It names resources, the holders of policies, and the resources that unknown values wait for. `view` in `build.rs`
//! does that for one stack. Once all views of a run exist, [`fill_in_planned_imports`] fills in the values that come from earlier
//! stacks.
//!
//! The *holders* of a policy are the identities (`who`) and the resources (`on`) to which it is attached. An unknown value is part
//! of a string, written as its reason in parentheses: ``(known after `Queue.Arn`)``. `Reason::mark` writes that text, and
//! `Preview::parse` finds it again.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::build::ViewContext;
use super::secrets;
use super::stack_view::StackView;
use crate::address::ResourceAddress;
use crate::assembly::manifests::automatic_output;
use crate::name::RecordKey;
use crate::preview::{Preview, unknowns};
use crate::references::imported::reason_why_unknown;
use crate::resource_types::facts;
use crate::schema;
use crate::state::{Record, ResourceState};
use crate::value::Reason;

/// The construct paths of recorded resources, by physical id and by ARN. The path is `None` if several resources share the key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KnownResources(BTreeMap<String, Option<String>>);

impl KnownResources {
    /// Adds the resources of a stack. `paths` has the construct path of each resource.
    pub fn add(&mut self, record: &Record, paths: &BTreeMap<ResourceAddress, String>) {
        for (id, state) in record.resource_states() {
            let Some(path) = name_for_people(id, state, paths) else { continue };

            if may_borrow_identifier(state) {
                continue;
            }

            if let Some(arn) = state.arn() {
                self.insert(arn, path);
            }
            self.insert(state.id().as_str(), path);
        }
    }

    fn insert(&mut self, name: &str, path: &str) {
        let entry = self.0.entry(name.to_owned()).or_insert_with(|| Some(path.to_owned()));
        let is_ambiguous = entry.as_deref() != Some(path);
        if is_ambiguous {
            *entry = None;
        }
    }

    fn path(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref()
    }

    /// Returns the holders of a policy with the known construct paths in the place of their names. For example, the
    /// generated name of a role becomes `Api/Handler/ServiceRole`. Returns an empty list if no holder has a known path.
    /// The JSON of the view then leaves that list out.
    fn paths_of_holders(&self, holders: &[Value]) -> Vec<Value> {
        let mut paths = Vec::new();
        let mut has_known_path = false;
        for holder in holders {
            if let Some(name) = holder.as_str()
                && let Some(path) = self.path(name)
            {
                paths.push(json!(path));
                has_known_path = true;
            } else {
                paths.push(holder.clone());
            }
        }
        if has_known_path { paths } else { Vec::new() }
    }

    /// Replaces the id of a security group, or a known ARN at the start of a text, with the construct path. For example, the ARN
    /// of a table's index becomes `Data/Table.Arn/index/*`.
    fn with_construct_path(&self, text: &str) -> Option<String> {
        if text.starts_with("sg-") {
            return self.path(text).map(str::to_owned);
        }

        // The longest prefix that is a known ARN wins.
        let separators = text.rmatch_indices(['/', ':']).map(|(position, _)| position);
        for end in std::iter::once(text.len()).chain(separators) {
            if let Some((arn, rest)) = text.split_at_checked(end)
                && arn.starts_with("arn:")
                && let Some(path) = self.path(arn)
            {
                return Some(format!("{path}.Arn{rest}"));
            }
        }
        None
    }
}

/// Whether the physical id of a resource may be the id of another resource. For example, a bucket policy is identified
/// by the name of its bucket, and the handler of a custom resource may return the id of what it has looked up. Such an
/// id must not get the construct path of the policy or of the custom resource.
pub(super) fn may_borrow_identifier(state: &ResourceState) -> bool {
    facts(state.type_name()).identity.is_attachment || schema::is_custom(state.type_name())
}

/// Returns the name that a plan shows in the place of a resource's physical id. That is normally the construct path.
///
/// A template that CDK has not made has no construct paths. The logical id then stands in if the physical id tells
/// nothing, such as `sg-…`. For any other resource, the result is `None`, and the plan shows the physical id.
pub(super) fn name_for_people<'n>(
    id: &'n str,
    state: &ResourceState,
    paths: &'n BTreeMap<ResourceAddress, String>,
) -> Option<&'n str> {
    match paths.get(id) {
        Some(path) => Some(path),
        None => facts(state.type_name()).plan.has_unreadable_id.then_some(id),
    }
}

/// Adds the construct paths of a stack to its view.
pub(super) fn add_construct_paths(view: &mut StackView, context: &ViewContext) {
    name_resources(view, &context.paths);
    name_permissions(view, &context.paths, &context.known);
    describe_outputs(view, &context.paths);
    // For example, ``(known after `Queue4A7E3555.Arn`)`` becomes ``(known after `Jobs/Queue.Arn`)``.
    replace_unknown(view, &|reason| reason_with_construct_path(reason, &context.paths));
}

fn name_resources(view: &mut StackView, paths: &BTreeMap<ResourceAddress, String>) {
    for resource in &mut view.resources {
        resource.path = paths.get(resource.id.as_str()).cloned();

        let Some(inputs) = &mut resource.uncertain_inputs else { continue };
        for name in &mut inputs.names {
            // The name is `LogicalId` or `LogicalId.Attribute`.
            let (id, attribute_suffix) = name.split_at(name.find('.').unwrap_or(name.len()));
            if let Some(path) = paths.get(id) {
                *name = format!("{path}{attribute_suffix}");
            }
        }
    }
}

fn name_permissions(
    view: &mut StackView,
    paths: &BTreeMap<ResourceAddress, String>,
    known_resources: &KnownResources,
) {
    for permission in &mut view.permissions {
        permission.path = paths.get(permission.id.as_str()).cloned();
        permission.who_paths = known_resources.paths_of_holders(&permission.who);
        permission.on_paths = known_resources.paths_of_holders(&permission.on);

        // `what` is the whole statement or rule, and keeps the exact values. People see `new_part`: `gained` if it is
        // set, and otherwise `what`. So the construct paths go into `gained`, even if the whole statement is new.
        let mut gained = permission.new_part().clone();
        replace_texts(vec![&mut gained], &|text| known_resources.with_construct_path(text));
        if gained != permission.what {
            permission.gained = Some(gained);
        }
    }
}

/// Describes the outputs that CDK generates for references between stacks, as in "the ARN of Data/Orders".
fn describe_outputs(view: &mut StackView, paths: &BTreeMap<ResourceAddress, String>) {
    for output in view.published_mut() {
        output.holds = automatic_output::in_words(&output.name, paths);
    }
    // If a reader gets the value through a third stack, `output` has the form `Stack.Output`. The construct paths of this stack do
    // not describe that output.
    for reader in view.readers.iter_mut().filter(|reader| !reader.output.contains('.')) {
        reader.holds = automatic_output::in_words(&reader.output, paths);
    }
}

/// Returns the text for an unknown value with the construct path of the resource that it waits for, if there is such a path.
fn reason_with_construct_path(reason: &Reason, paths: &BTreeMap<ResourceAddress, String>) -> Option<String> {
    let mut reason = reason.clone();
    let (Reason::Pending { address, .. } | Reason::MayChange { address, .. }) = &mut reason else {
        return None;
    };
    *address = paths.get(address.as_str())?.as_str().into();
    Some(reason.mark())
}

/// Returns the `Ref`s and attributes that the unknown parts of `properties` wait for, such as `Queue` or `Queue.Arn`.
pub(crate) fn unknown_values(properties: &Value) -> BTreeSet<String> {
    unknowns(properties).filter_map(|reason| reason.pending_value()).collect()
}

/// Fills in the imported values that an earlier stack of the run has yet to publish, with the planned value of that
/// output. `views` are in the order of the run.
///
/// For example, `Api` imports the ARN of a bucket that `Data` creates in the same run. The view of `Api` says only that
/// the value is known after the deploy of `Data`. It gets the text from the view of `Data`, which names the bucket.
pub(crate) fn fill_in_planned_imports(views: &mut [StackView]) {
    // This map has the planned outputs of the stacks that the loop has passed. Each key is the reason that a consumer
    // shows for the unknown import, such as "known after the deploy of {stack} as {name}". `reason_why_unknown`
    // builds that text for both sides.
    let mut planned_outputs = BTreeMap::<String, String>::new();
    for view in views {
        fill_in_imports(view, &planned_outputs);
        add_planned_outputs(view, &mut planned_outputs);
    }
}

fn fill_in_imports(view: &mut StackView, planned_outputs: &BTreeMap<String, String>) {
    // An import may turn out to be a secret. Its earlier value then has to be masked. `mask_imported` needs the view
    // from before the imports were filled in, so that view is copied only if any planned output has a secret.
    let may_import_secret = planned_outputs.values().any(|value| secrets::has_secret(value));
    let without_imports = may_import_secret.then(|| view.clone());

    replace_unknown(view, &|reason| planned_outputs.get(&reason.to_string()).cloned());
    if let Some(without_imports) = without_imports {
        secrets::mask_imported(view, &without_imports);
    }
}

/// Adds the changing outputs and exports of a stack to `planned_outputs`, if their new values are texts.
fn add_planned_outputs(view: &StackView, planned_outputs: &mut BTreeMap<String, String>) {
    let Ok(root) = RecordKey::parse(&view.stack, &view.region) else { return };
    for output in view.published() {
        let (path, name) = ResourceAddress::borrowed(&output.name).parts();
        if let Some(Value::String(value)) = &output.after {
            planned_outputs.insert(reason_why_unknown(&path.record_key(&root), &name), value.clone());
        }
    }
}

/// Calls `replacement_for` with the reason of each unknown part in the values of a view. If it returns a text, that
/// text replaces the unknown part.
fn replace_unknown(view: &mut StackView, replacement_for: &dyn Fn(&Reason) -> Option<String>) {
    replace_texts(view.values_mut(), &|text| Some(Preview::parse(text).replace(replacement_for)));
}

/// Calls `replacement_for` for each text in the values, at any depth, and replaces the text if it returns a new one.
pub(super) fn replace_texts(mut values: Vec<&mut Value>, replacement_for: &dyn Fn(&str) -> Option<String>) {
    while let Some(value) = values.pop() {
        match value {
            Value::String(text) => {
                if let Some(new_text) = replacement_for(text) {
                    *text = new_text;
                }
            }
            Value::Array(items) => values.extend(items),
            Value::Object(fields) => values.extend(fields.values_mut()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::plan::permission;
    use crate::stack_plan::view::from_json;

    #[test]
    fn an_arn_on_record_is_called_by_its_construct() {
        let known =
            KnownResources(BTreeMap::from([("arn:t/orders".to_owned(), Some("Data/Orders".to_owned()))]));
        let named = ["arn:t/orders", "arn:t/orders/index/*", "arn:t/orders-2"]
            .map(|text| known.with_construct_path(text).unwrap_or_default());
        assert_eq!(named, ["Data/Orders.Arn", "Data/Orders.Arn/index/*", ""]);
    }

    #[test]
    fn a_grant_on_a_new_import_names_the_construct() {
        let context = |id: &str, path: &str| ViewContext {
            paths: BTreeMap::from([(id.into(), path.into())]),
            known: KnownResources(BTreeMap::from([("api-role-1".to_owned(), Some(path.to_owned()))])).into(),
            ..ViewContext::default()
        };
        let export = "Data:ExportsOutputFnGetAttFiles8E6940B8Arn0B2E8F1C";
        let mut data: StackView = from_json(&json!({
            "stack": "Data", "region": "eu-west-1",
            "exports": [{ "name": export, "after": "(known after `Files8E6940B8.Arn`)" }],
        }));
        add_construct_paths(&mut data, &context("Files8E6940B8", "Dev/Data/Files"));
        let imported =
            format!("({})/*", reason_why_unknown(&RecordKey::parse("Data", "eu-west-1").unwrap(), export));
        let what = json!({ "Action": "s3:*", "Resource": imported });
        let mut api: StackView = from_json(
            &json!({ "rights": [{ "id": "Policy", "change": "allow", "who": ["api-role-1"], "what": what }] }),
        );
        add_construct_paths(&mut api, &context("Role1ABCC5F0", "Dev/Api/Role"));
        let mut views = [data, api];
        fill_in_planned_imports(&mut views);
        assert_eq!(views[0].exports[0].output.holds.as_deref(), Some("the ARN of Dev/Data/Files"));
        assert_eq!(
            permission::in_words(&views[1].permissions[0]),
            "+ Dev/Api/Role may s3:* on Dev/Data/Files.Arn/*"
        );
    }
}
