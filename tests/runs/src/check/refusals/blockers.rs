//! Confirms that a `StackHasActiveImportsError` is justified: some stack still uses what the run would take away.
//!
//! It first predicts the run's [`Losses`], the exports and resources that go or change. It then looks for a *blocker*: a
//! stack of cdkd or of CloudFormation that imports such an export, or whose resources refer to such a resource.

use std::collections::BTreeSet;

use cdkd_core::input::options::{OnExportChange, OnExportRemoval};

use super::PlannedStacks;
use crate::app::{STACKS, Source, StackName};
use crate::aws::cloud::{PARAMETER, named_by};
use crate::run::Command;

/// What a run takes away from other stacks.
#[derive(Default)]
struct Losses<'a> {
    removed_exports: BTreeSet<&'a str>,
    /// The exports that leave their templates, and stay for their importers.
    retired_exports: BTreeSet<&'a str>,
    /// The exports that get other values.
    changed_exports: BTreeSet<&'a str>,
    /// The physical ids of the resources that are deleted, replaced or moved.
    resources: BTreeSet<String>,
}

impl<'a> PlannedStacks<'a> {
    /// Whether a stack keeps the run from changing or taking away something that it uses.
    pub(super) fn is_blocked(&self) -> bool {
        let intent = &self.run.intent;
        if intent.command == Command::Release {
            return self.has_importer_outside();
        }

        let mut losses = self.lost_exports();
        if self.forgets_what_is_held() || !losses.retired_exports.is_empty() && !intent.kept.is_empty() {
            return true;
        }
        losses.resources = self.going().filter(|id| !self.stays_for_retired_export(id, &losses)).collect();

        self.is_blocked_by_cloudformation(&losses)
            || self.imports_lost_resource(&losses)
            || STACKS.iter().any(|name| self.is_blocked_by(*name, &losses))
    }

