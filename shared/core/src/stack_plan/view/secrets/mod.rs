//! Masks the earlier value of whatever is a secret now.
//!
//! A record has a password in plain text if the template had it so. The plan that replaces it with a reference would show it as
//! the value before, in the comment for a pull request and in the event of the review function.

mod earlier;
mod fetched;
mod pieces;
#[cfg(test)]
mod tests;

use serde_json::{Map, Value};

pub use self::earlier::Plaintexts;
use self::earlier::{EarlierSecrets, contains_secret};
pub(super) use self::pieces::has_secret;
use super::differences::Difference;
use super::stack_view::StackView;
use crate::stack_plan::permission_changes::PermissionChange;
use crate::stack_plan::{Operation, Phase, Plan, Step};
use crate::state::ResourceState;

/// The settings of a stack that have values of the app.
const SETTINGS_WITH_VALUES: [&str; 2] = ["Parameters.", "Tags."];
/// The fields of a resource state that have no values of the app.
const STRUCTURE: [&str; 5] =
    ["resourceType", "dependencies", "deletionPolicy", "updateReplacePolicy", "provisionedBy"];

/// Masks in the views of a run each earlier value that is a secret now in any of them. Call it after
/// `name_imports`, which may show that an import is a secret.
pub fn mask_secrets(views: &mut [StackView]) {
    let mut plaintexts = secrets_in_moved_outputs(views);
    for view in &mut *views {
        plaintexts.extend(&std::mem::take(&mut view.plaintexts));
    }
    for view in views {
        mask_everywhere(view, &plaintexts);
    }
}

/// Lets [`mask_secrets`] mask the plain texts that a rollback puts back in the place of secrets. They are the values of these.
pub(crate) fn mask_restored_secrets(view: &mut StackView, plan: &Plan) {
    for step in &plan.applies {
        let Some(state) = &step.before else { continue };
        let mut found = EarlierSecrets::default();
        found.compare(&step.desired, state.properties());
        view.plaintexts.extend(&found.everywhere);
    }
}

/// Returns the values of the outputs that leave one stack, and that are secrets under the same name in another.
fn secrets_in_moved_outputs(views: &[StackView]) -> Plaintexts {
    let outputs = || views.iter().flat_map(StackView::published);
    let mut found = EarlierSecrets::default();
    for new in outputs().filter(|output| output.before.is_none()) {
        let Some(after) = new.after.as_ref().filter(|value| contains_secret(value)) else { continue };
        let gone = outputs().filter(|output| output.name == new.name && output.after.is_none());
        for before in gone.filter_map(|output| output.before.as_ref()) {
            found.compare(before, after);
        }
    }
    found.everywhere
}

/// Masks in the values of a stack's outputs what its steps make a secret.
pub(crate) fn mask_values<'v>(steps: &[Step], values: impl Iterator<Item = &'v mut Value>) {
    let found: Vec<EarlierSecrets> = steps.iter().map(earlier_secrets_in_step).collect();
    for value in values {
        for secrets in &found {
            secrets.mask(value);
        }
    }
}

/// Masks the steps of all stacks of a run, and returns what has to be masked elsewhere.
pub(crate) fn mask_steps(steps: &mut [&mut Step]) -> Plaintexts {
    let mut plaintexts = Plaintexts::default();
    let with_secrets = steps.iter().filter(|step| contains_secret(&step.desired));
    let successors: Vec<Step> = with_secrets.map(|step| Step::clone(step)).collect();
    for step in &mut *steps {
        let mut found = earlier_secrets_in_step(step);
        plaintexts.extend(&found.everywhere);
        // A resource that goes may come again with a secret: under another id, or as the replacement of an earlier run.
        if let Some(state) = &step.before
            && matches!(step.operation, Operation::Delete | Operation::Retain)
        {
            let may_succeed = |new: &&Step| {
                new.type_name == step.type_name
                    && (new.operation == Operation::Create || new.address == step.address)
            };
            for successor in successors.iter().filter(may_succeed) {
                found.compare(state.properties(), &successor.desired);
            }
        }
        if !found.is_empty() {
            change_state(step, &|value| found.mask(value));
        }
    }
    if plaintexts.is_empty() {
        return plaintexts;
    }
    for step in steps {
        change_state(step, &|value| plaintexts.mask(value));
        plaintexts.mask(&mut step.desired);
        if let Some(identifier) = &mut step.identifier {
            let mut text = identifier.to_string();
            plaintexts.mask_text(&mut text);
            *identifier = text.into();
        }
    }
    plaintexts
}

/// Masks a new view as far as its own plan tells. The view keeps what [`mask_secrets`] has to mask in the other ones.
pub(super) fn mask_view(view: &mut StackView, plan: &Plan) {
    for step in &plan.applies {
        let found = earlier_secrets_in_step(step);
        if !found.is_empty() {
            mask_resource(view, &step.address, &found);
            view.plaintexts.extend(&found.everywhere);
        }
    }
    mask_settings(view);
    mask_outputs(view);
    let plaintexts = view.plaintexts.clone();
    mask_everywhere(view, &plaintexts);
}

