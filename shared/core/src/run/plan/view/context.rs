//! Collects what the plan of a stack shows besides its resource steps.
//!
//! That is the changes of outputs, exports, stack settings (such as tags and termination protection) and deletion
//! policies, and the values that make a step uncertain. `RunPlan::views` passes the result to the code that lays out
//! the plan.
//!
//! A `part` of the plan is its effect on one template, of the stack or of a nested stack. Its `listing` has the outputs
//! and exports after the deploy, and its `difference` compares the exports with the recorded ones.
//!
//! The earlier settings come from the `deploy` section of the state record, or, where that lacks them, from the stored
//! templates and settings of the last deploy (`self.deployed`).

use std::collections::BTreeMap;

use indexmap::IndexSet;
use serde_json::{Map, Value, json};

use crate::address::ResourceAddress;
use crate::references::exports::Why;
use crate::run::StackReason;
use crate::run::stack::{Planned, UnplannedStack};
use crate::schema;
use crate::stack_plan::view::{Difference, UncertainInputs, differences, unknown_values};
use crate::stack_plan::{self, Plan, PlannedResources, view};
use crate::state::{AppMembership, Record};
use crate::template::{ChangeLikelihood, ValueSources};
use crate::text::format_time;
use crate::timestamp::Timestamp;
use crate::value::Node;

impl UnplannedStack {
    /// Returns all that is shown beside the steps of a plan. `consumers` has the importing stacks, by export name.
    pub fn view_context(
        &self,
        planned: &Planned,
        consumers: &BTreeMap<String, Vec<String>>,
    ) -> view::ViewContext {
        let mut view_context = view::ViewContext {
            assets: self.stack.inputs.config.templates.asset_count,
            account: Some(self.routing.account.to_string()),
            settings: self.changed_settings(&planned.plan),
            expiry: self.changed_expiry(),
            policies: self.changed_policies(&planned.plan),
            uncertain_inputs: self.uncertain_inputs(&planned.plan),
            at_worst: self.worst_case_properties(&planned.plan),
            ..view::ViewContext::default()
        };

        for (path, part) in &planned.parts {
            // `record_before` is the state record of this stack or nested stack before the run.
            let record_before =
                self.before(path).unwrap_or_else(|| Record::new(&path.record_key(self.key())));
            let outputs_before = record_before.outputs();
            let exports_before = record_before.importable();
            let value_after = |name: &str| part.listing.preview(name);

            // An output is shown under its own name. The name under which it is exported is shown among the
            // exports.
            let is_output_name =
                |name: &str| part.listing.entries.get(name).is_none_or(|entry| entry.output == name);
            let output_names: IndexSet<&String> =
                part.listing.entries.keys().chain(outputs_before.keys()).collect();
            view_context.outputs.extend(
                output_names
                    .into_iter()
                    .filter(|name| is_output_name(name) && !exports_before.contains_key(*name))
                    .map(|name| view::Published {
                        name: path.join(name).into(),
                        before: outputs_before.get(name).cloned(),
                        after: value_after(name),
                    }),
            );

            let export_names_after = part.listing.export_names().map(String::from);
            let export_names: IndexSet<String> =
                export_names_after.chain(exports_before.keys().cloned()).collect();
            view_context.exports.extend(export_names.into_iter().map(|name| {
                let is_export = part.listing.entries.get(&name).is_some_and(|entry| entry.export);
                let withdrawal = part.difference.withdrawn.iter().find(|withdrawal| withdrawal.name == name);
                view::Exported {
                    // The logical id of the replaced or deleted resource that the export names, if that is why it is
                    // withdrawn.
                    names: withdrawal
                        .and_then(|withdrawal| match &withdrawal.why {
                            Why::RefersTo(id) => Some(id.clone()),
                            _ => None,
                        })
                        .map(String::from),
                    consumers: consumers.get(&name).cloned().unwrap_or_default(),
                    published: view::Published {
                        before: exports_before.get(&name).cloned(),
                        after: if is_export { value_after(&name) } else { None },
                        name,
                    },
                }
            }));
        }
        view_context
    }

