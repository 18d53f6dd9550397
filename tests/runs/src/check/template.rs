//! Checks the invariant `SuccessMeansTheTemplate`: after a successful deploy, the resources, outputs and exports of a
//! stack in the simulated AWS match its template.
//!
//! It also checks that only a deploy of the app gives a stack another template *version*, and that exactly those
//! consumers *follow* (are redeployed) whose imported values have changed.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::input::options::OnExportChange;
use serde_json::json;

use super::view::View;
use super::{COMPLETE, Checked, Invariant, Scene, ensure};
use crate::app::{Kind, OPTIONAL, Resource, STACKS, Slot, Source, Stack, StackName};
use crate::aws::cloud::{Operation, text};
use crate::aws::{LEAKED, revealed, settings};
use crate::run::{Command, Run};
use crate::synthesis::{DEFAULT_WORD, NOTHING, TAG, asset_of};

fn success(what: &str) -> (Invariant, &str) {
    (Invariant::SuccessMeansTheTemplate, what)
}

fn has_published(run: &Run, stack: StackName) -> bool {
    COMPLETE.contains(&run.outcome(stack)) || run.outcome(stack) == "deletesPending"
}

impl Scene<'_> {
    pub(super) fn check_templates(&self) -> Checked {
        for name in STACKS {
            self.check_version(name)?;
            let (&[run], Some(stack)) = (self.runs_of(name).as_slice(), self.published(name)) else {
                continue;
            };
            let is_released = run.intent.command == Command::Release && run.has_succeeded();
            if self.is_complete(name) || run.outcome(name) == "deletesPending" {
                self.check_resources(run, name, stack)?;
                self.check_exports(run, name, stack)?;
                self.check_outputs(run, name, stack)?;
                self.check_optional(run, name, stack)?;
            } else if is_released {
                let before = &self.before.stack(name).ids;
                let after = &self.after.stack(name).ids;
                let is_whole = before.iter().all(|(path, id)| after.get(path) == Some(id));
                let is_whole = is_whole || !self.checker.is_plain(name);
                ensure(is_whole, success("CloudFormation does not get all resources"), || {
                    format!("{name}: {before:?} and {after:?}")
                })?;
            }
        }
        self.runs
            .iter()
            .filter(|run| self.runs.len() == 1 && run.intent.changes_resources())
            .try_for_each(|run| self.check_consumers(run))
    }

    /// Only the deploy of an app gives a stack another version.
    fn check_version(&self, name: StackName) -> Checked {
        let before = self.before.stack(name);
        let after = self.after.stack(name);
        let runs = self.runs_of(name);
        let detail = || {
            format!(
                "{name} had {:?}/{}, and has {:?}/{}",
                before.version, before.parameter, after.version, after.parameter
            )
        };
        let is_result_of = |run: &&Run| {
            let given = run.intent.restored.get(&name).or(run.intent.parameter.as_ref());
            let known = self.checker.known(name);
            // The records of the command line tool have no parameters.
            let was_reset = known.is_of_tool && after.parameter == DEFAULT_WORD;
            // A new stack takes over the parameters of a stack that is renamed.
            let may_be_inherited = !run.intent.former.is_empty();
            let is_remembered = after.parameter == before.parameter
                || was_reset
                || known.words.contains(&after.parameter)
                || may_be_inherited
                || runs.len() > 1;
            let has_word = match given {
                Some(word) => after.parameter == *word,
                None if run.intent.options.previous_parameters => is_remembered,
                None => after.parameter == DEFAULT_WORD,
            };
            let removes = run.intent.command == Command::Destroy || run.intent.former.contains(&name);
            after.version == run.intent.versions.get(&name).copied()
                && (after.version.is_some() && has_word || removes)
        };

        let has_to_change = |run: &&Run| run.intent.versions.contains_key(&name) && has_published(run, name);
        let stays = (before.version, &before.parameter) == (after.version, &after.parameter)
            && !runs.iter().any(has_to_change);
        let what = if runs.iter().any(has_to_change) {
            "a deploy has not published its version"
        } else {
            "a stack gets another version without its app"
        };
        ensure(stays || runs.iter().any(is_result_of), success(what), detail)
    }

    /// Returns the values that a source may have now.
    fn values(&self, name: StackName, stack: &Stack, source: &Source) -> Vec<String> {
        let id = source
            .slot()
            .and_then(|slot| self.id_of(name, &stack.resources[&slot].path(slot)))
            .unwrap_or_default();
        let attribute = |name: &str| {
            let found =
                self.after.resources.get(&id).map(|resource| resource.attribute(&id.as_str().into(), name));
            found.and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
        };
        vec![match source {
            Source::Nothing => NOTHING.to_owned(),
            Source::Word(number) => format!("w{number}"),
            Source::Parameter => self.after.stack(name).parameter.clone(),
            Source::Ref(_) => id,
            Source::Arn(_) => attribute("Arn"),
            Source::ValueOf(_) => attribute("Value"),
            Source::Secret => settings::values(),
            Source::Leaked => LEAKED.1.to_owned(),
            Source::Read(producer, number) => {
                // Another run may have changed the output since, and a stack that leaves is read before it goes.
                let may_differ =
                    self.runs.len() > 1 || self.runs.iter().any(|run| run.intent.removes(*producer));
                let views = [Some(self.after), may_differ.then_some(self.before)].into_iter().flatten();
                return views.filter_map(|view| view.output(*producer, *number)).map(str::to_owned).collect();
            }
            Source::Import(export) => {
                // Another run may have changed the export since.
                let views =
                    [Some(self.after), (self.runs.len() > 1).then_some(self.before)].into_iter().flatten();
                return views.flat_map(|view| view.values_of(export)).map(|value| revealed(value)).collect();
            }
        }]
    }

    /// Whether the checker cannot know the value of an import or a read. Two overlapping runs may both have changed the
    /// producer. Or the reader may have a value that its producer then failed to publish.
    fn is_unknowable(&self, source: &Source) -> bool {
        if let Source::Read(producer, _) = source
            && self
                .runs
                .iter()
                .any(|run| run.intent.stacks.contains(producer) && !has_published(run, *producer))
        {
            return true;
        }
        let producer = match source {
            Source::Import(export) => self.after.export(export).map(|(exporter, _)| exporter),
            Source::Read(producer, _) => Some(*producer),
            _ => None,
        };
        producer.is_some_and(|producer| self.runs_of(producer).len() > 1)
    }

    fn check_outputs(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        if run.intent.changes_resources() {
            for (number, source) in &stack.outputs {
                let found = self.after.output(name, *number);
                let values = self.values(name, stack, source);
                let fits = found.is_some_and(|found| values.iter().any(|value| value == found));
                ensure(
                    fits || self.is_untouched(run, name, stack, source) || self.is_unknowable(source),
                    success("an output has another value than its template"),
                    || format!("{number} of {name} is {found:?}, and should be {values:?}"),
                )?;
            }
        }
        Ok(())
    }

    /// Whether a value need not match the template: an adopted resource stays as it was, and the outputs of a forgotten
    /// resource go with it.
    fn is_untouched(&self, run: &Run, name: StackName, stack: &Stack, source: &Source) -> bool {
        let is_forgotten =
            |slot: Slot| !self.after.stack(name).ids.contains_key(&stack.resources[&slot].path(slot));
        source.slot().is_some_and(|slot| !run.intent.adopted.is_empty() || is_forgotten(slot))
    }

    fn check_resources(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        let seen = self.after.stack(name);
        let mut expected_ids = BTreeSet::new();
        for (slot, resource) in &stack.resources {
            let path = resource.path(*slot);
            let is_forgotten = run.intent.command != Command::Deploy
                || run.intent.is_rollback()
                || !run.intent.stacks.contains(&name);
            if is_forgotten && !seen.ids.contains_key(&path) && self.id_of(name, &path).is_some() {
                continue;
            }
            let found = seen.ids.get(&path).and_then(|id| Some((id, self.after.resources.get(id)?)));
            let is_own = found.is_some_and(|(id, resource)| {
                self.checker.owns(name, resource.serial) && expected_ids.insert(id)
            });
            ensure(is_own, success("a resource of the template is missing"), || {
                format!("{name}.{path} is {found:?}")
            })?;

            // An adoption changes nothing, and the tool has only added to the stack.
            let is_untouched = matches!(run.intent.command, Command::Adopt | Command::Other);
            if !is_untouched
                && found.is_none_or(|(_, resource)| !self.checker.adopted.contains(&resource.serial))
            {
                self.check_properties(name, stack, *slot, resource)?;
            }
            if resource.kind == Kind::Function {
                let is_live = found.is_some_and(|(id, _)| !self.after.updating.contains(id));
                ensure(is_live, success("a function is still being updated"), || format!("{name}.{path}"))?;
                self.check_alias(name, *slot, resource)?;
                expected_ids.extend(seen.ids.get(&resource.version_path(*slot)));
                expected_ids.extend(seen.ids.get(&resource.alias_path(*slot)));
            }
        }
        expected_ids.extend(seen.ids.get(OPTIONAL));
        if run.outcome(name) == "deletesPending" || !seen.retired.is_empty() {
            return Ok(());
        }

        let is_extra = |(id, resource): &(&String, &crate::aws::cloud::Resource)| {
            let is_elsewhere = STACKS.iter().any(|other| {
                let seen = self.after.stack(*other);
                *other != name
                    && (seen.lists(id) || seen.has_journal && self.checker.owns(*other, resource.serial))
            });
            let has_other_owner =
                self.checker.owners.get(&resource.serial).is_some_and(|owners| owners.len() > 1);
            let is_leftover = seen.lists(id) && run.warns_of_pending_delete();
            self.checker.owns(name, resource.serial)
                && !expected_ids.contains(id)
                && !is_leftover
                && !self.checker.may_stay.contains(&resource.serial)
                && !(has_other_owner && (is_elsewhere || self.has_faults()))
        };
        let extra = self.after.resources.iter().find(is_extra);
        ensure(extra.is_none(), success("a stack keeps a resource that its template does not have"), || {
            format!("{name}: {extra:?}")
        })
    }

    fn check_properties(&self, name: StackName, stack: &Stack, slot: Slot, resource: &Resource) -> Checked {
        let path = resource.path(slot);
        let live = &self.after.resources[&self.after.stack(name).ids[&path]];
        let properties = &live.properties;
        let values = |source| self.values(name, stack, source);
        // An export of CloudFormation that looks like a reference to a secret is ordinary text.
        let value = if matches!(resource.value, Source::Import(_)) {
            revealed(live.value())
        } else {
            live.value().to_owned()
        };
        let has_value = values(&resource.value).contains(&value) || self.is_unknowable(&resource.value);
        let has_tag = live.tags().get(TAG).cloned() == stack.tag.map(|tag| json!(format!("t{tag}")));

        let fits = match resource.kind {
            Kind::Layer => text(&properties["Content"], "S3Key") == asset_of(resource),
            Kind::Param | Kind::Switch | Kind::Function | Kind::Handler => {
                has_value && has_tag && live.mark() == Some(resource.mark)
            }
            Kind::Custom => has_value && live.mark() == Some(resource.mark),
            Kind::Queue => {
                let has_name = resource.name == Source::Nothing
                    || self.is_unknowable(&resource.name)
                    || values(&resource.name)
                        .iter()
                        .any(|word| properties["QueueName"] == resource.queue_name(word));
                has_value && has_tag && has_name && properties["DelaySeconds"] == resource.mark
            }
        };
        ensure(fits, success("a resource has other properties than its template"), || {
            format!(
                "{name}.{path} has {properties}, and should be {resource:?} with {:?}",
                values(&resource.value)
            )
        })
    }

    fn check_exports(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        let seen = self.after.stack(name);
        if run.intent.changes_resources() {
            for (export, definition) in &stack.exports {
                let found = seen.exports.get(export);
                let values = self.values(name, stack, &definition.value);
                let fits = found.is_some_and(|value| values.contains(&revealed(value)))
                    && !seen.withdrawn.contains(export);
                let is_untouched = self.is_untouched(run, name, stack, &definition.value);
                ensure(
                    fits || is_untouched || self.is_unknowable(&definition.value),
                    success("an export has another value than its template"),
                    || format!("{export} of {name} is {found:?}, and should be {values:?}"),
                )?;
            }
        }
        let is_pending = run.outcome(name) == "deletesPending";
        let extra = seen.exports.keys().find(|export| {
            let is_of_thing = stack.things.as_ref().is_some_and(|things| things.exports(export));
            !stack.exports.contains_key(*export)
                && !is_of_thing
                && !seen.retired.contains(*export)
                && !is_pending
        });
        ensure(extra.is_none(), success("a stack keeps an export that its template does not have"), || {
            format!("{name}: {extra:?}")
        })?;

        self.check_proxy_stack(run, name, stack)
    }

    /// The proxy stack in CloudFormation has to mirror the exports of a stack, except secrets.
    fn check_proxy_stack(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        let seen = self.after.stack(name);
        let is_pending = run.outcome(name) == "deletesPending";
        let Some(has_exports) = self.proxy_exports(name) else {
            return Ok(());
        };
        // A fault in the clean-up may leave the proxy stack for the next deploy.
        if !seen.has_record || is_pending && self.has_faults() {
            return Ok(());
        }

        let plain = |(export, value): (&String, &String)| {
            (revealed(value) == *value && value != LEAKED.1).then(|| (export.clone(), value.clone()))
        };
        // A retired export stays in the proxy stack, and does not enter it.
        let had = self.before.proxied(name);
        let is_settled = |export: &str| {
            stack.exports.contains_key(export)
                || !is_pending && (had.contains_key(export) || !seen.retired.contains(export))
        };
        // An export that changes stacks enters the new proxy stack only if the old one has let go of it.
        let is_elsewhere = |export: &str| {
            STACKS.iter().any(|other| {
                *other != name
                    && (self.after.proxied(*other).contains_key(export)
                        || self.before.stack(*other).exports.contains_key(export))
            })
        };
        let is_settled = |export: &str| is_settled(export) && !(is_pending && is_elsewhere(export));

        let wanted: BTreeMap<_, _> = seen
            .exports
            .iter()
            .filter(|(export, _)| has_exports && is_settled(export))
            .filter_map(plain)
            .collect();
        let found = self.after.proxied(name).into_iter().filter(|(export, _)| is_settled(export));
        let found: BTreeMap<_, _> =
            found.map(|(export, value)| (export.to_owned(), value.to_owned())).collect();
        ensure(found == wanted, success("a proxy stack has other exports than its stack"), || {
            format!("{name} has {found:?}, and should have {wanted:?}")
        })
    }

    /// Returns whether the proxy stack is to have the exports of a stack after the runs, if that is certain.
    pub(super) fn proxy_exports(&self, name: StackName) -> Option<bool> {
        let before = self.before.stack(name);
        let runs = self.runs_of(name);
        if !before.has_record && before.is_in_cloudformation || self.after.stack(name).is_in_cloudformation {
            // An adoption sets it by itself if others import.
            return None;
        }
        let earlier = if before.exists() { self.checker.known(name).proxy_exports } else { Some(false) };
        let asked = |run: &Run| {
            run.intent.versions.get(&name).and_then(|version| self.checker.versions[*version].proxy_exports)
        };
        match runs.as_slice() {
            [run] if self.is_complete(name) || run.outcome(name) == "deletesPending" => {
                asked(run).or(earlier)
            }
            // A stack that is created again does not inherit the setting.
            [one, other] if [one, other].iter().any(|run| run.outcome(name) == "destroyed") => None,
            runs if runs
                .iter()
                .any(|run| self.has_touched(run, name) && asked(run).is_some() && asked(run) != earlier) =>
            {
                None
            }
            _ => earlier,
        }
    }

    /// Returns the stack that has an export, and whether it is in the nested stack.
    pub(super) fn exporter(&self, view: &View, export: &str) -> Option<(StackName, bool)> {
        let (exporter, _) = view.export(export)?;
        let stack = self.checker.versions.get(view.stack(exporter).version?)?;
        Some((exporter, stack.exports.get(export)?.is_nested))
    }

    /// Whether a consumer has to note that an export comes from another stack or from other resources now, or does not know that.
    pub(super) fn has_other_origin(&self, consumer: StackName, export: &str) -> bool {
        let place = |view: &View| self.exporter(view, export);
        let holds = &self.checker.known(consumer).holds;
        let is_other = |id: &String| !holds.contains(id);
        let earlier =
            self.before.export(export).and_then(|(from, _)| self.checker.known(from).origins.get(export));
        let now = self.origins_of_export(export);
        let exporters = STACKS.iter().filter(|other| self.before.stack(**other).exports.contains_key(export));
        place(self.before) != place(self.after)
            || exporters.count() > 1
            || self
                .checker
                .known(consumer)
                .exporters
                .get(export)
                .is_some_and(|exporter| *exporter != place(self.after))
            || now.iter().any(is_other)
            || earlier.is_some_and(|value| *value != now)
    }

    /// A run that only adds resources must not touch a consumer whose own deploy has failed, if that consumer already
    /// has the current values.
    fn check_left_alone(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        let (own, others): (Vec<_>, Vec<_>) =
            self.changes.iter().partition(|change| change.actor.stack.starts_with(name));
        let is_current = |(import, values): (&String, &BTreeSet<String>)| {
            stack.imports().contains(import.as_str())
                && !self.has_other_origin(name, import)
                && values.iter().all(|value| self.after.export(import).is_some_and(|(_, now)| now == value))
        };
        // An earlier stack of the run may change an SSM parameter. So the values of a stack that looks one up are not
        // known until its turn, and the plan has to include its consumers.
        let looks_up_switch = |version: &usize| {
            self.checker.versions[*version]
                .optional
                .as_ref()
                .is_some_and(|optional| optional.switch.is_some())
        };
        let are_values_known =
            run.intent.versions.len() == 1 || !run.intent.versions.values().any(looks_up_switch);
        let is_spared = self.is_calm()
            && are_values_known
            && !run.intent.moves
            && !self.checker.has_earlier_records
            && STACKS.iter().all(|other| *other == name || self.checker.is_settled(*other))
            && !self.before.stack(name).has_journal
            && self.checker.producers(name).is_empty()
            && others.iter().all(|change| change.operation == Operation::Create)
            && self.checker.known(name).imports.iter().all(is_current);
        ensure(!is_spared || own.is_empty(), success("a consumer without an old value is deployed"), || {
            format!("{own:?}")
        })
    }

    /// Checks what a run has done for the stacks that import from it.
    fn check_consumers(&self, run: &Run) -> Checked {
        let members = self.checker.members(run);
        for name in STACKS
            .into_iter()
            .filter(|other| !run.intent.stacks.contains(other) && !run.intent.former.contains(other))
        {
            let Some(stack) = self.checker.published(name) else { continue };
            if !self.checker.is_plain(name) {
                self.check_left_alone(run, name, stack)?;
                continue;
            }

            let imports = &self.checker.known(name).imports;
            let is_new = |import: &&str| {
                let now = self.after.export(import).map(|(_, value)| value);
                now.is_some_and(|now| imports.get(*import).is_some_and(|had| !had.contains(now)))
            };
            let is_exported_by_run = |import: &&str| {
                self.after.export(import).is_some_and(|(exporter, _)| members.contains(&exporter))
            };
            let changed = |import: &&str| {
                self.before.export(import).map(|exporter| exporter.1)
                    != self.after.export(import).map(|exporter| exporter.1)
            };

            let stale = stack.imports().into_iter().filter(is_new).find(is_exported_by_run);
            let detail = || format!("{name} has {imports:?}");
            if run.intent.options.on_export_change == OnExportChange::Refuse
                && self.before.stack(name).has_record
            {
                let is_respected = !stack.imports().into_iter().filter(is_new).any(|import| changed(&import));
                ensure(
                    is_respected,
                    (Invariant::PlanIsAnUpperBound, "an export in use changes although that is refused"),
                    detail,
                )?;
            }

            if run.intent.follows() && run.has_succeeded() && self.checker.can_follow(name) {
                let has_followed = run.outcome(name) == "deployed";
                // A stack that reads an output which is gone cannot be deployed.
                let lacks_output =
                    stack.reads().iter().any(|(stack, number)| self.after.output(*stack, *number).is_none());
                ensure(
                    has_followed || stale.is_none() || lacks_output,
                    success("a consumer does not follow"),
                    detail,
                )?;
                let has_new_import = stack
                    .imports()
                    .iter()
                    .any(|import| is_new(import) || self.has_other_origin(name, import));
                // The record of an earlier version of cdkd does not say which values the stack has.
                let has_old_record = !self.checker.past.has_revision(name);
                let may_be_stale = has_new_import
                    || imports.values().any(|values| values.len() != 1)
                    || self.checker.known(name).may_have_passing_value
                    || has_old_record
                    || !self.outdated_reads(self.before, name).is_empty();
                ensure(
                    !has_followed || may_be_stale || self.has_faults(),
                    success("a consumer without an old value is deployed"),
                    detail,
                )?;
            }
        }
        Ok(())
    }
}
