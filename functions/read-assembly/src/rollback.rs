//! Reads what the stacks of a rollback [go back to](cdkd_core::run::planning::going_back), and writes it as a cloud assembly.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::tasks::try_concurrently;
use cdkd_core::assembly::description::assembly;
use cdkd_core::assembly::input::{DeployInput, Location};
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::{Histories, History, Occasion};
use cdkd_core::run::Run;
use cdkd_core::run::documents::history::Entry;
use cdkd_core::run::plan::StackReason;
use cdkd_core::run::planning::going_back::selection::{Deployer, cannot_go_back, has_joined, selected};
use cdkd_core::run::planning::going_back::{Moment, PREVIOUS, Returning, deploys, moves_back, order_of};
use cdkd_core::run::planning::repeat::named_revision;
use cdkd_core::run::queue::order::id;
use cdkd_core::run::steps::watch::AlarmRollback;
use cdkd_core::state::Record;
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use crate::leaving::{self, LeavingStack};
use crate::members::{Member, Members};
use crate::{IN_FLIGHT, write_assembly};

/// How many deploys are looked at to find the last one of an app or a person.
const SEARCHED: usize = 500;

/// What a rollback needs besides its assembly.
pub(crate) struct Rollback {
    pub moment: Moment,
    pub is_after_alarm: bool,
    /// The names of the stacks that runs have changed since.
    pub names: Vec<String>,
    /// The stacks that did not exist at that moment.
    newer: Vec<(RecordKey, Record)>,
    order: BTreeMap<RecordKey, BTreeSet<RecordKey>>,
    warnings: Vec<String>,
}

impl Rollback {
    /// Gives the stacks the order that they had, and adds those to destroy.
    pub fn complete(
        self,
        invocation: &Invocation,
        selection: &mut Selection,
        members: &mut Members,
    ) -> Result<()> {
        let when = if self.moment.is_before { "before" } else { "after" };
        selection
            .notices
            .push(format!("the stacks go back to how they were {when} the run `{}`", self.moment.run));
        selection.notices.push(
            "resources that have been deleted since are created anew: deleted data does not return"
                .to_owned(),
        );
        selection
            .notices
            .extend(self.newer.iter().map(|(key, _)| format!("{key} did not exist then, and is destroyed")));
        selection.warnings.extend(self.warnings);
        selection.order(&self.order)?;
        let others: BTreeSet<RecordKey> = selection.stacks.iter().map(SelectedStack::key).collect();
        let newer =
            self.newer.into_iter().map(|(key, record)| LeavingStack { key, record, after: others.clone() });
        leaving::add(invocation, selection, members, StackReason::Leaving, newer.collect())
    }
}