    /// Returns the settings of the stack that a plan changes.
    fn changed_settings(&self, plan: &Plan) -> Vec<Difference> {
        let config = &self.stack.inputs.config;
        let last_deploy = self.record.deploy().unwrap_or_default();
        // Other tools do not record the tags of a stack.
        let knows_tags =
            self.record.is_empty() || !last_deploy.is_taken_over && self.record.deploy().is_some();

        // If the earlier topics are unknown, the new ones stand in for them, so that no change is shown.
        let old_topics = match &self.deployed.notification_arns {
            Some(topics) => topics.as_slice(),
            None if self.record.is_empty() => &[],
            None => &config.notification_arns,
        };

        // A parameter that is added or removed is not listed, because the resources that use it show the change.
        let parameters = plan.parameters.stored();
        let with_names_also_in =
            |values: &Map<String, Value>, other: &Map<String, Value>| -> Map<String, Value> {
                values.clone().into_iter().filter(|(name, _)| other.contains_key(name)).collect()
            };

        // Describe the settings before and after the deploy as two JSON objects, and compare these at the end.
        let mut before = json!({
            "TerminationProtection": last_deploy.termination_protection,
            "Tags": if knows_tags { &last_deploy.tags } else { &config.tags },
            "Parameters": with_names_also_in(&last_deploy.parameters, &parameters),
            "NotificationArns": old_topics,
        });

        let mut after = json!({
            "TerminationProtection": config.termination_protection,
            "Tags": config.tags,
            "Parameters": with_names_also_in(&parameters, &last_deploy.parameters),
            "NotificationArns": config.notification_arns,
        });

        let new_proxy = plan.proxy.as_ref().map(|proxy| proxy.settings).unwrap_or_default();
        let old_proxy = self.deployed.proxy.unwrap_or_else(|| self.record.proxy());
        for (settings, role, proxy) in
            [(&mut before, &last_deploy.role, old_proxy), (&mut after, &config.role, new_proxy)]
        {
            settings["ProxyStack"] =
                json!({ "exports": proxy.exports, "imports": proxy.imports, "outputs": proxy.outputs });
            if let Some(role) = role {
                settings["Role"] = json!(role);
            }
        }

        let app_name = |app: &Option<AppMembership>| app.as_ref().map(|app| app.name.clone());
        let expires_at = config.expires_at(&self.record);
        let expiry_before = self.earlier_expiry();

        // The setting `Expires` is only a flag for programs that read the plan: "yes" if the stack expires, and "later"
        // if the deploy changes its expiry. Users see the dates from `changed_expiry` instead.
        let expiry_word =
            if expiry_before.is_some() && expires_at != expiry_before { "later" } else { "yes" };
        for (name, old_value, new_value) in [
            ("App", json!(app_name(&last_deploy.app)), json!(app_name(&config.app))),
            (
                "RollbackTriggers",
                json!(last_deploy.rollback_triggers),
                json!(config.rollback_triggers(&self.record)),
            ),
            ("Expires", json!(expiry_before.map(|_| "yes")), json!(expires_at.map(|_| expiry_word))),
            ("Pruned", Value::Null, json!((config.reason == StackReason::Leaving).then_some(true))),
        ] {
            for (settings, value) in [(&mut before, old_value), (&mut after, new_value)] {
                if !value.is_null() {
                    settings[name] = value;
                }
            }
        }

        differences(&before, &after)
    }

    /// Returns when the stack would expire without this deploy. An expiry that a new stack inherits with moved
    /// resources is already in its record, but counts as new.
    fn earlier_expiry(&self) -> Option<Timestamp> {
        if self.inherited_expiry.is_some() { None } else { self.record.expiry() }
    }

    /// Returns the dates at which the stack expires before and after the deploy, if they differ.
    fn changed_expiry(&self) -> Option<Difference> {
        let before = self.earlier_expiry();
        let after = self.stack.inputs.config.expires_at(&self.record);
        let date = |time: Timestamp| json!(format_time(time));
        (before != after).then(|| Difference {
            path: "Expires".to_owned(),
            before: before.map(date),
            // The time counts from the deploy, which may come days after a saved plan.
            after: after.map(|time| json!(format!("{} if deployed now", format_time(time)))),
        })
    }

