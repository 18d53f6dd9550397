//! Plans all stacks of a deploy together, and finds out what speaks against these plans.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::digest::Digest;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::plan::{denying, show};
use cdkd_core::references::export_state::{ReleasedExports, lock_of};
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::references::scan::Consumer;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::saved_plan::{Basis, check_bases, digest_of_records};
use cdkd_core::run::planning::expiring;
use cdkd_core::run::planning::moves::Move;
use cdkd_core::run::planning::unchanged::Certainty;
use cdkd_core::run::queue::order::id;
use cdkd_core::run::steps::prepare::PreparedStack;
use cdkd_core::run::steps::resolve::{Planned, UnplannedStack};
use cdkd_core::run::steps::review::{Names, Review, is_downstream};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::tree::key_of;
use cdkd_core::{Error, Result};

use crate::intent::{check_consumers, check_importers, importers};
use crate::moves::{self, Moves};
use crate::{each, read, retire};

/// The plans of a whole deploy, each as if those before it were carried out.
pub(crate) struct RunPlans<'a> {
    pub stacks: Vec<(UnplannedStack, Planned)>,
    /// The followers that hold no old value. They count as stacks outside of the run.
    pub left_alone: Vec<RecordKey>,
    pub released: ReleasedExports,
    pub view: View<'a>,
    keys: Vec<RecordKey>,
    pub moves: Moves,
    /// What the plans were made from, if they are kept or compared.
    pub bases: Vec<(RecordKey, Basis)>,
    invocation: &'a Invocation,
    review: &'a Review,
    /// The construct paths of each stack's resources, if people read the plans or name resources.
    paths: BTreeMap<RecordKey, BTreeMap<String, String>>,
}

impl<'a> RunPlans<'a> {
    /// Plans all stacks. The error combines what is wrong with any of them.
    pub async fn new(
        invocation: &'a Invocation,
        run: &'a Run,
        config: &'a RunConfig,
        stacks: &[StackRef],
    ) -> Result<Self> {
        let view = View::ahead_of_run(invocation, run, config.deploy()?);
        let read =
            |stack| read::stack(invocation, run, stack, config, config.early_lookups(&StackRef::key(stack)));
        let mut unplanned = Error::collect(each(stacks, read).await)?;
        let review = &config.deploy()?.review;
        let is_compared = review.approved.is_some() || review.to_save.is_some();
        let digests: BTreeMap<RecordKey, Digest> = unplanned
            .iter()
            .filter(|_| is_compared)
            .map(|it| (it.key().clone(), digest_of_records(it)))
            .collect();
        let moves = Box::pin(moves::decide((invocation, run, &view), review, &mut unplanned)).await?;
        let paths = if run.dry_run || review.is_needed() {
            paths(invocation, run, &unplanned).await?
        } else {
            Vec::new()
        };
        let named: Vec<_> = unplanned
            .iter()
            .zip(&paths)
            .map(|(stack, paths)| (Names { key: stack.key(), paths }, stack))
            .collect();
        let recreated = review.recreated(&named)?;
        for (stack, ids) in unplanned.iter_mut().zip(recreated) {
            stack.recreate = ids;
        }
        let mut planned_stacks = planned_stacks(&unplanned)?;
        let retired =
            Box::pin(retire::decide((invocation, &view), review.retires, &planned_stacks, &mut unplanned))
                .await?;
        let released = &planned_stacks.released() - &retired;
        let mut keys: Vec<RecordKey> = stacks.iter().map(StackRef::key).collect();
        let paths = keys.iter().cloned().zip(paths).collect();
        let (mut planned, mut left_alone, mut certainty) = (Vec::new(), Vec::new(), Certainty::new(&keys));
        let mut takes_away = !released.is_empty();
        for stack in unplanned {
            let plan = match view.import(stack.key(), &stack.reads(), &planned_stacks, &released).await {
                Ok(mut imported) => {
                    let here = retired.iter().filter(|(owner, _)| owner.region == stack.key().region);
                    imported.retired.extend(here.map(|(_, name)| name.clone()));
                    read::plan(invocation, &stack, &imported).await
                }
                Err(error) => Err(error),
            };
            let has_to_let_go = || takes_away && stack.has_left_over_imports();
            match &plan {
                Ok(plan)
                    if !moves.involve(stack.key())
                        && !has_to_let_go()
                        && certainty.leave_alone(&stack, plan) =>
                {
                    left_alone.push(stack.key().clone());
                    continue;
                }
                Ok(plan) => {
                    takes_away |= !plan.removed.is_empty();
                    certainty.add(&stack, plan, !plan.plan.has_steps());
                    for (path, part) in &plan.parts {
                        planned_stacks.plan(&key_of(stack.key(), path), &part.listing);
                    }
                }
                Err(_) => planned_stacks.fail(stack.key()),
            }
            planned.push(plan.map(|plan| (stack, plan)));
        }
        keys.retain(|key| !left_alone.contains(key));
        let stacks = Error::collect(planned).map_err(|error| match moves.offered.first() {
            Some(Move { from, to, .. }) => {
                let hint = error.hint_text().map(|hint| format!(". Otherwise: {hint}")).unwrap_or_default();
                error.hint(format!("if `{from}` has only become `{to}`, keep it with `--moves auto`{hint}"))
            }
            None => error,
        })?;
        let basis_of = |(stack, planned): &(UnplannedStack, Planned)| {
            Some((
                stack.key().clone(),
                Basis::new(digests.get(stack.key())?.clone(), stack, &planned.plan, &keys),
            ))
        };
        let bases: Vec<_> = stacks.iter().filter_map(basis_of).collect();
        if let Some(approved) = &review.approved {
            check_bases(approved, &bases)?;
        }
        Ok(Self { stacks, left_alone, released, view, keys, moves, bases, invocation, review, paths })
    }

