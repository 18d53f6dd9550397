//! The provider for updates and deletes that Cloud Control cannot make. It imports the resource into a temporary
//! CloudFormation stack, and lets CloudFormation make the change.
//!
//! The work has several stages. The current `Stage` serves as the request token, which the journal stores, so that
//! another invocation can continue. Each call of `follow` advances it.
//!
//! An update goes from `Changing`, which includes its import, to `Changed`. A delete goes from `Importing` to
//! `Deleting`. Either can end in `Failed`. In `Changed` and `Failed`, only the temporary stack remains to be deleted.

use std::time::Duration;

use cdkd_aws::providers::temporary_stacks::StackUpdate;
use cdkd_aws::system;
use cdkd_core::direct_calls::Operation;
use cdkd_core::lifecycle::Pending;
use cdkd_core::protocol::stack_update::Stage;
use cdkd_core::provider::temporary_stack::TemporaryStack;
use cdkd_core::provider::{Address, Progress, Provider, ProviderResult, Sent, Status};
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use crate::context::Context;

/// The time between two polls. CloudFormation allows an account only a few such requests per second.
const NEXT_POLL: Duration = Duration::from_secs(1);

pub(crate) struct TemporaryStackProvider<'s>(pub &'s Context<'s>);

fn progress(stage: &Stage, status: Status) -> Progress {
    let retry_after = Some(system::now() + NEXT_POLL);
    Progress { request_token: stage.token(), status, identifier: None, model: None, retry_after }
}

impl TemporaryStackProvider<'_> {
    /// Returns the object that sends the requests for a call. It sends nothing yet.
    fn stack_update<'a>(&'a self, call: Sent<'a>) -> Result<StackUpdate<'a>> {
        let stack = TemporaryStack::new(&self.0.session.key.stack, call.intent)?;
        Ok(StackUpdate {
            stacks: self.0.single_resource_stacks(),
            stack,
            client_token: &call.intent.client_token,
        })
    }
}

impl Provider for TemporaryStackProvider<'_> {
    /// Only checks access and returns the first stage. So a temporary stack never exists before the journal has its
    /// stage.
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let access = self.stack_update(call)?.check_access().await;
            let first_stage =
                if call.intent.operation == Operation::Delete { Stage::Importing } else { Stage::Changing };
            Ok(access.map(|()| progress(&first_stage, Status::InProgress)))
        })
    }

    fn follow<'a>(
        &'a self,
        call: Sent<'a>,
        request_token: &'a str,
    ) -> Pending<'a, Result<ProviderResult<Progress>>> {
        // Each token of this provider is a stage. For any other token, `poll` returns an internal error.
        let Some(stage) = Stage::parse(request_token) else { return self.poll(request_token) };

        Box::pin(async move {
            let secrets = &self.0.secrets;
            if let Some(state) = call.state {
                // A failure may repeat a secret that the resource has.
                secrets.recognize(state).await;
            }

            let response = self.stack_update(call)?.advance(&stage).await;
            // `Stage::Failed` carries the message of AWS into the journal. The message is masked once, when a working
            // stage turns into `Failed`.
            let response = secrets.mask_response(response, |mut next| {
                let was_working = matches!(stage, Stage::Changing | Stage::Importing | Stage::Deleting);
                if was_working && let Some(Stage::Failed { message, .. }) = &mut next {
                    *message = secrets.redacted(message);
                }
                next
            });

            // If no stage follows, the work is over, and the last stage says whether it has succeeded.
            Ok(response.map(|next| match next {
                Some(next) => progress(&next, Status::InProgress),
                None => progress(&stage, stage.clone().outcome()),
            }))
        })
    }

    /// Always fails, because a stage can only be advanced together with its call, which `follow` has.
    fn poll<'a>(&'a self, _request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async {
            Err(Error::new(
                Code::InternalError,
                "cdkd has lost track of the temporary CloudFormation stack with which it provisions \
                 this resource; deploy again",
            ))
        })
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(self.0.read(address))
    }
}
