//! Decides which stacks take part in a rollback, and to which *revision* (stored templates and settings) each
//! returns.
//!
//! The input names a *target deploy*, and with it a *rollback point* just before or after that run. Each stack has a
//! history with one entry for each run that changed it. The entries after the point are undone, and the oldest of
//! them names the revision to restore. `read-assembly` reads the histories, and asks [`RollbackScope`] about each
//! stack.
//!
//! For example, the runs `a`, `b` and `c` have changed a stack. `--to a` undoes the entries of `b` and `c`, and
//! restores what the entry of `b` has found `before`: a revision, or no deployed stack (`New`).
//!
//! A deploy can take several *attempts*: a run fails halfway, and the next run finishes the work. A rollback of such a
//! deploy returns to the point before the first attempt.
//!
//! In a run, a stack is *chosen* if it was selected itself, and not only included as a dependency. The *owner* of a run
//! is a digest of its app, or of its caller if the app has no name. The `occasion` of an entry is the kind of its run.
//! Only deploys and adoptions count as `is_deploy`; redeploys and rollbacks do not.

use std::collections::{BTreeMap, BTreeSet};

use super::target::{MAX_SUMMARIES_SEARCHED, NamedStacks};
use super::way_back::{destroy_except, imported_ids};
use super::{StackToRestore, refusal};
use crate::address::ResourceAddress;
use crate::assembly::stacks::glob::glob_matches;
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::revision::history::{Before, EntryKey, History, RunKind};
use crate::revision::log::{Log, LoggedRun, RollbackPoint};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use crate::run::documents::history::StoredEntry;
use crate::state::Record;

/// The target deploy of a rollback, and the other facts that decide which stacks take part.
///
/// `read-assembly` uses it in this order:
///
/// 1. `stacks_created_after_point` and `includes_created_stack` find the newer stacks that join.
/// 2. `candidates` lists the stacks that may go back.
/// 3. For each of them, `entries_to_undo`, `exclusion_warning` and `revision` say whether it does, and to what.
/// 4. `check_app` refuses the deploy of another app.
/// 5. `missing_partners` and `missing_sources` find the further stacks that moves need.
/// 6. `check_has_earlier_deploy` refuses to undo a first deploy.
pub struct RollbackScope<'a> {
    pub log: &'a Log,
    /// The target deploy.
    pub run: &'a LoggedRun,
    /// The summary of the target deploy. It lists all stacks of that run, also the unchanged ones.
    pub summary: &'a DeploySummary,
    pub point: RollbackPoint,
    /// The points before the [attempts](super::attempts) that are merged into `run`.
    pub attempts: Vec<RollbackPoint>,
    /// Whether the input asks for `previous`, the state before the last deploy. Then only the stacks that the last
    /// deploy has changed take part. This is false if the user gives the name of the last deploy instead.
    pub is_previous: bool,
    /// The stack names and the region that the user has given, if any.
    pub named: NamedStacks,
    /// The name of the app in whose folder the command runs. It may differ from `summary.app`, the app of the target
    /// deploy, and from `owning_app`, the app that has a stack now.
    pub app: Option<&'a str>,
}

/// Refuses a stack name or pattern that matches no stack with a history.
///
/// # Errors
/// Returns `StackNotFound`.
pub fn check_named(log: &Log, named: &NamedStacks) -> Result<()> {
    let all_in_region = NamedStacks { patterns: Vec::new(), region: named.region.clone() };
    let stack_names =
        || log.histories.keys().filter(|key| all_in_region.includes(key)).map(|key| key.stack.as_str());
    let Some(unknown) =
        named.patterns.iter().find(|pattern| !stack_names().any(|name| glob_matches(pattern, name)))
    else {
        return Ok(());
    };
    let error = Error::new(Code::StackNotFound, format!("cdkd has no deploy history of a stack `{unknown}`"));
    let hint = format!("{} lists the stacks by their names in AWS", NextCommand::history([]));
    Err(error.hint(hint).suggest(unknown, stack_names()))
}