    fn paths_of(&self, key: &RecordKey) -> &BTreeMap<String, String> {
        self.paths.get(key).unwrap_or(const { &BTreeMap::new() })
    }

    /// Returns the reasons for which the review refuses the plans, apart from a missing approval.
    pub fn refusals(&self) -> Vec<Error> {
        let stacks = self.stacks.iter().map(|(stack, planned)| {
            (Names { key: stack.key(), paths: self.paths_of(stack.key()) }, &planned.plan, &stack.record)
        });
        let stacks: Vec<_> = stacks.collect();
        let moves = stacks
            .iter()
            .flat_map(|(_, plan, _)| self.moves.decided.iter().filter_map(|it| it.check(plan).err()));
        let doubtful = stacks.iter().flat_map(|(_, plan, _)| self.moves.unmade.check(plan));
        let losses = self.review.refused_losses(&stacks, &self.moves.offered);
        let expiring = expiring::refusals(
            &self.stacks.iter().map(|(stack, _)| stack).collect::<Vec<_>>(),
            &self.moves.decided,
        );
        moves
            .chain(doubtful)
            .chain(self.moves.refusals.iter().cloned())
            .chain(expiring)
            .chain(losses)
            .collect()
    }

    /// Returns what is said with a stack about the entries of mapping files that the run does not make.
    pub fn notes(&self, key: &RecordKey) -> impl Iterator<Item = String> {
        self.moves.unmade.notes.get(key).into_iter().flatten().cloned()
    }

    /// Returns the documents that show the plans to people.
    pub async fn shown(&self) -> Vec<show::StackView> {
        let mut known = show::KnownResources::default();
        for (stack, _) in &self.stacks {
            known.add(&stack.record, self.paths_of(stack.key()));
        }
        let denying: BTreeSet<_> = self.stacks.iter().flat_map(|(stack, _)| denying(&stack.record)).collect();
        let (mut shown, known) = (Vec::new(), Rc::new(known));
        for (stack, planned) in &self.stacks {
            let (key, difference) = (stack.key(), planned.difference());
            let names: Vec<_> =
                difference.changed.iter().cloned().chain(difference.withdrawn_names()).collect();
            let Moves { decided, offered, ambiguities, .. } = &self.moves;
            let with_paths = |it: &Move| self.with_paths(it, &key.region);
            let around = show::Around {
                paths: self.paths_of(key).clone(),
                known: Rc::clone(&known),
                denying: denying.clone(),
                moves: decided.iter().filter(|it| it.leaves(key) || it.enters(key)).map(with_paths).collect(),
                offered: offered.iter().filter(|it| it.leaves(key)).map(with_paths).collect(),
                importers: if difference.claims.is_empty() && names.is_empty() {
                    BTreeMap::new()
                } else {
                    self.importers_in(&key.region)
                },
                ambiguous: ambiguities
                    .iter()
                    .filter(|it| it.key == *key)
                    .map(|it| show::AmbiguousMove::new(&it.type_name, &it.from, &it.to))
                    .collect(),
                unnamed_stage: self.review.unnamed_stages.get(&id(key)).cloned(),
                ..stack.around(planned, &self.consumers(planned, &names).await)
            };
            shown.push(show::view(&planned.plan, &around));
        }
        show::name_imports(&mut shown);
        shown
    }

    /// Returns a move as the document of a plan has it, with the construct paths of its two ends.
    fn with_paths(&self, moved: &Move, region: &Region) -> show::MoveView {
        let mut shown = moved.shown();
        for (place, end) in [(&mut shown.from, &moved.from), (&mut shown.to, &moved.to)] {
            let key = RecordKey::new(end.stack.clone(), region.clone());
            if let Some(path) = self.paths_of(&key).get(&end.logical_id) {
                place.path = Some(path.clone());
            }
        }
        shown
    }

    /// Returns the stacks of the run that will import each export of a region.
    fn importers_in(&self, region: &Region) -> BTreeMap<String, Vec<String>> {
        let mut importers = BTreeMap::<String, Vec<String>>::new();
        for (stack, _) in self.stacks.iter().filter(|(stack, _)| stack.key().region == *region) {
            for export in stack.own_reads.values().flat_map(|reads| reads.exports.keys()) {
                importers.entry(export.clone()).or_default().push(stack.key().to_string());
            }
        }
        importers
    }

