//! Decides which stacks take part in a rollback, and what each goes back to.

use std::collections::{BTreeMap, BTreeSet};

use super::{Moment, Returning, refusal};
use crate::assembly::glob::glob_matches;
use crate::assembly::input::DeployInput;
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::revision::history::{Before, EntryKey, Histories, History};
use crate::run::documents::history::Entry;
use crate::run::planning::moves::former::partners;

/// Returns the histories of the stacks that the input selects.
///
/// # Errors
/// Returns `StackNotFound` for a name that no stack with a history has.
pub fn selected(all: &Histories, input: &DeployInput) -> Result<Histories> {
    let mut wanted = all.clone();
    wanted.retain(|key, _| input.region.as_ref().is_none_or(|region| *region == key.region));
    let matches = |pattern: &String, key: &RecordKey| glob_matches(pattern, key.stack.as_str());
    if let Some(unknown) = input.stacks.iter().find(|pattern| !wanted.keys().any(|key| matches(pattern, key)))
    {
        let error = Error::new(Code::StackNotFound, format!("no stack `{unknown}` has a history"));
        return Err(error
            .hint("`cdkdctl history` lists them by their names in AWS")
            .suggest(unknown, wanted.keys().map(|key| key.stack.as_str())));
    }
    wanted
        .retain(|key, _| input.stacks.is_empty() || input.stacks.iter().any(|pattern| matches(pattern, key)));
    Ok(wanted)
}

/// Whose last deploy a rollback undoes. It is never just anybody's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deployer {
    /// The input names the stacks, so any deploy of these is meant.
    Anybody,
    App(String),
    Caller(String),
}

impl Deployer {
    pub fn of(input: &DeployInput) -> Self {
        match &input.app_name {
            _ if !input.stacks.is_empty() => Self::Anybody,
            Some(name) => Self::App(name.clone()),
            None => Self::Caller(input.claims.started_by.clone()),
        }
    }

    pub fn has_made(&self, entry: &Entry) -> bool {
        match self {
            Self::Anybody => true,
            Self::App(name) => entry.app.as_ref() == Some(name),
            Self::Caller(name) => !name.is_empty() && entry.claims.started_by == *name,
        }
    }

    /// Returns the error for a history without such a deploy.
    pub fn has_no_deploy(&self) -> Error {
        let whose = match self {
            Self::App(name) => format!("the app `{name}`"),
            Self::Caller(_) => "yours".to_owned(),
            Self::Anybody => "these stacks".to_owned(),
        };
        refusal(format!("the history has no deploy of {whose}"))
            .hint("name the stacks, or a run with `--to`; `cdkdctl history` lists them")
    }
}

impl Moment {
    /// Whether a run has changed a stack since, or its history is too short to tell.
    pub fn has_changed(&self, key: &RecordKey, history: &History) -> bool {
        !self.undone(key, history).is_ok_and(<[_]>::is_empty)
    }

    /// Returns the stacks that were created since, each with the entry of that run.
    pub fn created_since<'h>(&self, histories: &'h Histories) -> Vec<(&'h RecordKey, &'h EntryKey)> {
        let first = |(key, history)| Some((key, self.undone(key, history).ok()?.first()?));
        histories.iter().filter_map(first).filter(|(_, entry)| entry.before == Before::New).collect()
    }

    /// Returns the revision to which a stack goes back, or `None` if it did not exist. `first` is its first entry that is undone, and
    /// `anchor` an entry of the run of this moment.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the stack existed without a revision that is still its own.
    pub fn revision<'e>(
        &self,
        key: &RecordKey,
        first: &'e EntryKey,
        anchor: &Entry,
    ) -> Result<Option<&'e Digest>> {
        match &first.before {
            Before::Revision(digest) => Ok(Some(digest)),
            Before::New if !self.is_of(first) && anchor.keys().any(|member| member == *key) => {
                Err(cannot_go_back(key, first, "that run has created it anew"))
            }
            Before::New => Ok(None),
            Before::Other => Err(cannot_go_back(key, first, "it had no revision of cdkd then")),
        }
    }

    /// Returns the other stacks of the unfinished moves of a rollback's stacks. A run makes its moves before any stack has an entry.
    pub fn missing_partners(
        &self,
        stacks: &BTreeMap<RecordKey, Returning>,
        all: &Histories,
    ) -> BTreeSet<RecordKey> {
        let mut missing = BTreeSet::new();
        for (key, stack) in stacks {
            missing.extend(
                partners(&stack.record).into_iter().map(|name| RecordKey::new(name, key.region.clone())),
            );
        }
        missing.retain(|key| {
            !stacks.contains_key(key) && all.get(key).is_none_or(|history| !self.has_changed(key, history))
        });
        missing
    }

    /// Refuses a rollback that would destroy all stacks of the run of this moment.
    ///
    /// # Errors
    /// Returns `CannotRollBack`.
    pub fn check_has_release(&self, stacks: &BTreeMap<RecordKey, Returning>, anchor: &Entry) -> Result<()> {
        let is_gone = |key: RecordKey| stacks.get(&key).is_some_and(|stack| stack.revision.is_none());
        let is_first = stacks.values().all(|stack| stack.revision.is_none()) && anchor.keys().all(is_gone);
        if !is_first || stacks.values().all(|stack| stack.record.is_new()) {
            return Ok(());
        }
        let message =
            format!("the run `{}` has created all of its stacks, so there is no earlier release", self.run);
        Err(refusal(message).hint("`cdkdctl destroy` removes them"))
    }
}