/// Returns the app that owns a stack. A stack that no longer exists belongs to the app of its last run.
fn owning_app(record: &Record, entries_to_undo: &[(EntryKey, StoredEntry)]) -> Option<String> {
    match record.deploy() {
        Some(deploy) => deploy.app.map(|app| app.name),
        None => entries_to_undo.last().and_then(|(_, stored)| stored.entry.app.clone()),
    }
}

fn shares_owner_or_stack(run: &LoggedRun, other: &LoggedRun) -> bool {
    run.owner == other.owner || !run.changed.is_disjoint(&other.changed)
}

impl<'a> RollbackScope<'a> {
    /// Whether a stack belongs to the target deploy. For `previous`, only the stacks that it has changed do. Otherwise
    /// all stacks of its summary do.
    fn is_in_target_deploy(&self, key: &RecordKey) -> bool {
        if self.run.changed.contains(key) {
            return true;
        }
        !self.is_previous && self.summary.stack(key).is_some()
    }

    fn is_entry_of_attempt(&self, entry: &EntryKey) -> bool {
        self.attempts.iter().any(|attempt| attempt.is_run_of(entry))
    }

    /// Whether a rollback to `previous` leaves a stack out because only a separate deploy has changed it. For example,
    /// a deploy fails in `Api`, a colleague deploys `Web`, and the retry changes only `Api`. The colleague's deploy
    /// lies after the rollback point, but is not undone.
    fn was_deployed_between_attempts(&self, key: &RecordKey, history: &History) -> bool {
        let is_between = |entry: &EntryKey| {
            entry.occasion.is_deploy() && (self.point.at..self.run.at).contains(&entry.time())
        };
        self.is_previous && !self.run.changed.contains(key) && history.entries.iter().any(is_between)
    }

    /// Whether a stack of the target deploy existed at the rollback point. The target deploy creates a stack that
    /// `is_new`, and removes one that `leaves`.
    const fn existed_at_point(&self, stack: &LoggedStack) -> bool {
        if self.point.is_before { !stack.is_new } else { !stack.leaves }
    }

    fn has_named_stacks(&self) -> bool {
        !self.named.patterns.is_empty()
    }

    /// Returns the stacks that were created after the rollback point, each with the run that created it. The caller
    /// reads the summary of that run, and asks [`Self::includes_created_stack`] whether the rollback includes the stack. The list
    /// is empty for `previous` and for named stacks, where no stack joins.
    pub fn stacks_created_after_point(&self) -> Vec<(&'a RecordKey, &'a LoggedRun)> {
        if self.is_previous || self.has_named_stacks() {
            return Vec::new();
        }

        let mut creators = Vec::new();
        for (key, history) in &self.log.histories {
            if !self.is_in_target_deploy(key)
                && let Some(run) = self.creator_after_point(key, history)
            {
                creators.push((key, run));
            }
        }
        creators
    }

