//! Sends one request to a provider. If AWS refuses a repeated create, this looks for the resource that the first try
//! may have left, or warns of it. Start with [`Engine::send`].

use crate::direct_calls::{self, Operation};
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::provider::{Fault, Intent, Progress, ProviderKind, ProviderResult, Refused, Sent, Status, mark};

impl Engine<'_> {
    /// Sends a call. The inner result is the answer of AWS, which may be a refusal.
    ///
    /// A create may be repeated because its response was lost, and the identifier with it. If the service refuses the
    /// repetition, the first try may still have created a resource. If the type has an existence check, as an S3 bucket
    /// does, this looks for that resource. It returns the refusal as a failed `Progress`, which can carry the
    /// resource's identifier. For any other type, this only warns of a possible copy.
    pub(super) async fn send(
        &self,
        provider: ProviderKind,
        call: Sent<'_>,
    ) -> Result<ProviderResult<Progress>> {
        let type_name = &call.intent.type_name;
        let refused = match self.host.provider(provider).send(call).await? {
            Ok(progress) => return Ok(Ok(progress)),
            Err(refused) => refused,
        };
        self.reroute_if_denied(provider, call.intent, &refused);

        if !may_have_left_a_copy(provider, call, &refused) {
            return Ok(Err(refused));
        }

        if !direct_calls::has_existence_check(type_name) {
            self.warn_of_possible_copy(call.intent);
            return Ok(Err(refused));
        }

        let identifier = self.find_existing(type_name, &call.states()?.desired).await?;
        let status = Status::Failed { code: refused.code, message: refused.message };
        Ok(Ok(Progress { request_token: String::new(), status, identifier, model: None, retry_after: None }))
    }

    /// Warns that the first try of a create may have left a resource which cdkd cannot look up.
    fn warn_of_possible_copy(&self, intent: &Intent) {
        let Intent { address, type_name, .. } = intent;
        let mark = mark(&intent.client_token);
        let where_to_look = if direct_calls::children::is_child(type_name) {
            "in the API Gateway API or Lambda function that it belongs to".to_owned()
        } else {
            format!("with the tag `cdkd:token={mark}`")
        };
        self.log.warn(
            address,
            format!(
                "cdkd could not confirm whether `{address}` was created, so AWS may have a copy \
                 that belongs to no stack. Look for an extra {type_name} {where_to_look}, and delete it if \
                 the stack does not list it"
            ),
        );
    }
}

/// Whether a refused call repeats a create whose first try may have left a resource that cdkd does not know.
fn may_have_left_a_copy(provider: ProviderKind, call: Sent<'_>, refused: &Refused) -> bool {
    let is_repeated_create = call.is_repeat && call.intent.operation == Operation::Create;
    if !is_repeated_create {
        return false;
    }

    // No unknown copy can exist if a client token or a known identifier leads to the resource of the first try.
    if provider.has_client_tokens() || call.intent.identifier.is_some() {
        return false;
    }

    // A retryable refusal and `AlreadyExists` are left to the state machine of the call. Any other refusal counts.
    !refused.is_retryable() && Fault::from_code(&refused.code) != Fault::AlreadyExists
}
