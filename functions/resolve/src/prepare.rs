//! `prepare` refuses a run that consumers outside of it forbid, before anything is touched.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::store::protocol::drive;
use cdkd_aws::store::stack::Session;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::handshake::Handshake;
use cdkd_core::references::export_state::{ReleasedExports, lock_of};
use cdkd_core::references::forecast::Forecast;
use cdkd_core::references::scan::{self, Consumer, Intent as Scanned};
use cdkd_core::run::config::RunConfig;
use cdkd_core::run::order::id;
use cdkd_core::run::prepare::{Prepared, PreparedStack, held, protection};
use cdkd_core::run::resolve::{Planned, UnplannedStack};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::tree::key_of;
use cdkd_core::{Error, Result};
use futures::StreamExt as _;

use crate::intent::{HandshakeEffects, Participant};
use crate::read;

/// How many stacks are planned at once. Each reads and writes a few documents.
const AT_ONCE: usize = 16;

/// The plans of a whole deploy, each as if those before it were carried out.
pub(crate) struct RunPlans<'a> {
    pub stacks: Vec<(UnplannedStack, Planned)>,
    pub released: ReleasedExports,
    pub view: View<'a>,
    keys: Vec<RecordKey>,
}

impl<'a> RunPlans<'a> {
    /// Plans all stacks. The error combines what is wrong with any of them.
    pub async fn new(
        invocation: &'a Invocation,
        run: &'a Run,
        config: &RunConfig,
        stacks: &[StackRef],
    ) -> Result<Self> {
        let view = View::of_run(invocation, run, config.deploy()?);
        let read =
            |stack| read::stack(invocation, run, stack, config, config.early_lookups(&StackRef::key(stack)));
        let unplanned = Error::collect(each(stacks, read).await)?;
        let mut forecast = Forecast::default();
        for stack in &unplanned {
            for of in stack.names()? {
                forecast.add(&of.key, of.before.as_ref(), of.names.iter().map(String::as_str));
            }
        }
        forecast.check()?;
        let released = forecast.released();
        let mut planned = Vec::new();
        for stack in unplanned {
            let plan = match view.import(stack.key(), &stack.reads(), &forecast, &released).await {
                Ok(imported) => read::plan(invocation, &stack, &imported).await,
                Err(error) => Err(error),
            };
            match &plan {
                Ok(plan) => {
                    for (path, part) in &plan.parts {
                        forecast.plan(&key_of(stack.key(), path), &part.listing);
                    }
                }
                Err(_) => forecast.fail(stack.key()),
            }
            planned.push(plan.map(|plan| (stack, plan)));
        }
        let keys = stacks.iter().map(StackRef::key).collect();
        Ok(Self { stacks: Error::collect(planned)?, released, view, keys })
    }

    /// Finds out what other stacks forbid this one to do, and which of its exports have to stay until other
    /// stacks of the run are deployed. Returns every reason to refuse the stack, the most important one
    /// first.
    async fn look(&self, planned: &Planned) -> (PreparedStack, Vec<Error>) {
        let (key, difference) = (&planned.plan.key, planned.difference());
        let (mut of, mut errors) = (PreparedStack::default(), Vec::new());
        for (path, part) in &planned.parts {
            let claims = &part.difference.claims;
            errors.extend(self.view.check_claims(&key_of(key, path), claims, &self.released).await.err());
        }
        let lost = difference.lost();
        if lost.is_empty() {
            return (of, errors);
        }
        let names: Vec<String> = lost.iter().map(|withdrawal| withdrawal.name.clone()).collect();
        match self.view.consumers(key, Some(&names)).await {
            Ok(found) => {
                // A consumer that is a stack of the run, or nested in one, is deployed in the same run.
                let inside = |consumer: &Consumer| self.keys.contains(&lock_of(&consumer.key));
                of.held = held(&difference, &found, inside);
                errors.extend(scan::refuse(key, &found.without(inside), Scanned::Withdraw(&lost)).err());
            }
            Err(error) => errors.push(error),
        }
        (of, errors)
    }