    /// Returns the worst case of each step that was planned with values that may still change: its properties, with
    /// those values shown as unknown.
    fn worst_case_properties(&self, plan: &Plan) -> BTreeMap<ResourceAddress, Value> {
        let Ok(tree) = self.tree() else { return BTreeMap::new() };
        let resources = PlannedResources::new(&self.record, plan);
        let sources = ValueSources { resources: &resources, imports: &resources.with_imports(&plan.imports) };
        let worst_case_of_step = |step: &stack_plan::Step| {
            // Likelihoods are ordered from the most to the least likely: `OnUpdate`, `OnReplacement`, `Unexpected`. So
            // this leaves out only the steps whose inputs are expected to stay, and `with_unknown_up_to` treats the
            // first two kinds as unknown.
            plan.change_likelihoods
                .get(&step.id)
                .filter(|likelihood| **likelihood <= ChangeLikelihood::OnReplacement)?;

            let mut worst = resources
                .with_unknown_up_to(ChangeLikelihood::OnReplacement, || tree.properties(&step.id, sources))
                .ok()?
                .into_preview();
            schema::coerce(&schema::lookup(&step.type_name).unwrap_or_default(), &mut worst);
            Some((step.id.clone(), worst))
        };
        plan.applies.iter().filter_map(worst_case_of_step).collect()
    }

    /// Returns, for each step that is only checked or may replace its resource, the uncertain values that cause this.
    fn uncertain_inputs(&self, plan: &Plan) -> BTreeMap<ResourceAddress, UncertainInputs> {
        let Ok(tree) = self.tree() else { return BTreeMap::new() };
        let resources = PlannedResources::new(&self.record, plan);
        let sources = ValueSources { resources: &resources, imports: &resources.with_imports(&plan.imports) };
        let inputs_of_step = |step: &stack_plan::Step| {
            let expected_to_stay = *plan.change_likelihoods.get(&step.id)? == ChangeLikelihood::Unexpected;

            // `Unexpected` is the least likely kind of change, so every value that could change at all becomes unknown.
            let worst = resources
                .with_unknown_up_to(ChangeLikelihood::Unexpected, || tree.properties(&step.id, sources))
                .ok()?
                .into_preview();

            // Values that are unknown in any case are left out, because the changed properties show them.
            let uncertain = &unknown_values(&worst) - &unknown_values(&step.desired);
            let names: Vec<String> = uncertain.into_iter().collect();
            (!names.is_empty()).then(|| (step.id.clone(), UncertainInputs { names, expected_to_stay }))
        };
        let steps = plan
            .applies
            .iter()
            .filter(|step| step.operation == stack_plan::Operation::Check || step.may_replace);
        steps.filter_map(inputs_of_step).collect()
    }

    /// Returns the text that a property will have after a plan, unless it may still change or has a secret.
    pub(crate) fn certain_text(
        &self,
        plan: &Plan,
        address: &ResourceAddress,
        property: &str,
    ) -> Option<String> {
        let tree = self.tree().ok()?;
        let resources = PlannedResources::new(&self.record, plan);
        let sources = ValueSources { resources: &resources, imports: &resources.with_imports(&plan.imports) };
        let Node::Map(properties) = resources
            .with_unknown_up_to(ChangeLikelihood::OnReplacement, || tree.properties(address, sources))
            .ok()?
        else {
            return None;
        };
        properties.get(property)?.as_plain().map(str::to_owned)
    }

    /// Returns the deletion and replacement policies that a plan changes, by the ids of their resources.
    fn changed_policies(&self, plan: &Plan) -> BTreeMap<ResourceAddress, Vec<Difference>> {
        let Ok(tree) = self.tree() else { return BTreeMap::new() };
        let changes_of_step = |step: &stack_plan::Step| {
            let state = step.before.as_ref()?;
            let (_, resource) = tree.resource(&step.address)?;
            let [before, after] = [
                [state.deletion_policy(), state.update_replace_policy()],
                [resource.deletion_policy, resource.update_replace_policy],
            ]
            .map(|policies| {
                let named = ["DeletionPolicy", "UpdateReplacePolicy"].into_iter().zip(policies);
                named.filter_map(|(name, policy)| Some((name, json!(policy?)))).collect::<Value>()
            });
            Some((step.address.clone(), differences(&before, &after)))
        };
        plan.applies.iter().filter_map(changes_of_step).collect()
    }
}
