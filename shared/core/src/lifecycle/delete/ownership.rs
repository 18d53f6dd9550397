//! Finds out whether this stack still owns a physical resource, and so may delete it. Start with [`Engine::ownership`].

use crate::direct_calls;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Subject, choose};
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::identity::PhysicalResource;
use crate::stack_plan::ownership::{self, Ownership, Taint, can_be_marked, has_generated_id};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Finds out whether this stack still owns a physical resource. The evidence is a generated id, the tags that cdkd
    /// has set on the create (its *marks*), or the records of other stacks.
    ///
    /// The first of these that applies decides:
    ///
    /// 1. The resource of an opaque provider counts as owned.
    /// 2. The resource is read if there is a doubt, or if it has marks and no generated id. Its tags or its absence
    ///    may decide.
    /// 3. A tainted resource that still lacks a proof counts as foreign.
    /// 4. Without a doubt, a generated id or the marks on record are enough.
    /// 5. The resource counts as owned unless another stack has it on record.
    pub(in crate::lifecycle) async fn ownership(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
    ) -> Result<Ownership> {
        let state = &recorded.state;
        let taint = recorded.taint();
        if choose(Subject::Existing(state)).is_opaque() || !Safeguard::ProveOwnership.is_on() {
            return Ok(Ownership::Own);
        }

        // Nobody else can get a generated id, such as that of a VPC. But a name from a template, such as a `RoleName`,
        // may have been freed and taken again. That can have happened if the create has failed (the resource is
        // tainted), or if the resource may be gone (it is *doubtful*). The record alone then does not prove that the
        // resource is this stack's.
        let is_id_generated = has_generated_id(state);
        let is_unproven_taint = taint == Some(Taint::Unproven);
        let is_tainted_or_doubtful = taint.is_some() || state.is_doubtful();
        let name_may_be_taken_over = is_tainted_or_doubtful && !is_id_generated;
        let needs_more_than_record = is_unproven_taint || name_may_be_taken_over;

        let schema = schema::lookup(&physical.type_name).unwrap_or_default();
        // `token` is the value of the tag `cdkd:token` that the create has set. A tagged resource with a name from the
        // template is read even if nothing is in doubt. For example, somebody may have deleted a queue by hand, and
        // another stack may have created a queue of the same name.
        let has_marks = can_be_marked(&schema, state.properties()) && state.token().is_some();
        let has_marked_name = has_marks && !is_id_generated;
        let is_worth_reading = needs_more_than_record || has_marked_name;

        if schema.provisionable() && is_worth_reading {
            match self.read(state, &physical.type_name, &physical.identifier).await {
                Ok(Some(live)) => {
                    if let Some(ownership) =
                        ownership::ownership_by_tags(&schema, state, taint, &live, &self.key().stack)
                    {
                        return Ok(ownership);
                    }
                }
                Ok(None) if is_unproven_taint => return Ok(Ownership::Gone),
                // A read may miss a resource that was just created, so the delete is sent anyway.
                Ok(None) => return Ok(Ownership::Own),
                Err(error) if needs_more_than_record => return Err(error),
                // The role may be allowed to delete, but not to read. Then the record is proof enough.
                Err(_) => {}
            }
        }

        if is_unproven_taint {
            return Ok(Ownership::Foreign("there is no proof that this stack created it".to_owned()));
        }
        let is_identified_by_record = is_id_generated || has_marks;
        if is_identified_by_record && !needs_more_than_record {
            return Ok(Ownership::Own);
        }
        self.ownership_by_records(state, physical).await
    }

    /// Assumes that this stack owns a physical resource, unless the record of another stack lists it too.
    async fn ownership_by_records(
        &self,
        state: &ResourceState,
        physical: &PhysicalResource,
    ) -> Result<Ownership> {
        // Normally only the stacks of this run are searched. All stacks are searched in two cases:
        // - The resource is a setting of a resource outside of this stack, such as the policy of an external bucket. A
        //   concurrent run may have written the same setting.
        // - The resource is doubtful, so another stack may have taken its name.
        let reach = if self.is_setting_of_external_resource(state, physical) || state.is_doubtful() {
            Reach::StackCatalog
        } else {
            Reach::Run
        };

        match self.other_owner(&physical.identity, reach).await? {
            Some(owner) => Ok(Ownership::Foreign(format!("{owner} manages it"))),
            None => Ok(Ownership::Own),
        }
    }

    /// Whether a physical resource is an attachment that a create overwrites, and its parent is not among the
    /// resource's dependencies in this stack. An example is an inline policy on an imported role.
    fn is_setting_of_external_resource(&self, state: &ResourceState, physical: &PhysicalResource) -> bool {
        // Such a type has a read before its create, because the create itself would not refuse an existing setting.
        let is_overwritten_by_create = direct_calls::has_existence_check(&physical.type_name);
        if !physical.identity.is_attachment() || !is_overwritten_by_create {
            return false;
        }

        let mut dependencies = state.depends_on().flat_map(|address| self.resources_of(address));
        !dependencies.any(|dependency| physical.identity.belongs_to(&dependency.state))
    }
}
