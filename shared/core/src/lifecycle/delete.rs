//! Takes resources off the record. Every delete, in clean-up, replacement, rollback, recovery and destroy, passes
//! [`Engine::give_up`].

use serde_json::Value;

use super::engine::{Engine, Holder, concerned, finish};
use super::host::Reach;
use super::steps::StepEnd;
use super::target::with_placeholders;
use crate::error::Result;
use crate::plan::identity::Holding;
use crate::plan::ownership::{self, Ownership, Remnant, can_be_marked, has_generated_id};
use crate::plan::{self, Step};
use crate::protocol::call::{End, Request};
use crate::provider::{Fault, Subject, choose, custom, delete_options};
use crate::run::steps::apply::{Work, is_raised};
use crate::safeguard::Safeguard;
use crate::schema;
use crate::services::{self, Operation, deletes};
use crate::state::tree::{NESTED, is_inside};
use crate::state::{Change, Row};
use crate::template::DeletionPolicy;

impl Holder {
    /// Returns what is known of a resource that no deploy has ever put to use.
    pub fn remnant(&self) -> Option<Remnant> {
        Remnant::of(&self.row).filter(|_| self.is_pending)
    }
}

impl Engine<'_> {
    /// Carries out one step of a clean-up or a destroy.
    pub(super) async fn delete(&self, step: &Step) -> Result<StepEnd> {
        let (id, Some(row)) = (step.logical_id.as_str(), &step.before) else { return Ok(StepEnd::Unchanged) };
        finish!(self.settle(id, true).await?);
        let planned = Holder { is_pending: step.id != id, ..Holder::live(id, row) };
        let Some(_locked) = self.take(&concerned(id, row)).await? else {
            return Ok(StepEnd::Later);
        };
        let Some(holder) = self.current(&planned) else { return Ok(StepEnd::Unchanged) };
        if let Some(to) = holder.row.destination().filter(|_| holder.is_pending) {
            return match step.operation {
                plan::Operation::Retain => Ok(self.change(holder.leaves()).await?.did(Work::Retain)),
                _ => Box::pin(self.let_go(&holder, &to)).await,
            };
        }
        match step.operation {
            plan::Operation::Note => Ok(self.change(holder.leaves()).await?.did(Work::Note)),
            plan::Operation::Retain => self.dispose(&holder, DeletionPolicy::Retain).await,
            // The row stays, because the resources in the nested stack are found through it (rule E8).
            _ if row.resource_type() == NESTED && self.is_filled(id) => Ok(StepEnd::Unchanged),
            _ => self.dispose(&holder, step.policy.unwrap_or(DeletionPolicy::Retain)).await,
        }
    }

    /// Whether anything of a nested stack is on record.
    pub(super) fn is_filled(&self, path: &str) -> bool {
        self.record().ids().any(|id| is_inside(id, path))
            || self.waiting().iter().any(|it| is_inside(&it.logical_id, path))
    }

    /// Deletes what a failed create has left. Returns `None` if AWS refuses that. It then stays on record for a later clean-up.
    pub(super) async fn discard(&self, left: &Holder) -> Result<Option<End>> {
        match self.throw_away(left).await {
            Err(error) if !is_raised(&error) => {
                self.host.log_failure(&left.logical_id, &error);
                self.log.warn(&left.logical_id, error.message().to_owned());
                self.undeletable.borrow_mut().insert(left.logical_id.clone());
                if let Some(mut left) =
                    self.current(left).filter(|it| !choose(Subject::Existing(&it.row)).is_opaque())
                {
                    // Until a later run comes to it, somebody else may take its name.
                    left.row.set_doubtful(true);
                    self.change(left.becomes(left.row.clone())).await?;
                }
                Ok(None)
            }
            end => end.map(Some),
        }
    }

    /// Deletes a remnant. One without a proof stays on record as retained, so that a result names it even if this invocation dies.
    pub(super) async fn throw_away(&self, left: &Holder) -> Result<End> {
        let mut left = left.clone();
        let holding = self.holdings(&left.logical_id, &left.row).pop();
        if let Some(holding) = holding.filter(|_| left.remnant() == Some(Remnant::Unproven)) {
            match self.ownership(&left, &holding).await? {
                Ownership::Gone => return self.change(left.leaves()).await,
                Ownership::Own => Remnant::Proven.note(&mut left.row),
                Ownership::Foreign(why) => {
                    self.warn_that_it_stays(&left, &holding, &why);
                    left.row.set_deletion_policy(Some(DeletionPolicy::Retain));
                    return self.change(left.becomes(left.row.clone())).await;
                }
            }
        }
        Ok(self.dispose(&left, plan::policy_of(&left.row)).await?.end())
    }

    pub(super) fn warn_that_it_stays(
        &self,
        Holder { logical_id, .. }: &Holder,
        Holding { type_name, identifier, .. }: &Holding,
        why: &str,
    ) {
        self.log.warn(
            logical_id,
            format!("the {type_name} `{identifier}` of `{logical_id}` stays in AWS, because {why}"),
        );
    }

    /// Takes a row off the record, and does with its things what a deletion policy says.
    pub(super) async fn dispose(&self, holder: &Holder, policy: DeletionPolicy) -> Result<StepEnd> {
        let mut holder = holder.clone();
        let is_deleted = plan::is_deleting(policy, holder.row.resource_type());
        // Without the row, no later run would know a single-resource stack.
        if !is_deleted
            && !self.host.provider(choose(Subject::Existing(&holder.row))).retain(&holder.row).await
        {
            return Ok(StepEnd::Later);
        }
        let mut holdings = self.holdings(&holder.logical_id, &holder.row);
        // Shared parts go first, so that the last part says what the step has done, also if it takes several slices.
        holdings.sort_by_cached_key(|it| self.other_holders(&it.thing, &holder).is_empty());
        let Some(last) = holdings.pop().filter(|_| holder.row.resource_type() != NESTED) else {
            return Ok(self.change(holder.leaves()).await?.did(if is_deleted {
                Work::Delete
            } else {
                Work::Retain
            }));
        };
        for holding in holdings {
            let mut rest = holder.row.clone();
            if schema::is_expanded(rest.resource_type()) {
                rest.remove_part(&holding.identifier, &holding.type_name);
                rest.set_incomplete(true);
            }
            finish!(self.give_up(&holder, &holding, policy, holder.becomes(rest.clone())).await?.end());
            holder.row = rest;
        }
        self.give_up(&holder, &last, policy, holder.leaves()).await
    }

    /// Ends a row's claim to a thing, and then makes the changes `then`. The thing is deleted only if the policy says so, no other
    /// row stands for it (rule P11), and it is the stack's own (rule P2).
    pub(super) async fn give_up(
        &self,
        holder: &Holder,
        holding: &Holding,
        policy: DeletionPolicy,
        then: Vec<Change>,
    ) -> Result<StepEnd> {
        let Holder { logical_id, row, .. } = holder;
        let is_doubted = Safeguard::DoubtFailedDeletes.is_on() && choose(Subject::Existing(row)).can_read();
        let request = Request {
            identifier: Some(holding.identifier.clone()),
            otherwise: if is_doubted {
                holder.becomes(ownership::after_failed_delete(row, holding))
            } else {
                Vec::new()
            },
            ..Request::new(Operation::Delete, logical_id, &holding.type_name, then)
        };
        if Safeguard::KeepSharedThings.is_on() && !self.other_holders(&holding.thing, holder).is_empty() {
            return Ok(Box::pin(self.hand_over(holder, holding, request)).await?.did(Work::Note));
        }
        if !plan::is_deleting(policy, row.resource_type()) {
            if row.is_incomplete() {
                // The physical id of the row may not name this part.
                self.warn_that_it_stays(holder, holding, "its policy retains it");
            }
            return Ok(self.change(request.then).await?.did(Work::Retain));
        }
        if Box::pin(self.would_empty_what_stays(row)).await? {
            return Ok(self.change(request.then).await?.did(Work::Note));
        }
        Box::pin(self.check_former_stack(holder)).await?;
        match self.ownership(holder, holding).await? {
            Ownership::Own => {
                Ok(Box::pin(self.send_delete(row, request, policy == DeletionPolicy::Snapshot))
                    .await?
                    .did(Work::Delete))
            }
            Ownership::Gone => Ok(self.change(request.then).await?.did(Work::Delete)),
            Ownership::Foreign(why) => {
                self.warn_that_it_stays(holder, holding, &why);
                Ok(self.change(request.then).await?.did(Work::Retain))
            }
        }
    }

    /// Finds out whether a thing on record is the stack's own. A name from a template may be somebody else's by now.
    pub(super) async fn ownership(&self, holder: &Holder, holding: &Holding) -> Result<Ownership> {
        let (row, remnant) = (&holder.row, holder.remnant());
        if choose(Subject::Existing(row)).is_opaque() || !Safeguard::ProveOwnership.is_on() {
            return Ok(Ownership::Own);
        }
        let schema = schema::lookup(&holding.type_name).unwrap_or_default();
        let is_unique = has_generated_id(row);
        let is_unsure =
            remnant == Some(Remnant::Unproven) || !is_unique && (remnant.is_some() || row.is_doubtful());
        let has_marks = can_be_marked(&schema) && row.token().is_some();
        if schema.provisionable() && (is_unsure || has_marks && !is_unique) {
            match self.read(row, &holding.type_name, &holding.identifier).await {
                Ok(Some(live)) => {
                    if let Some(ownership) =
                        ownership::by_marks(&schema, (row, remnant), &live, &self.key().stack)
                    {
                        return Ok(ownership);
                    }
                }
                // A read may miss what is new, so a delete is sent all the same where that is allowed.
                Ok(None) => {
                    return Ok(if remnant == Some(Remnant::Unproven) {
                        Ownership::Gone
                    } else {
                        Ownership::Own
                    });
                }
                Err(error) if is_unsure => return Err(error),
                // The record is proof enough for a role that may delete, but not read.
                Err(_) => {}
            }
        }
        if remnant == Some(Remnant::Unproven) {
            return Ok(Ownership::Foreign("there is no proof that this stack created it".to_owned()));
        }
        if !is_unsure && (is_unique || has_marks) {
            return Ok(Ownership::Own);
        }
        // Two runs at the same moment may both have written a setting of something that is outside of both stacks.
        let is_parent = |id: &str| self.rows_of(id).iter().any(|it| holding.thing.belongs_to(&it.row));
        let is_exposed = holding.thing.is_attachment()
            && services::looks(&holding.type_name)
            && !row.dependency_ids().any(is_parent);
        let reach = if is_exposed || row.is_doubtful() { Reach::Estate } else { Reach::Run };
        let owner = self.other_owner(&holding.thing, reach).await?;
        Ok(owner.map_or(Ownership::Own, |owner| Ownership::Foreign(format!("{owner} has it in its state"))))
    }

    async fn send_delete(&self, row: &Row, request: Request, takes_snapshot: bool) -> Result<End> {
        let provider = choose(Subject::Existing(row));
        if provider.takes_all_properties() {
            let properties = self.host.readable(custom::written(&row.lifted())).await?;
            let (body, placeholders) = with_placeholders(&custom::body(&properties, None))?;
            return self.call(Request { body, placeholders, ..request }, Some(row)).await;
        }
        let body = delete_options(row, takes_snapshot);
        let direct = |operation: Operation, body: Value| Request {
            identifier: Some(row.physical_id().to_owned()),
            body,
            ..Request::new(operation, &request.logical_id, row.resource_type(), Vec::new())
        };
        if body.is_object()
            && let Some(patch) = deletes::preparation(row.resource_type(), row.properties())
        {
            match self.call(direct(Operation::Update, patch), None).await {
                // An earlier try has made the update, or the resource is gone.
                Err(error) if matches!(Fault::of(&error), Fault::NotUpdatable | Fault::NotFound) => {}
                end => finish!(end?),
            }
        }
        if takes_snapshot && provider.has_own_stack() {
            finish!(self.call(direct(Operation::Delete, body), None).await?);
            // CloudFormation deletes the stack, and accepts that its resource is gone.
            return self.call(request, Some(row)).await;
        }
        let is_whole = request.type_name == row.resource_type();
        self.call(Request { body, ..request }, is_whole.then_some(row)).await
    }
}