/// Masks the earlier values of what has turned out to import a secret. `unnamed` is the view before its imports were named.
pub(super) fn mask_imported(view: &mut StackView, unnamed: &StackView) {
    for (resource, unnamed) in view.resources.iter_mut().zip(&unnamed.resources) {
        let mut found = EarlierSecrets::default();
        let named = resource.properties.iter().zip(&unnamed.properties).filter(|(now, then)| now != then);
        for (difference, _) in named {
            if let Difference { before: Some(before), after: Some(after), .. } = difference {
                found.compare(before, after);
            }
        }
        mask_differences(&mut resource.properties, &found);
        view.plaintexts.extend(&found.everywhere);
    }
    mask_outputs(view);
}

fn earlier_secrets_in_step(step: &Step) -> EarlierSecrets {
    let mut found = EarlierSecrets::default();
    if let Some(state) = &step.before {
        found.compare(state.properties(), &step.desired);
        if step.phase == Phase::Apply {
            found.add_removed(state.properties(), &step.desired);
            found.add_fetched(state.properties(), &step.desired);
        }
        // The record also has what a failed update has tried to set.
        for (name, attempted) in state.attempted() {
            found.compare(attempted, &step.desired[name]);
        }
    }
    found
}

/// Changes the values in the resource state from before a step.
fn change_state(step: &mut Step, change: &dyn Fn(&mut Value)) {
    let Some(state) = &step.before else { return };
    let mut document = state.to_value();
    let fields = document.as_object_mut().into_iter().flatten();
    for (_, value) in fields.filter(|(name, _)| !STRUCTURE.contains(&name.as_str())) {
        change(value);
    }
    step.before = ResourceState::from_value(&document);
}

fn mask_differences<'d>(differences: impl IntoIterator<Item = &'d mut Difference>, found: &EarlierSecrets) {
    for before in differences.into_iter().filter_map(|difference| difference.before.as_mut()) {
        found.mask(before);
    }
}

fn mask_resource(view: &mut StackView, id: &str, found: &EarlierSecrets) {
    for resource in view.resources.iter_mut().filter(|resource| resource.id == id) {
        mask_differences(&mut resource.properties, found);
        for live in resource.overwrites.iter_mut().filter_map(|overwrite| overwrite.live.as_mut()) {
            found.mask(live);
        }
        for before in resource.statements.iter_mut().filter_map(|statement| statement.before.as_mut()) {
            found.mask(before);
        }
    }
    // These changes show what the resource had before.
    let earlier = [PermissionChange::NoLongerDeny, PermissionChange::Detach, PermissionChange::Unbind];
    for permission in view
        .permissions
        .iter_mut()
        .filter(|permission| permission.id == id && earlier.contains(&permission.change))
    {
        found.mask(&mut permission.what);
        if let Some(gained) = &mut permission.gained {
            found.mask(gained);
        }
    }
}

fn mask_settings(view: &mut StackView) {
    for prefix in SETTINGS_WITH_VALUES {
        let is_meant = |setting: &Difference| setting.path.starts_with(prefix);
        let mut sides = Sides::default();
        for setting in view.settings.iter().filter(|setting| is_meant(setting)) {
            // The items of a list are differences of their own, although they may have changed places.
            let list = setting.path.rsplit_once('.').filter(|(_, index)| index.parse::<usize>().is_ok());
            let name = list.map_or(setting.path.as_str(), |(list, _)| list);
            sides.add(name, setting.before.as_ref(), setting.after.as_ref());
        }
        let found = sides.compare();
        mask_differences(view.settings.iter_mut().filter(|setting| is_meant(setting)), &found);
        view.plaintexts.extend(&found.everywhere);
    }
}

fn mask_outputs(view: &mut StackView) {
    let mut sides = Sides::default();
    for output in view.published() {
        sides.add(&output.name, output.before.as_ref(), output.after.as_ref());
    }
    let found = sides.compare();
    for before in view.published_mut().filter_map(|output| output.before.as_mut()) {
        found.mask(before);
    }
    view.plaintexts.extend(&found.everywhere);
}

fn mask_everywhere(view: &mut StackView, plaintexts: &Plaintexts) {
    if plaintexts.is_empty() {
        return;
    }
    for value in view.values_mut() {
        plaintexts.mask(value);
    }
    let identifiers = view.resources.iter_mut().filter_map(|resource| resource.identifier.as_mut());
    let moved = view.moves.iter_mut().chain(&mut view.offered_moves).map(|moved| &mut moved.physical_id);
    for text in identifiers.chain(moved) {
        plaintexts.mask_text(text);
    }
}

/// Named values before and after a plan, which are compared together because a name may have changed.
#[derive(Default)]
struct Sides {
    before: Map<String, Value>,
    after: Map<String, Value>,
}

impl Sides {
    fn add(&mut self, name: &str, before: Option<&Value>, after: Option<&Value>) {
        for (side, value) in [(&mut self.before, before), (&mut self.after, after)] {
            if let Some(value) = value
                && let Value::Array(values) = side.entry(name).or_insert_with(|| Value::Array(Vec::new()))
            {
                values.push(value.clone());
            }
        }
    }

    fn compare(self) -> EarlierSecrets {
        let mut found = EarlierSecrets::default();
        found.compare(&self.before.into(), &self.after.into());
        found
    }
}