    /// Returns the run that has created a stack, if the stack did not exist at the rollback point.
    fn creator_after_point(&self, key: &RecordKey, history: &History) -> Option<&'a LoggedRun> {
        let first = self.point.entries_to_undo(key, history).ok()?.first()?;
        if first.before == Before::New { self.log.run_of(first) } else { None }
    }

    /// Whether the rollback includes the stack `key`, which the run `later` has created after the rollback point. For
    /// example, the target deploy had `Prod/Api`, and a later deploy of the app has added `Prod/Cache`. Then the
    /// rollback includes `Prod/Cache`, but would not include a new `Dev/Cache`.
    ///
    /// The new stack must be in a stage of the target deploy, and both runs must be of the same app. If both runs name
    /// an app, the names must be equal, and `later` must have a stack that the target deploy has chosen. Otherwise both
    /// runs must have chosen the same stack: a shared dependency, such as a network stack, may serve several apps.
    pub fn includes_created_stack(&self, key: &RecordKey, later: &DeploySummary) -> bool {
        let Some(created) = later.stack(key) else { return false };
        let is_chosen_in_target = |stack: &LoggedStack| {
            self.summary.stack(&stack.key()).is_some_and(|member| !member.is_dependency)
        };
        let is_same_app = match (&self.summary.app, &later.app) {
            (Some(target_app), Some(later_app)) => {
                target_app == later_app && later.stacks.iter().any(is_chosen_in_target)
            }
            _ => later.chosen().any(is_chosen_in_target),
        };
        is_same_app && self.summary.stacks.iter().any(|stack| stack.stage == created.stage)
    }

    /// Returns the runs up to the rollback point that may show an earlier stack of the same name, newest first.
    /// `creation` is the entry of the run that has created the present stack.
    ///
    /// For example, run `a` deploys `Db`, a destroy removes `Db`, and run `c` creates `Db` again. The destroy has
    /// deleted the history, so only the summary of `a` shows that the name was used before. `self.summary` is not
    /// enough. It merges all attempts, and the stack may have been destroyed between two of them.
    pub fn runs_that_may_show_predecessor(&self, creation: &EntryKey) -> Vec<&'a LoggedRun> {
        // The run of the rollback point has itself created the present stack, so no earlier stack is looked for.
        if self.point.is_run_of(creation) {
            return Vec::new();
        }

        let creator = self.log.run_of(creation);
        let is_related = |run: &&LoggedRun| {
            run.at == self.point.at
                || shares_owner_or_stack(run, self.run)
                || creator.is_some_and(|creator| shares_owner_or_stack(run, creator))
        };
        let earlier = self.log.runs.iter().filter(|run| run.at <= self.point.at && run.owner.is_some());
        earlier.filter(is_related).take(MAX_SUMMARIES_SEARCHED).collect()
    }

    /// Returns whether a stack existed at the rollback point according to `run`, or `None` if that run does not show
    /// it. The caller asks the newest run first.
    pub fn existed_according_to(
        &self,
        key: &RecordKey,
        run: &LoggedRun,
        summary: &DeploySummary,
    ) -> Option<bool> {
        let stack = summary.stack(key)?;
        if run.at == self.point.at {
            return Some(self.existed_at_point(stack));
        }

        // A first deploy that has failed may have left nothing.
        if stack.is_new && !self.log.is_marked_complete(run) {
            return None;
        }
        Some(!stack.leaves)
    }

    /// Returns the stacks that may go back, each with its history. `joined` has the stacks from [`Self::stacks_created_after_point`] for
    /// which `includes_created_stack` is true.
    pub fn candidates(&self, joined: &BTreeSet<RecordKey>) -> Vec<(&'a RecordKey, &'a History)> {
        let mut candidates = Vec::new();
        for (key, history) in &self.log.histories {
            let is_in_scope =
                self.has_named_stacks() || self.is_in_target_deploy(key) || joined.contains(key);
            if is_in_scope && self.named.includes(key) && !self.was_deployed_between_attempts(key, history) {
                candidates.push((key, history));
            }
        }
        candidates
    }

    /// Returns the entries that the rollback reverses in a stack.
    ///
    /// # Errors
    /// Returns the errors of [`RollbackPoint::entries_to_undo`]. For `previous`, it returns `CannotRollBack` if a
    /// deploy that is not one of the attempts has changed the stack after the rollback point.
    pub fn entries_to_undo<'h>(&self, key: &RecordKey, history: &'h History) -> Result<&'h [EntryKey]> {
        let entries_to_undo = self.point.entries_to_undo(key, history)?;

        if self.is_previous
            && let Some(later) = entries_to_undo
                .iter()
                .find(|entry| !self.is_entry_of_attempt(entry) && entry.occasion.is_deploy())
        {
            let message = format!(
                "nothing was rolled back, because the newer deploy `{}` changed {key} after the deploy to be undone, `{}`",
                later.run, self.point.run
            );
            return Err(
                refusal(message).hint(format!("to undo both deploys, add `--to {}`", self.point.name()))
            );
        }
        Ok(entries_to_undo)
    }

    /// Returns a warning if a stack is excluded from the rollback, because it is another stack with the same name, or
    /// belongs to another app now.
    pub fn exclusion_warning(
        &self,
        key: &RecordKey,
        record: &Record,
        entries_to_undo: &[(EntryKey, StoredEntry)],
    ) -> Option<String> {
        let why = if self.is_namesake(key, entries_to_undo) {
            "the stack of that deploy was removed from cdkd later, and the current one is a new stack \
             with the same name"
                .to_owned()
        } else if self.is_of_other_app(key, record, entries_to_undo) {
            match owning_app(record, entries_to_undo) {
                Some(app) => format!("it belongs to the app `{app}`"),
                None => "another app has deployed it since".to_owned(),
            }
        } else {
            return None;
        };
        Some(self.warning_of_excluded_stack(key, &why))
    }

    /// Whether the present stack only shares its name with the stack of the target deploy. For example, the app `shop`
    /// has pruned its stack `Db`, and the app `blog` has created a new `Db` since.
    fn is_namesake(&self, key: &RecordKey, entries_to_undo: &[(EntryKey, StoredEntry)]) -> bool {
        let Some((first, _)) = entries_to_undo.first() else { return false };
        let existed_in_target = self.summary.stack(key).is_some_and(|stack| self.existed_at_point(stack));
        // The stack existed at the rollback point, yet a later run found no stack. So the stack was destroyed in
        // between. This also holds if the later run is just another attempt of the target deploy.
        if first.before == Before::New && !self.point.is_run_of(first) && existed_in_target {
            return true;
        }

        // Look for a run that has removed the stack (its entry has no revision), followed by one that has created it
        // again. It is still the same stack if its own app or a rollback has brought it back.
        entries_to_undo.windows(2).any(|pair| {
            let [(_, removing), (creating_key, creating)] = pair else { return false };
            let is_recreated =
                removing.entry.revision.is_none() && !matches!(creating_key.before, Before::Revision(_));
            is_recreated
                && creating_key.occasion != RunKind::Rollback
                && !self.is_recreated_by_same_app(key, removing, creating)
        })
    }

    /// Whether the app that has removed a stack has also created it again. If one of the two apps has no name, the
    /// creating run must have another chosen stack of the target deploy.
    fn is_recreated_by_same_app(
        &self,
        key: &RecordKey,
        removing: &StoredEntry,
        creating: &StoredEntry,
    ) -> bool {
        if let (Some(app), Some(earlier_app)) = (&creating.entry.app, &removing.entry.app) {
            return app == earlier_app;
        }
        let is_other_chosen_stack =
            |other: RecordKey| other != *key && self.summary.chosen().any(|stack| stack.key() == other);
        creating.entry.keys().any(is_other_chosen_stack)
    }

    /// Whether another app than that of the target deploy owns the stack now, so that the rollback has to leave it
    /// alone.
    fn is_of_other_app(
        &self,
        key: &RecordKey,
        record: &Record,
        entries_to_undo: &[(EntryKey, StoredEntry)],
    ) -> bool {
        if self.counts_as_target_app(key, owning_app(record, entries_to_undo).as_deref()) {
            return false;
        }

        // The stack is excluded only if some other app has deployed it since the rollback point. For example, `shop`
        // deploys the stack `Network` of the app `platform` as a dependency. If only `shop` has deployed `Network`
        // since the point, the rollback of `shop` undoes these deploys.
        entries_to_undo.iter().any(|(entry, _)| entry.occasion.is_deploy() && !self.is_by_target_app(entry))
    }

    /// Whether `present_app`, which owns the stack `key` now, counts as the app of the target deploy.
    fn counts_as_target_app(&self, key: &RecordKey, present_app: Option<&str>) -> bool {
        if present_app == self.summary.app.as_deref() {
            return true;
        }

        // If the user names a stack, it may belong to any app, provided that it had this app in the target deploy too.
        let in_target_deploy = self.summary.stack(key);
        let is_app_unchanged = in_target_deploy.is_some_and(|stack| stack.app.as_deref() == present_app);
        if self.has_named_stacks() && is_app_unchanged {
            return true;
        }

        // A stack that was deployed without an app name counts. The exception is a stack that the target deploy had
        // only as a dependency, such as a shared network stack.
        let is_not_mere_dependency = in_target_deploy.is_none_or(|stack| !stack.is_dependency);
        if present_app.is_none() {
            return is_not_mere_dependency;
        }

        // The stack has another app than the target deploy. It counts only if that is the app in the current folder,
        // and either the app got its name after the target deploy, or the user names stacks. Without the second
        // condition, the rollback of a pull request, started in the folder of the app, would roll back production.
        let predates_app_name = self.summary.app.is_none() && is_not_mere_dependency;
        present_app == self.app && (predates_app_name || self.has_named_stacks())
    }

    /// Whether an entry is of an attempt, or of another run with the owner of the target deploy.
    fn is_by_target_app(&self, entry: &EntryKey) -> bool {
        if self.is_entry_of_attempt(entry) {
            return true;
        }
        self.run.owner.is_some() && self.log.run_of(entry).is_some_and(|run| run.owner == self.run.owner)
    }

    /// Refuses to roll back a deploy of another app than the caller's, unless the caller names stacks.
    ///
    /// # Errors
    /// Returns `CannotRollBack`.
    pub fn check_app(&self, stacks: &BTreeMap<RecordKey, StackToRestore>) -> Result<()> {
        let Some(app) = self.app else {
            return Ok(());
        };
        if self.has_named_stacks() || stacks.is_empty() {
            return Ok(());
        }

        let is_of_app = |stack: &StackToRestore| {
            owning_app(&stack.record, &stack.entries_to_undo).as_deref() == Some(app)
        };
        if self.summary.app.as_deref() == Some(app) || stacks.values().any(is_of_app) {
            return Ok(());
        }

        Err(refusal(format!(
            "the run `{}` is not a deploy of the app `{app}`, which is in the current folder",
            self.run.name
        ))
        .hint("name the stacks to roll back, or run the command in the folder of the app that was deployed"))
    }

    /// Returns the revision to which a stack goes back, or `None` if it did not exist. `first` is the oldest of its
    /// entries that are rolled back.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the stack existed without a revision.
    pub fn revision<'e>(key: &RecordKey, first: &'e EntryKey) -> Result<Option<&'e Digest>> {
        match &first.before {
            Before::Revision(digest) => Ok(Some(digest)),
            Before::New => Ok(None),
            Before::Other => Err(cannot_go_back(key, first, "cdkd has no saved template from that time")),
        }
    }

    /// Returns a warning for each stack of the target deploy that a run has changed since, and that the input does not select.
    pub fn warnings_of_unnamed_stacks(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, history) in &self.log.histories {
            let is_omitted = self.summary.stack(key).is_some() && !self.named.includes(key);
            if is_omitted && self.point.has_changed(key, history) {
                warnings.push(self.warning_of_excluded_stack(
                    key,
                    "this command does not name it, so it keeps its newer version. If that is not what you \
                     want, add it to the command",
                ));
            }
        }
        warnings
    }

    /// Returns the stacks that existed at the rollback point, and have no history now. A destroy deletes the history,
    /// so the caller has to look for a record to tell whether they have been destroyed.
    pub fn without_history(&self) -> Vec<RecordKey> {
        let keys =
            self.summary.stacks.iter().filter(|stack| self.existed_at_point(stack)).map(LoggedStack::key);
        keys.filter(|key| !self.log.histories.contains_key(key)).collect()
    }

    /// Returns the warning about a stack that is not rolled back.
    pub fn warning_of_excluded_stack(&self, key: &RecordKey, why: &str) -> String {
        format!("{key} is not rolled back with the other stacks of the deploy `{}`: {why}", self.run.name)
    }

    /// Returns the stacks that have to join `stacks`, because they share an unfinished move with one of them. For
    /// example, a run records the move of a table from `Api` to the new stack `Data`, and fails before it deploys
    /// `Data`. Then `Data` may have no history entry, because a new stack gets one only when its deploy starts.
    pub fn missing_partners(&self, stacks: &BTreeMap<RecordKey, StackToRestore>) -> BTreeSet<RecordKey> {
        let mut partners = BTreeSet::new();
        for (key, stack) in stacks {
            partners.extend(
                stack.record.move_partners().into_iter().map(|name| RecordKey::new(name, key.region.clone())),
            );
        }
        partners.retain(|key| !stacks.contains_key(key) && self.is_unchanged_since_point(key));
        partners
    }

    /// Returns the stacks from which a rolled-back run has moved resources, but that have no history entry of that
    /// run, each with the old logical ids of these resources. Earlier versions of cdkd write the entry only when the
    /// deploy of the stack starts.
    pub fn missing_sources(
        &self,
        stacks: &BTreeMap<RecordKey, StackToRestore>,
    ) -> BTreeMap<RecordKey, Vec<ResourceAddress>> {
        let mut sources = BTreeMap::<RecordKey, Vec<ResourceAddress>>::new();
        for (key, stack) in stacks {
            for moved in stack.entries_to_undo.iter().flat_map(|(_, stored)| &stored.entry.moves) {
                let source = RecordKey::new(moved.from.stack.clone(), key.region.clone());
                sources.entry(source).or_default().push(moved.from.address().to_string().into());
            }
        }
        sources.retain(|key, _| !stacks.contains_key(key) && self.is_unchanged_since_point(key));
        sources
    }

    /// Whether no run has changed a stack since the rollback point. That includes a stack without a history.
    fn is_unchanged_since_point(&self, key: &RecordKey) -> bool {
        self.log.histories.get(key).is_none_or(|history| !self.point.has_changed(key, history))
    }

    /// Refuses a rollback to before a first deploy, which would destroy all stacks of the target deploy. The rollback
    /// is allowed if none of these stacks was ever deployed successfully.
    ///
    /// # Errors
    /// Returns `CannotRollBack`.
    pub fn check_has_earlier_deploy(&self, stacks: &BTreeMap<RecordKey, StackToRestore>) -> Result<()> {
        let would_be_destroyed = |stack: &LoggedStack| {
            stacks.get(&stack.key()).is_some_and(|returning| returning.revision.is_none())
        };
        let restores_no_revision = stacks.values().all(|stack| stack.revision.is_none());
        let destroys_whole_target = self.summary.stacks.iter().all(would_be_destroyed);
        let is_first_deploy = restores_no_revision && destroys_whole_target;
        let was_never_deployed = stacks.values().all(|stack| stack.record.is_new());
        if !is_first_deploy || was_never_deployed {
            return Ok(());
        }

        let message = format!(
            "the deploy `{}` created all of its stacks, so there is no earlier deploy to roll back to",
            self.run.name
        );
        let deployed = stacks.iter().filter(|(_, stack)| !stack.record.is_new()).map(|(key, _)| key);
        let entries = stacks.values().flat_map(|stack| &stack.entries_to_undo);
        let imported = entries.flat_map(|(_, stored)| imported_ids(stored)).collect();
        Err(refusal(message).hint(format!("to remove them, run {}", destroy_except(deployed, &imported))))
    }
}

pub fn cannot_go_back(key: &RecordKey, first: &EntryKey, why: &str) -> Error {
    refusal(format!("{key} cannot be rolled back to before the deploy `{}`: {why}", first.run))
        .hint("check out the earlier version of the app and deploy it, or name only the other stacks")
}

/// Returns the error for a revision that was deleted. `kept` is the newest earlier entry whose revision still exists.
pub fn revision_is_gone(key: &RecordKey, first: &EntryKey, kept: Option<&EntryKey>) -> Error {
    let why = "its templates from that time are no longer kept; one possible reason is that cdkd's `scrub` \
     command deletes saved templates that have a secret in plain text";
    let error = cannot_go_back(key, first, why);
    let Some(kept) = kept else { return error };

    let command = super::command_to_undo_run([key], &kept.run);
    error.hint(format!("to roll back further, to the newest version that is kept, run {command}"))
}