/// Writes the earlier revisions of the stacks, and returns the place of the assembly. The input gets the moves that lead back.
/// `given` is that input as the execution has it.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    run: &Run,
    (given, input): (&Value, &mut DeployInput),
    release: &str,
) -> Result<(Location, Members, Rollback)> {
    let is_after_alarm = run.name.starts_with(AlarmRollback::PREFIX)
        && invocation.runs.documents(run).own::<AlarmRollback>().await?.is_some_and(|it| it.input == *given);
    let all = invocation.state.histories().await?;
    let wanted = selected(&all, input)?;
    let moment = if release == PREVIOUS {
        last_deploy(invocation, &wanted, input).await?
    } else {
        Moment::find(release, &all)?
    };
    // Undoing the last deploy concerns only what that has changed.
    let is_last = release == PREVIOUS || is_after_alarm;
    let (members, anchor) = Box::pin(members(invocation, (&all, &wanted), (&moment, is_last))).await?;
    let mut warnings = Vec::new();
    if anchor.stacks.is_empty() && input.stacks.is_empty() && !is_last {
        warnings.push(format!("the history has only the stacks that the large run `{}` has changed: name others to include them", moment.run));
    }
    warnings.extend(
        left_behind(invocation, (&all, &wanted), &moment, &members | &anchor.keys().collect()).await?,
    );
    let chosen = wanted.iter().filter(|(key, _)| !input.stacks.is_empty() || members.contains(*key));
    let reads =
        chosen.map(|(key, history)| returning(invocation, (key, history), (&moment, is_last), &anchor));
    let mut stacks: BTreeMap<RecordKey, Returning> =
        try_concurrently(IN_FLIGHT, reads).await?.into_iter().flatten().collect();
    let names = stacks.keys().map(|key| key.stack.to_string()).collect();
    Box::pin(add_partners(invocation, &mut stacks, (&moment, &all))).await?;
    if !is_after_alarm {
        moment.check_has_release(&stacks, &anchor)?;
    }
    input.moves.environments.extend(moves_back(&stacks)?);
    input.stacks.clear();
    warnings.extend(stacks.iter().flat_map(|(key, stack)| retained(key, stack, input)));

    let mut descriptions = BTreeMap::new();
    let mut repeated = Members::new();
    let mut newer = Vec::new();
    for (key, Returning { record, revision, .. }) in stacks {
        let Some(revision) = revision else {
            newer.push((key, record));
            continue;
        };
        descriptions.insert(key.clone(), revision.description());
        let mut member = Member {
            assets: revision.assets,
            expected_revision: Some(named_revision(Some(&record))),
            restored_parameters: Some(revision.parameters),
            ..Member::new(StackReason::Chosen, &key, &record)
        };
        // A revision does not say on which stacks it has depended, but the order of its run does.
        let of_release =
            anchor.stacks.iter().filter(|stack| stack.key() == key).flat_map(|stack| &stack.needs);
        let of_release: Vec<&String> = of_release.collect();
        if !moment.is_before {
            member.depends_on.extend(anchor.keys().filter(|other| of_release.contains(&&id(other))));
        }
        repeated.insert(key, member);
    }
    let location =
        write_assembly(invocation, run, "deployed/", assembly(&invocation.settings.account, &descriptions))
            .await?;
    Ok((
        location,
        repeated,
        Rollback { moment, is_after_alarm, names, newer, order: order_of(&anchor), warnings },
    ))
}

/// Returns the stacks that belong to the run of a moment, and one of the entries of that run.
async fn members(
    invocation: &Invocation,
    (all, wanted): (&Histories, &Histories),
    (moment, is_last): (&Moment, bool),
) -> Result<(BTreeSet<RecordKey>, Entry)> {
    let of_run =
        all.iter().filter_map(|(key, it)| Some((key, it.entries.iter().find(|it| moment.is_of(it))?)));
    let of_run: Vec<_> = of_run.filter(|(_, it)| it.occasion != Occasion::Follow).collect();
    let reads = of_run.iter().map(|(key, it)| invocation.state.revisions(key).read_entry(it));
    let entries = try_concurrently(IN_FLIGHT, reads).await?;
    let anchor = entries.first().cloned().unwrap_or_default();
    let mut members: BTreeSet<RecordKey> = of_run.iter().map(|(key, _)| (*key).clone()).collect();
    if !is_last {
        members.extend(anchor.keys());
        members.extend(Box::pin(joined_since(invocation, wanted, moment, (&members, &entries))).await?);
    }
    Ok((members, anchor))
}

/// Returns a warning for each of these stacks of the run that does not go back.
async fn left_behind(
    invocation: &Invocation,
    (all, wanted): (&Histories, &Histories),
    moment: &Moment,
    keys: BTreeSet<RecordKey>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for key in keys {
        let why = match all.get(&key) {
            None if !invocation.state.records().knows(&key).await? => "it has been destroyed",
            Some(history) if !wanted.contains_key(&key) && moment.has_changed(&key, history) => {
                "it is not selected"
            }
            _ => continue,
        };
        warnings.push(format!("{key} was part of the run `{}`, and does not go back: {why}", moment.run));
    }
    Ok(warnings)
}

