//! Makes sure before a create that no resource has its name. Start with [`Engine::check_vacancy`].
//!
//! A failed create may leave a resource behind, and AWS may report the identifier of somebody else's resource for it.
//! So before the call, cdkd looks for proof that no resource has the name, and stores it in `Request::unused_name`. The
//! proof is a newly generated name, a read that has found nothing, or a new id of a dependency in the request.
//! `new_ids` lists the generated name and the generated ids of the dependencies that this run has created.

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::direct_calls::{self, Operation};
use crate::error::{Code, Error, Result};
use crate::json::strings;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::name::{PhysicalId, ResourceType};
use crate::protocol::call::{End, Request, failed_call, hint_for_taken_name};
use crate::protocol::recorded::RecordedResource;
use crate::provider::ProviderKind;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan;
use crate::stack_plan::identity::{self, Described, ResourceIdentity};
use crate::stack_plan::ownership::{can_be_marked, has_generated_id};
use crate::stack_plan::removal::leftovers::needs_consent;
use crate::state::{Origin, ResourceState};

impl Engine<'_> {
    /// Deletes the *tainted* resources (the remains of failed creates) that may have the name which a create needs.
    /// `wanted` is `None` if the identity is known only after the create.
    pub(super) async fn delete_colliding_tainted(
        &self,
        request: &Request,
        wanted: Option<&Described>,
    ) -> Result<End> {
        let mut tainted = self.pending_deletes();
        tainted.retain(|entry| is_colliding_tainted(entry, request, wanted));

        for entry in tainted {
            match self.delete_tainted_if_owned(&entry).await {
                Err(error)
                    if error.code() == Code::ProvisioningFailed && !self.has_open_call(&entry.address) =>
                {
                    // The delete was refused, and no call of it is open. If the identity of the new resource is known
                    // (`wanted`), the name certainly collides, so the create fails. Otherwise the create is tried, and
                    // the delete is left to the clean-up.
                    if wanted.is_some() {
                        return Err(error.hint(
                            "a failed create in an earlier deploy left this resource in AWS. cdkd tried \
                             to delete it, because the new resource needs the same name. Delete it \
                             yourself, or give the new resource another name in the app; then deploy \
                             again",
                        ));
                    }
                }
                end => return_if_unfinished!(end?),
            }
        }
        Ok(End::Done)
    }

    /// Returns the first id in the `body` of a create that nobody outside of this stack can have used: one of
    /// `new_ids`, or an [unpublished](Self::unpublished_ids) one.
    pub(super) fn new_id_in_body(
        &self,
        body: &Value,
        new_ids: &[PhysicalId],
        state: &ResourceState,
    ) -> Option<PhysicalId> {
        let unpublished_ids = self.unpublished_ids(state);
        let mut candidates = new_ids.iter().chain(&unpublished_ids);
        candidates.find(|id| strings(body).any(|text| text == *id)).cloned()
    }

    /// Returns the generated ids of a resource's dependencies, if earlier runs have created them but no deploy of the
    /// stack has succeeded yet. No other stack can know these ids.
    fn unpublished_ids(&self, state: &ResourceState) -> Vec<PhysicalId> {
        let record = self.record();
        if !record.is_new() {
            return Vec::new();
        }

        let mut ids = Vec::new();
        for dependency in state.depends_on().filter_map(|address| record.view(address)) {
            let is_created_here = matches!(dependency.origin(), Some(Origin::Create { .. }))
                && dependency.former_stack().is_none();
            if is_created_here && has_generated_id(dependency) {
                ids.push(dependency.id().clone());
            }
        }
        ids
    }

    /// Checks that a create would not overwrite a resource or collide with one, and fails if it would. `true` means
    /// that a read has proven the name to be free. `false` means that there is no proof either way, and the create may
    /// still be sent.
    pub(in crate::lifecycle) async fn check_vacancy(
        &self,
        address: &ResourceAddress,
        wanted: &Described,
        provider: ProviderKind,
        state: &ResourceState,
    ) -> Result<bool> {
        let Described { identity, type_name, identifier, properties } = wanted;
        let schema = schema::lookup(type_name).unwrap_or_default();
        // Some creates do not refuse an existing resource. `PutRolePolicy`, for example, overwrites an inline policy.
        // cdkd has an existence check for these types.
        let create_would_overwrite = direct_calls::has_existence_check(type_name);

        if !Safeguard::CheckBeforeCreate.is_on() {
            return Ok(false);
        }

        // Two stacks could both find the name free. The name is reserved first if the second create would overwrite the
        // first, or if no tag would tell later which stack owns the resource.
        let needs_reservation = create_would_overwrite || !can_be_marked(&schema, properties);
        if needs_reservation && !self.host.claim(identity, create_would_overwrite).await? {
            return Err(self.name_is_taken(address, identity, "another stack is creating it"));
        }

        let exists = if create_would_overwrite {
            self.find_existing(type_name, properties).await?.is_some()
        } else if provider.refuses_duplicates()
            && let Some(identifier) = identifier
        {
            // Cloud Control refuses to create what exists, so the create is safe even if this read fails.
            let Ok(found) = self.read(state, type_name, identifier).await else { return Ok(false) };
            found.is_some()
        } else {
            return Ok(false);
        };

        // A type without a name may be a setting of an account or of another resource. AWS may return such a setting
        // even if nobody has set it. So finding the setting proves nothing, and Cloud Control decides whether it is
        // taken.
        let is_read_conclusive = create_would_overwrite || schema.name.is_some();
        if exists && is_read_conclusive {
            let physical_id =
                identifier.as_ref().map(|identifier| schema::reference(type_name, identifier, properties));
            let hint = hint_for_taken_name(self.key(), address, physical_id.as_deref());
            return Err(self.name_is_taken(address, identity, "it already exists").hint(hint));
        }
        Ok(!exists)
    }

    /// Returns the identifier of the existing resource that a direct create with these properties would overwrite,
    /// collide with or return. Returns `None` if there is none.
    pub(in crate::lifecycle) async fn find_existing(
        &self,
        type_name: &ResourceType,
        properties: &Value,
    ) -> Result<Option<PhysicalId>> {
        self.read_with_retries(|| {
            self.host.provider(ProviderKind::Service).find_existing(type_name, properties)
        })
        .await
    }

    /// Returns the error for a create whose name somebody else has.
    fn name_is_taken(&self, address: &ResourceAddress, identity: &ResourceIdentity, why: &str) -> Error {
        let message = format!("`{}` is taken: {why}", identity.name);
        failed_call(
            self.key(),
            Operation::Create,
            address,
            ResourceType::borrowed(&identity.kind),
            "AlreadyExists",
            &message,
        )
    }
}

/// Whether a pending delete is the remains of a failed create, may be deleted, and may have the name that `request` needs.
fn is_colliding_tainted(entry: &RecordedResource, request: &Request, wanted: Option<&Described>) -> bool {
    if entry.taint().is_none() || !stack_plan::is_deleted_by_policy(&entry.state) {
        return false;
    }
    if let Some(wanted) = wanted {
        return identity::identities(&entry.address, &entry.state).contains(&wanted.identity);
    }

    // The name is not known yet, so any remains of the same logical id and type may have it. If AWS has refused to
    // delete the remains before, and they may hold data, they stay until the user asks for another try.
    let is_earlier_try = entry.address == request.address && entry.state.type_name() == request.type_name;
    is_earlier_try && !needs_consent(&entry.state)
}