    /// Whether a stack outside of the run imports from one of its stacks.
    fn has_importer_outside(&self) -> bool {
        let stacks = &self.run.intent.stacks;
        for name in STACKS.into_iter().filter(|name| !stacks.contains(name)) {
            for import in self.scene.checker.known(name).imports.keys() {
                if self.scene.before.export(import).is_some_and(|(exporter, _)| stacks.contains(&exporter)) {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the exports that the run removes, retires or changes.
    fn lost_exports(&self) -> Losses<'a> {
        let mut losses = Losses::default();
        for (name, stack) in &self.planned {
            for (export, value) in &self.seen(*name).exports {
                if let Some(planned) = stack.exports.get(export)
                    && !self.changes_nesting(*name, export, planned.is_nested)
                {
                    if self.value(*name, &planned.value) != *value || self.gets_earlier_queue(*name, export) {
                        losses.changed_exports.insert(export.as_str());
                    }
                } else if self.stays_for_importers(export) {
                    losses.retired_exports.insert(export.as_str());
                } else {
                    losses.removed_exports.insert(export.as_str());
                }
            }
        }
        losses
    }

    /// Whether an export may enter or leave the nested stack. For its importers, that is like a removal.
    fn changes_nesting(&self, name: StackName, export: &str, will_be_nested: bool) -> bool {
        let checker = self.scene.checker;
        let mut earlier: Vec<_> =
            checker.traces(name).filter_map(|traced| traced.exports.get(export)).collect();
        // No current template has a retired export, so any version may have defined it.
        if self.seen(name).retired.contains(export) {
            earlier.extend(checker.versions.iter().filter_map(|version| version.exports.get(export)));
        }
        earlier.iter().any(|definition| definition.is_nested != will_be_nested)
    }

    /// Whether an export that has left its template is retired instead of removed.
    fn stays_for_importers(&self, export: &str) -> bool {
        let Some((exporter, _)) = self.scene.before.export(export) else { return false };
        let is_retired = STACKS.iter().any(|name| self.seen(*name).retired.contains(export));
        let retires = self.run.intent.options.on_export_removal == OnExportRemoval::Retire;

        // A stack that is removed cannot keep an export, and neither can a stack whose export another one takes.
        let can_stay = self.planned.get(&exporter).is_some_and(|stack| !stack.resources.is_empty())
            && self.exporter(export).is_none();
        // After a failed destroy, nobody knows whether the export's resource still exists.
        let is_withdrawn = STACKS.iter().any(|name| self.seen(*name).withdrawn.contains(export));

        (is_retired || retires) && can_stay && !is_withdrawn
    }

    /// Whether a resource stays because an imported, retired export refers to it. One that is replaced or moves does not.
    fn stays_for_retired_export(&self, id: &str, losses: &Losses<'_>) -> bool {
        let checker = self.scene.checker;
        let resource = &self.scene.before.resources[id];
        let owners: Vec<StackName> =
            STACKS.into_iter().filter(|name| checker.owns(*name, resource.serial)).collect();

        let is_needed = losses.retired_exports.iter().any(|export| {
            owners.iter().any(|owner| self.export_comes_from(*owner, export, id)) && self.has_importer(export)
        });
        // cdkd has no template for a stack of the command line tool. Only the text of an export then shows its resources.
        let is_untraceable =
            resource.type_name == PARAMETER && owners.iter().any(|owner| checker.known(*owner).is_of_tool);
        let moves = self.run.intent.moves
            || STACKS
                .iter()
                .any(|name| self.seen(*name).departures.iter().any(|departure| departure.id == id));

        is_needed && !is_untraceable && !self.is_at_planned_path(id) && !moves
    }

    fn export_comes_from(&self, exporter: StackName, export: &str, id: &str) -> bool {
        self.scene.checker.known(exporter).origins.get(export).is_some_and(|ids| ids.contains(id))
    }

    /// Whether a new template still has the logical id that a resource has now.
    fn is_at_planned_path(&self, id: &str) -> bool {
        self.any_stack(|name| {
            self.seen(name).ids.iter().any(|(path, own)| own == id && self.plans_path(name, path))
        })
    }

    /// Whether any stack imports an export after the run.
    fn has_importer(&self, export: &str) -> bool {
        let checker = self.scene.checker;
        for name in STACKS {
            let imports = match self.planned.get(&name) {
                Some(stack) => stack.imports().contains(export),
                // An earlier import stays only with resources, and not with a retired export that has passed it on.
                None if !self.seen(name).retired.is_empty() => {
                    checker.published(name).is_some_and(|stack| stack.imports().contains(export))
                }
                None => checker.known(name).imports.contains_key(export),
            };
            if imports {
                return true;
            }
        }
        !self.scene.before.cloudformation.importers(export).is_empty()
    }

    /// Whether a stack of CloudFormation imports something that the run takes away or changes.
    fn is_blocked_by_cloudformation(&self, losses: &Losses<'_>) -> bool {
        for (name, stack) in &self.scene.before.cloudformation.by_name {
            let is_in_run = name.parse().is_ok_and(|name: StackName| self.planned.contains_key(&name));
            if is_in_run && self.run.intent.command == Command::Destroy {
                continue;
            }
            if stack
                .imports
                .iter()
                .any(|(export, value)| self.breaks_cloudformation_import(export, value, losses))
            {
                return true;
            }
        }
        false
    }

    fn breaks_cloudformation_import(&self, export: &str, value: &str, losses: &Losses<'_>) -> bool {
        let Some((exporter, _)) = self.scene.before.export(export) else { return false };
        let Some(planned) = self.planned.get(&exporter) else { return false };

        let origins = self.scene.checker.known(exporter).origins.get(export).into_iter().flatten().cloned();
        losses.removed_exports.contains(export)
            || losses.changed_exports.contains(export)
            || planned.proxy_exports == Some(false)
            || origins.chain(named_by(value)).any(|id| losses.resources.contains(&id))
    }

    /// Whether a stack of the run goes on importing a retired export whose resource is lost.
    fn imports_lost_resource(&self, losses: &Losses<'_>) -> bool {
        for (_, import) in self.imports() {
            if self.exporter(import).is_some() {
                continue;
            }
            for id in &losses.resources {
                if STACKS.iter().any(|name| self.export_comes_from(*name, import, id)) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a stack of cdkd blocks the run.
    fn is_blocked_by(&self, name: StackName, losses: &Losses<'_>) -> bool {
        let planned = self.planned.get(&name);
        if let Some(stack) = planned {
            for import in stack.imports() {
                if losses.removed_exports.contains(import) && self.exporter(import).is_none() {
                    return true;
                }
            }
        }

        // A stack of the run gets new values. But the resources that it keeps for a retired export may use its old imports.
        let keeps_old_resources = planned.is_some_and(|stack| !stack.resources.is_empty())
            && self.seen(name).exports.keys().any(|export| losses.retired_exports.contains(export.as_str()));
        if planned.is_some() && !keeps_old_resources {
            return false;
        }

        self.loses_import(name, losses)
            || self.has_value_of_lost_resource(name, losses)
            || self.may_hold_anything(name) && !losses.resources.is_empty()
            || self.may_import_lost_resource(name, losses)
            || self.holds_lost_resource(name, losses)
    }

    fn loses_import(&self, name: StackName, losses: &Losses<'_>) -> bool {
        let refuses_changes = self.run.intent.options.on_export_change == OnExportChange::Refuse;
        self.scene.checker.known(name).imports.keys().any(|import| {
            losses.removed_exports.contains(import.as_str())
                || refuses_changes && losses.changed_exports.contains(import.as_str())
        })
    }

    /// Whether a current import or export of a stack comes from a lost resource of another stack. A value that stays the
    /// same may come from other resources by now, and an export may refer to a resource that has moved away.
    fn has_value_of_lost_resource(&self, name: StackName, losses: &Losses<'_>) -> bool {
        let checker = self.scene.checker;
        let known = checker.known(name);

        let mut origins: Vec<&String> = known.origins.values().flatten().collect();
        for (export, values) in &known.imports {
            if let Some((exporter, value)) = self.scene.before.export(export)
                && values.contains(value)
            {
                origins.extend(checker.known(exporter).origins.get(export).into_iter().flatten());
            }
        }
        origins.into_iter().any(|id| losses.resources.contains(id) && !self.seen(name).has_resource(id))
    }

    /// A record of an earlier version of cdkd does not say what an old imported value refers to, so it may be anything.
    fn may_hold_anything(&self, name: StackName) -> bool {
        let checker = self.scene.checker;
        if !checker.has_earlier_records {
            return false;
        }

        for (export, values) in &checker.known(name).imports {
            let current = self.scene.before.export(export).map(|(_, value)| value);
            if values.iter().any(|value| current != Some(value.as_str())) {
                return true;
            }
        }
        false
    }

    /// A record of an earlier version of cdkd does not say what an export refers to, so the new template has to tell.
    fn may_import_lost_resource(&self, name: StackName, losses: &Losses<'_>) -> bool {
        let checker = self.scene.checker;
        let refers_to_lost_resource = |export: &String| {
            let Some(exporter) = self.exporter(export) else { return false };
            let stack = &self.planned[&exporter];
            let (Source::Ref(slot) | Source::Arn(slot)) = stack.exports[export].value else { return false };
            let id = self.seen(exporter).ids.get(&stack.resources[&slot].path(slot));
            id.is_some_and(|id| losses.resources.contains(id))
        };
        checker.has_earlier_records && checker.known(name).imports.keys().any(refers_to_lost_resource)
    }

    /// Whether a stack has imported a lost resource of another stack, or has a resource that refers to one.
    fn holds_lost_resource(&self, name: StackName, losses: &Losses<'_>) -> bool {
        let checker = self.scene.checker;
        let resources = &self.scene.before.resources;

        let mut held: Vec<String> = checker.known(name).holds.iter().cloned().collect();
        for id in checker.owned_by(name) {
            // A value from `Fn::GetStackOutput` protects nothing, unless its resource stays only for a retired export.
            let is_protecting = !checker.readers.contains(&resources[&id].serial)
                || self.planned.contains_key(&name) && self.going().any(|going| going == id);
            if is_protecting {
                held.extend(named_by(resources[&id].value()));
            }
        }
        held.iter().any(|id| losses.resources.contains(id) && !checker.owns(name, resources[id].serial))
    }
}