    /// Returns what the steps of a stack have to know, and every reason for which other stacks forbid its plan.
    pub async fn prepare(
        &self,
        (stack, planned): &(UnplannedStack, Planned),
    ) -> Result<(PreparedStack, Vec<Error>)> {
        let (mut prepared, mut errors) = self.check_consumers(planned).await;
        errors.extend(
            self.review.check_forgetting(&planned.plan).or_else(|| stack.check_repeat(planned).err()),
        );
        prepared.bound = self.review.bound(&planned.plan);
        prepared.permissions = self.review.permissions(&planned.plan, &stack.record);
        prepared.warnings.extend(self.notes(stack.key()));
        prepared.retire.clone_from(&stack.retire);
        if !stack.recreate.is_empty() {
            prepared.recreate.clone_from(&stack.recreate);
            prepared.warnings.extend(self.downstream(stack.key()).await?);
        }
        Ok((prepared, errors))
    }

    /// Returns a warning that names the stacks which read from a stack.
    async fn downstream(&self, key: &RecordKey) -> Result<Option<String>> {
        let others = self.invocation.estate.list().await?.into_keys();
        let others = others.filter(|other| !self.keys.contains(&lock_of(other))).collect();
        let records = self.invocation.state.other_records().read_all(others).await;
        let readers = records
            .iter()
            .filter(|(_, record)| record.as_ref().is_ok_and(|record| is_downstream(record, key)));
        let readers: Vec<String> = readers.map(|(reader, _)| reader.to_string()).collect();
        Ok((!readers.is_empty()).then(|| {
        format!("these stacks read from {key}, and get the values of recreated resources only when they are deployed: {}", readers.join(", "))
    }))
    }

    /// Finds out what other stacks forbid this one to do, and which of its exports have to stay until other
    /// stacks of the run are deployed. Returns every reason to refuse the stack, the most important one
    /// first.
    async fn check_consumers(&self, planned: &Planned) -> (PreparedStack, Vec<Error>) {
        let key = &planned.plan.key;
        let (mut of, mut errors) = (PreparedStack::default(), Vec::new());
        for (path, part) in &planned.parts {
            let claims = &part.difference.claims;
            errors.extend(self.view.check_claims(&key_of(key, path), claims, &self.released).await.err());
        }
        errors.extend(check_importers(self.invocation, planned).await.err());
        // A consumer that is a stack of the run, or nested in one, is deployed in the same run.
        let inside = |consumer: &Consumer| self.keys.contains(&lock_of(&consumer.key));
        let is_retired = |consumer: &Consumer| {
            let mut stacks = self.stacks.iter().map(|(stack, _)| stack);
            stacks.any(|it| *it.key() == lock_of(&consumer.key) && it.retire.contains_key(&consumer.export))
        };
        match check_consumers(&self.view, planned, inside, is_retired).await {
            Ok(held) => {
                // An export that another stack has already is not held. Otherwise each clean-up could wait for the other.
                let others =
                    || self.stacks.iter().filter(|(it, _)| it.key() != key && it.key().region == key.region);
                (of.taken_over, of.held) =
                    held.into_iter().partition(|name| others().any(|(_, it)| it.keeps_export(name)));
            }
            Err(error) => errors.push(error),
        }
        (of, errors)
    }

    /// Returns the consumers of a stack and of its nested stacks as `Stack (region)`, by the name of the
    /// export. An error is ignored here, because [`Self::check_consumers`] reports it.
    async fn consumers(&self, planned: &Planned, names: &[String]) -> BTreeMap<String, Vec<String>> {
        let (key, mut found) = (&planned.plan.key, BTreeMap::<String, Vec<String>>::new());
        if names.is_empty() {
            return found;
        }
        for consumer in self.view.consumers(key, Some(names)).await.unwrap_or_default().consumers {
            found.entry(consumer.export).or_default().push(consumer.key.to_string());
        }
        for importer in importers(self.invocation, planned).await.unwrap_or_default().consumers {
            found.entry(importer.export).or_default().push(format!("{} in CloudFormation", importer.key));
        }
        found
    }
}

/// Returns the names that the stacks will export.
pub(crate) fn planned_stacks(stacks: &[UnplannedStack]) -> Result<PlannedStacks> {
    let mut planned_stacks = PlannedStacks::default();
    for stack in stacks {
        for of in stack.names()? {
            planned_stacks.add(&of.key, of.before.as_ref(), of.names.iter().map(String::as_str));
        }
    }
    planned_stacks.check()?;
    Ok(planned_stacks)
}

/// Returns the construct paths for each stack. A resource that the app no longer has keeps that of the last deploy.
async fn paths(
    invocation: &Invocation,
    run: &Run,
    stacks: &[UnplannedStack],
) -> Result<Vec<BTreeMap<String, String>>> {
    let constructs = invocation.runs.documents(run).constructs().await?;
    Ok(stacks
        .iter()
        .map(|stack| stack.deployed_paths().into_iter().chain(constructs.paths(stack.key())).collect())
        .collect())
}
