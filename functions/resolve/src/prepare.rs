//! `prepare` refuses a run that consumers outside of it forbid, before anything is touched.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_aws::store::protocol::drive;
use cdkd_aws::store::stack::Session;
use cdkd_core::input::options::Approval;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::handshake::Handshake;
use cdkd_core::references::export_state::ReleasedExports;
use cdkd_core::references::scan;
use cdkd_core::run::config::RunConfig;
use cdkd_core::run::order::id;
use cdkd_core::run::prepare::{Prepared, PreparedStack, protection};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Error, Result};

use crate::intent::{HandshakeEffects, Participant};
use crate::plans::RunPlans;
use crate::{each, read};

/// Plans all stacks, and refuses the run if stacks outside of it forbid it. Writes only to the runs bucket.
/// Returns the run with the digests of its new documents, for later steps, and the number of resources to move.
pub(crate) async fn deploy(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<(Run, usize)> {
    let config = invocation.documents(run).read::<RunConfig>().await?;
    let outlook = Box::pin(RunPlans::new(invocation, run, &config, stacks)).await?;
    let (mut prepared, mut refused) = (BTreeMap::new(), Vec::new());
    for stack in &outlook.stacks {
        let (of, errors) = outlook.prepare(stack).await?;
        refused.extend(errors);
        if of != PreparedStack::default() {
            prepared.insert(id(stack.0.key()), of);
        }
    }
    scan::together(refused)?;
    Error::all(outlook.refusals())?;
    let review = &config.deploy()?.review;
    if review.require_approval != Approval::Never {
        review.check_approval(&outlook.shown().await)?;
    }
    let known = outlook.view.keep_foreign_exports(run.clone()).await?;
    let prepared = Prepared {
        moves: outlook.moves.decided,
        ..Prepared::new(&run.execution, &outlook.released, prepared)
    };
    Ok((invocation.documents(&known).write(&prepared).await?, prepared.moves.len()))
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
    let of = looked
        .await?
        .into_iter()
        .map(|looked| PreparedStack { warnings: looked.warnings, ..PreparedStack::default() });
    let prepared =
        Prepared::new(&run.execution, &ReleasedExports::new(), keys.iter().map(id).zip(of).collect());
    invocation.documents(run).write(&prepared).await
}