    /// Returns the consumers of a stack and of its nested stacks as `Stack (region)`, by the name of the
    /// export. An error is ignored here, because [`Self::look`] reports it.
    pub async fn consumers(&self, key: &RecordKey, names: &[String]) -> BTreeMap<String, Vec<String>> {
        let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
        if names.is_empty() {
            return found;
        }
        for consumer in self.view.consumers(key, Some(names)).await.unwrap_or_default().consumers {
            found.entry(consumer.export).or_default().push(consumer.key.to_string());
        }
        found
    }

    /// Adds a warning for everything that a deploy would refuse. A dry run shows the plan all the same.
    pub async fn warn(&mut self) {
        let mut found = Vec::new();
        for (_, planned) in &self.stacks {
            found.push(self.look(planned).await);
        }
        for ((_, planned), (of, errors)) in self.stacks.iter_mut().zip(found) {
            planned.plan.held = of.held;
            let refused =
                errors.iter().map(|error| format!("a deploy would be refused: {}", error.message()));
            planned.plan.warnings.extend(refused);
        }
    }
}

/// Plans all stacks, and refuses the run if stacks outside of it forbid it. Writes only to the runs bucket.
/// Returns the run with the digests of its new documents, for later steps.
pub(crate) async fn deploy(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<Run> {
    let config = invocation.documents(run).read::<RunConfig>().await?;
    let outlook = Box::pin(RunPlans::new(invocation, run, &config, stacks)).await?;
    let (mut prepared, mut refused) = (BTreeMap::new(), Vec::new());
    for (_, planned) in &outlook.stacks {
        let (of, errors) = outlook.look(planned).await;
        refused.extend(errors);
        if !of.held.is_empty() {
            prepared.insert(id(&planned.plan.key), of);
        }
    }
    scan::together(refused)?;
    let known = outlook.view.keep_foreign_exports(run.clone()).await?;
    let prepared = Prepared::new(&run.execution, &outlook.released, prepared);
    invocation.documents(&known).write(&prepared).await
}

/// Before any stack is destroyed, withdraws the exports of all of them and scans for consumers outside of the
/// run. Otherwise a later stack might be refused when the first ones are gone. A refusal leaves every record
/// as it was found.
pub(crate) async fn destroy(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<Run> {
    let keys = stacks.iter().map(StackRef::key).collect::<Vec<RecordKey>>();
    let records = Error::collect(each(&keys, |key| read::records(invocation, run, key)).await)?;
    // Forgetting a stack deletes none of its resources, so they need no protection.
    if !invocation.documents(run).read::<RunConfig>().await?.destroy()?.retain_all {
        let protected =
            keys.iter().zip(&records).filter_map(|(key, record)| protection(key, record.root.as_ref()?));
        Error::all(protected.collect())?;
    }

    let looked = Session::work_on_all(invocation, run, stacks, async |sessions| {
        let entered: Vec<_> = sessions.iter().zip(stacks).collect();
        let participants =
            Error::collect(each(&entered, |(session, stack)| Participant::open(session, stack, None)).await)?;
        let parts = participants.iter().map(Participant::destroy_intent).collect();
        let handshake = Handshake::new(parts, keys.iter().cloned(), ReleasedExports::new());
        drive(&HandshakeEffects::new(invocation, participants), handshake).await
    });
    let of =
        looked.await?.into_iter().map(|looked| PreparedStack { warnings: looked.warnings, held: Vec::new() });
    let prepared =
        Prepared::new(&run.execution, &ReleasedExports::new(), keys.iter().map(id).zip(of).collect());
    invocation.documents(run).write(&prepared).await
}

/// Does the same work for each stack, several at a time. Returns the results in the order of the stacks.
pub(crate) async fn each<'i, T, F: Future>(items: &'i [T], work: impl FnMut(&'i T) -> F) -> Vec<F::Output> {
    futures::stream::iter(items.iter().map(work)).buffered(AT_ONCE).collect().await
}