/// Whether a stack that the run of an entry has created belongs to a release. It does if that run had one of the release's `members`,
/// and the stack is in one of their stages.
pub fn has_joined(created: &Entry, members: &BTreeSet<RecordKey>, of_members: &[Entry]) -> bool {
    created.keys().any(|key| members.contains(&key))
        && of_members.iter().any(|entry| entry.stage == created.stage)
}

pub fn cannot_go_back(key: &RecordKey, first: &EntryKey, why: &str) -> Error {
    refusal(format!("{key} cannot go back to before the run `{}`: {why}", first.run))
        .hint("go back to a later run, name only the other stacks, or deploy the earlier app")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::assembly::input::Claims;
    use crate::references::edges::tests::key;
    use crate::revision::history::Occasion;
    use crate::run::documents::config::StackOfLevel;
    use crate::state::{Deploy, Record};

    fn input(mut fields: Value) -> DeployInput {
        fields["rollbackTo"] = json!("previous");
        DeployInput::parse(&fields).unwrap()
    }

    fn entry_key(at: i64, before: Before) -> EntryKey {
        EntryKey { at, occasion: Occasion::Deploy, before, run: format!("run-{at}") }
    }

    fn of_stacks(names: &[&str]) -> Entry {
        Entry {
            stacks: names.iter().map(|name| StackOfLevel::new(&key(name), [])).collect(),
            ..Entry::default()
        }
    }

    #[test]
    fn patterns_select_histories_and_a_name_without_one_is_refused() {
        let all: Histories =
            ["Dev-Api", "Prod-Api"].map(|name| (key(name), History::default())).into_iter().collect();
        let found = selected(&all, &input(json!({"stacks": ["Dev-*"]}))).unwrap();
        assert_eq!(found.into_keys().collect::<Vec<_>>(), [key("Dev-Api")]);
        assert!(selected(&all, &input(json!({"region": "eu-west-1"}))).unwrap().is_empty());
        assert_eq!(
            selected(&all, &input(json!({"stacks": ["Dev"]}))).unwrap_err().code(),
            Code::StackNotFound
        );
    }

    #[test]
    fn the_last_deploy_is_that_of_the_stacks_or_else_of_the_app_or_else_of_the_caller() {
        let claims = Claims { started_by: "job".into(), ..Claims::default() };
        let entry = Entry { app: Some("shop".into()), claims, ..Entry::default() };
        let is_meant = |fields| Deployer::of(&input(fields)).has_made(&entry);
        assert!(is_meant(json!({"stacks": ["Api"], "appName": "other"})));
        assert!(is_meant(json!({"appName": "shop", "startedBy": "other"})));
        assert!(!is_meant(json!({"appName": "other", "startedBy": "job"})));
        assert!(is_meant(json!({"startedBy": "job"})));
        assert!(!Deployer::of(&input(json!({}))).has_made(&Entry::default()));
    }

    #[test]
    fn a_stack_that_was_created_anew_has_no_way_back() {
        let moment = Moment::before(&entry_key(1, Before::New));
        let own = entry_key(1, Before::New);
        let later = entry_key(2, Before::New);
        assert_eq!(moment.revision(&key("Api"), &own, &of_stacks(&["Api"])).unwrap(), None);
        assert_eq!(moment.revision(&key("Web"), &later, &of_stacks(&["Api"])).unwrap(), None);
        assert!(moment.revision(&key("Api"), &later, &of_stacks(&["Api"])).is_err());
        assert!(moment.revision(&key("Api"), &entry_key(1, Before::Other), &Entry::default()).is_err());
    }

    #[test]
    fn a_first_deploy_is_not_rolled_back_unless_it_only_added_a_stack() {
        let mut record = Record::new(&key("Api"));
        record.set_deploy(&Deploy { stack_id: "id".into(), deployed: true, ..Deploy::default() });
        let stacks = [(key("Api"), Returning { record, revision: None, undone: Vec::new() })].into();
        let moment = Moment::before(&entry_key(1, Before::New));
        assert!(moment.check_has_release(&stacks, &of_stacks(&["Api"])).is_err());
        assert!(moment.check_has_release(&stacks, &of_stacks(&["Api", "Net"])).is_ok());
    }

    #[test]
    fn a_later_stack_joins_a_release_only_in_its_stage() {
        let members = [key("Api")].into();
        let in_stage = |stage: &str| Entry { stage: stage.into(), ..of_stacks(&["Api", "New"]) };
        assert!(has_joined(&in_stage("Dev"), &members, &[in_stage("Dev")]));
        assert!(!has_joined(&in_stage("Prod"), &members, &[in_stage("Dev")]));
        assert!(!has_joined(&of_stacks(&["New"]), &members, &[Entry::default()]));
    }
}
