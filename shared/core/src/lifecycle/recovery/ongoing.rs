//! Makes a call wait while AWS still works on an earlier change of the same resource. AWS would otherwise refuse the
//! call, or accept it as no change.
//!
//! That happens after cdkd has [given up](super::give_up) a request. RDS may also keep a change pending until the
//! maintenance window. A rollback fails in that case, because the pending change would overwrite the restored value.

use std::time::Duration;

use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::direct_calls::rds_changes::{self, Database};
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::journal::Outcome;
use crate::protocol::recorded::put;
use crate::protocol::stabilization::Stabilization;
use crate::provider::{CANCELLED, Intent, Progress, ProviderKind, Status};
use crate::schema;
use crate::state::ResourceState;

/// The time between two reads of a database's status.
const DATABASE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// For how long after its request a change may be pending although the status of the database does not show it yet.
const MAX_STATUS_LAG: Duration = Duration::from_mins(5);

impl Engine<'_> {
    /// Records in the resource state that its request was cancelled, by cdkd or by anyone else, so that the next call
    /// for the resource expects AWS to be busy. `calls` runs this before it stores the outcome. Nothing is recorded for
    /// a request that is not cancelled, or that changes only a part of a resource.
    pub(crate) async fn record_given_up_request(
        &self,
        intent: &Intent,
        provider: ProviderKind,
        progress: &Progress,
    ) -> Result<()> {
        let is_cancelled = matches!(&progress.status, Status::Failed { code, .. } if code == CANCELLED);
        let is_for_whole_resource = intent.part.is_empty();
        // With Cloud Control or a direct call, AWS may go on with a cancelled create, update or delete.
        let may_still_run = is_cancelled && provider.may_continue_after_cancel();
        if !may_still_run || !is_for_whole_resource {
            return Ok(());
        }

        // For a create, the record has the new resource only if its state is unfinished. Otherwise it has no state, or
        // that of the old resource of a replacement, which must not get the mark. The remains of the new resource are
        // then recorded with the outcome of its create.
        let Some(mut state) = self.resource(&intent.address) else { return Ok(()) };
        if intent.operation == Operation::Create && !state.is_unfinished() {
            return Ok(());
        }

        // Only Cloud Control can be asked about the request later. For a direct call, only the time is recorded.
        let request_token = provider.works_unattended().then_some(progress.request_token.as_str());
        state.note_given_up_request(intent.at, request_token);
        self.change_record(vec![put(&intent.address, state)]).await.map(drop)
    }

    /// Shows in the progress that the step waits for AWS, if its call conflicts with a request that was given up.
    pub(crate) fn show_wait_if_conflict(
        &self,
        intent: &Intent,
        state: Option<&ResourceState>,
        outcome: &Outcome,
    ) {
        let is_conflict = matches!(outcome, Outcome::Failed { code, .. } if code.contains("Conflict"));
        if is_conflict && state.and_then(ResourceState::given_up_at).is_some() {
            self.log.begin_wait_for_service(&intent.address);
        }
    }

    /// Waits until Cloud Control has ended the request for a resource that was given up, if there is one.
    pub(crate) async fn wait_for_given_up_request(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
    ) -> Result<End> {
        let Some(request_token) = state.given_up_request() else { return Ok(End::Done) };

        self.log.begin_wait_for_service(address);
        // `No` means that the request still runs. The wait is over if it has succeeded or failed, and also if AWS
        // refuses to tell its status.
        if self.wait_for_stabilization(request_token).await? == Stabilization::No {
            return Ok(End::Unfinished);
        }
        self.log.end_wait_for_service(address);
        Ok(End::Done)
    }

    /// Waits until an update can take effect. If a pending change of RDS would overwrite the update, the rollback of a
    /// failed deploy fails, and any other update warns.
    pub(crate) async fn wait_for_earlier_changes(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<End> {
        let address = target.address;
        return_if_unfinished!(self.wait_for_given_up_request(address, state).await?);

        // Only the databases of RDS have pending changes.
        let Some(describe_request) = rds_changes::request(state.type_name(), &self.identifier(state)) else {
            return Ok(End::Done);
        };
        let changed_properties =
            schema::changed(target.type_name(), &target.comparable_properties(state), &target.desired);
        // cdkd waits only for a change that it has begun itself: one that it has given up, or one that it now undoes.
        // `was_deployed_before` is set for every return to the properties of an earlier deploy, whether they come from the record
        // or from a template.
        let follows_own_change = target.was_deployed_before || state.given_up_at().is_some();

        loop {
            let response = self.host.provider(ProviderKind::Service).describe(&describe_request).await?;
            let database = Database::in_response(&response);
            let pending = database.pending_despite_update(&changed_properties, &target.desired);

            let is_changing = follows_own_change && database.is_changing();
            let is_about_to_change = !pending.is_empty() && self.may_status_lag(state);
            let has_to_wait = is_changing || is_about_to_change;
            if !has_to_wait {
                self.log.end_wait_for_service(address);
                return self.report_pending(target, &pending).map(|()| End::Done);
            }

            self.log.begin_wait_for_service(address);
            self.interrupt.cut_short(self.pause(DATABASE_POLL_INTERVAL)).await;
            if self.is_out_of_time() {
                return Ok(End::Unfinished);
            }
        }
    }

    /// Whether RDS may be about to apply an update that was given up, although the database's status does not show it yet.
    fn may_status_lag(&self, state: &ResourceState) -> bool {
        let Some(given_up_at) = state.given_up_at() else { return false };
        applies_immediately(state) && self.host.now() < given_up_at + MAX_STATUS_LAG
    }

    /// Fails or warns if RDS has `pending` changes that would overwrite the update.
    fn report_pending(&self, target: &Target<'_>, pending: &[String]) -> Result<()> {
        if pending.is_empty() {
            return Ok(());
        }

        let address = target.address;
        let message = format!(
            "an earlier deploy changed `{address}` ({}), and RDS will still apply the pending {}. That \
             would overwrite the value that the app has now. cdkd cannot cancel that change",
            target.type_name(),
            pending.join(", ")
        );
        let advice = "cancel the pending change in RDS before the next maintenance window";

        // `state_to_restore` is narrower than `was_deployed_before`: it is set only if the target is a recorded state, as in the rollback
        // of a failed deploy. An update from a template only warns, even if the template is an earlier one.
        if target.state_to_restore.is_some() {
            let error = Error::new(Code::ProvisioningFailed, message);
            return Err(error.hint(format!("{advice}, and deploy again")).detail("logicalId", address));
        }
        self.log.warn(address, format!("{message}; {advice}"));
        Ok(())
    }
}

/// Whether the last update of a database was not left to its maintenance window. Only `ApplyImmediately: false`
/// does that, and a missing property does not. The value of a failed update counts before the recorded one.
fn applies_immediately(state: &ResourceState) -> bool {
    const PROPERTY: &str = "ApplyImmediately";
    let attempted = state.attempted().find(|(name, _)| *name == PROPERTY).map(|(_, value)| value);
    let last_sent = attempted.unwrap_or(&state.properties()[PROPERTY]);
    !schema::loosely_equal(last_sent, &false.into())
}