/// Returns a warning for each resource that a later deploy has left in AWS, unless the input takes it back.
fn retained(key: &RecordKey, stack: &Returning, input: &DeployInput) -> Vec<String> {
    let (name, adopted) = (key.stack.as_str(), input.existing.of([key.stack.as_str(); 3]));
    let warning = |(id, physical)| {
        format!(
            "`{name}.{id}` is created anew, although the earlier one was left in AWS: `--adopt {name}:{id}={physical}` takes that back"
        )
    };
    stack.retained().into_iter().filter(|(id, _)| !adopted.contains_key(*id)).map(warning).collect()
}

/// Adds the other stacks of moves that are not finished, as they are. A run makes its moves before any stack has an entry.
async fn add_partners(
    invocation: &Invocation,
    stacks: &mut BTreeMap<RecordKey, Returning>,
    (moment, all): (&Moment, &Histories),
) -> Result<()> {
    for key in moment.missing_partners(stacks, all) {
        let (tree, revisions) =
            (invocation.state.records().tree(&key, &[]).await?, invocation.state.revisions(&key));
        let Some(record) = tree.merged() else { continue };
        let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
        if revision.is_some() || record.is_new() && !all.contains_key(&key) {
            stacks.insert(key.clone(), Returning { record, revision, undone: Vec::new() });
        }
    }
    Ok(())
}

/// Finds the last deploy of the named stacks, or else of the app, or else of the caller.
async fn last_deploy(invocation: &Invocation, histories: &Histories, input: &DeployInput) -> Result<Moment> {
    let deployer = Deployer::of(input);
    for (key, found) in deploys(histories).into_iter().take(SEARCHED) {
        if deployer == Deployer::Anybody
            || deployer.has_made(&invocation.state.revisions(key).read_entry(found).await?)
        {
            return Ok(Moment::before(found));
        }
    }
    Err(deployer.has_no_deploy())
}

/// Returns the stacks that were created after a moment, and belong to the release with these `members`.
async fn joined_since(
    invocation: &Invocation,
    histories: &Histories,
    moment: &Moment,
    (members, entries): (&BTreeSet<RecordKey>, &[Entry]),
) -> Result<Vec<RecordKey>> {
    let new = moment.created_since(histories).into_iter().filter(|(key, _)| !members.contains(*key));
    let reads = new.map(|(key, found)| async move {
        let entry = invocation.state.revisions(key).read_entry(found).await?;
        Ok::<_, Error>(has_joined(&entry, members, entries).then(|| key.clone()))
    });
    Ok(try_concurrently(IN_FLIGHT, reads).await?.into_iter().flatten().collect())
}

/// Reads what a stack goes back to, unless no run has changed it since. `anchor` is an entry of the run of the moment.
async fn returning(
    invocation: &Invocation,
    (key, history): (&RecordKey, &History),
    (moment, is_last): (&Moment, bool),
    anchor: &Entry,
) -> Result<Option<(RecordKey, Returning)>> {
    let (revisions, undone) = (invocation.state.revisions(key), moment.undone(key, history)?);
    let Some(first) = undone.first() else { return Ok(None) };
    if is_last {
        moment.check_is_last(key, undone)?;
    }
    let revision = async {
        let Some(digest) = moment.revision(key, first, anchor)? else { return Ok(None) };
        let lost = || cannot_go_back(key, first, "that revision is no longer kept");
        revisions.read_earlier(digest).await?.map(Some).ok_or_else(lost)
    };
    let reads =
        undone.iter().map(|it| async move { Ok::<_, Error>((it.at, revisions.read_entry(it).await?)) });
    let (revision, entries, tree) = futures::try_join!(
        revision,
        try_concurrently(IN_FLIGHT, reads),
        invocation.state.records().tree(key, &[])
    )?;
    let record = tree.merged().unwrap_or_else(|| Record::new(key));
    // The record is what the run relies on. A deploy between the listing and that read has left an entry.
    if revisions.history().await?.entries.last() != history.entries.last() {
        return Err(Error::new(Code::PlanOutdated, format!("another run has begun to deploy {key}"))
            .hint("start the run again"));
    }
    Ok(Some((key.clone(), Returning { record, revision, undone: entries })))
}
