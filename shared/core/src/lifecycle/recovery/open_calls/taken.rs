//! Keeps an open create from being sent again if somebody else has created the resource in the meantime. Start with
//! `fail_create_if_taken`.

use crate::direct_calls::{self, Operation};
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::name::PhysicalId;
use crate::protocol::journal::{Entry, Outcome};
use crate::provider::{Intent, ProviderKind};
use crate::run::steps::apply::ends_invocation;
use crate::schema;
use crate::stack_plan::identity::{Described, ResourceIdentity};
use crate::stack_plan::live::compare::compare;
use crate::state::ResourceState;
use crate::value::Node;

impl Engine<'_> {
    /// Marks an open create as failed if somebody else has created the resource in the meantime. For example, a run
    /// dies before it sends the create of a queue policy, and then another stack sets a policy on the same queue.
    /// Sending the create again would overwrite that policy.
    pub(super) async fn fail_create_if_taken(&self, intent: &Intent) -> Result<()> {
        // Cloud Control needs no check, because it refuses to create a resource that exists.
        if intent.operation != Operation::Create
            || intent.provider.is_some_and(ProviderKind::refuses_duplicates)
        {
            return Ok(());
        }
        // An API method, for example, has no tag of cdkd. So a repeated create takes any method in the same place for
        // its own.
        if direct_calls::children::needs_vacancy(&intent.type_name) {
            return self.fail_create_if_child_exists(intent).await;
        }
        // For a type without an existence check, the create itself refuses a resource that lacks its tag.
        if !direct_calls::has_existence_check(&intent.type_name) {
            return Ok(());
        }

        let properties = Node::from_document(&intent.body)?.stored().unwrap_or_default();
        let Some(wanted) = Described::from_properties(&intent.type_name, properties) else { return Ok(()) };
        let Some(identifier) = self.find_existing(&wanted.type_name, &wanted.properties).await? else {
            return Ok(());
        };

        if self.is_attachment_with_other_content(&wanted, &identifier).await?
            || self.other_owner(&wanted.identity, Reach::EveryRecord).await?.is_some()
        {
            self.fail_open_create(intent).await?;
        }
        Ok(())
    }

    /// Whether an existing resource is an attachment, such as a queue policy, that lacks the `wanted` properties. A
    /// single call writes a whole attachment. So if the content differs, somebody else has written it, and not the open
    /// create.
    async fn is_attachment_with_other_content(
        &self,
        wanted: &Described,
        identifier: &PhysicalId,
    ) -> Result<bool> {
        if !wanted.identity.is_attachment() {
            return Ok(false);
        }

        let state = ResourceState::new(&wanted.type_name, identifier);
        let Some(live) = self.read(&state, &wanted.type_name, identifier).await? else { return Ok(false) };
        let Some(schema) = schema::lookup(&wanted.type_name) else { return Ok(false) };
        let differences = compare(&schema, &wanted.properties, None, &live);
        // `deployed` lists the wanted properties that have another value in AWS.
        Ok(!differences.deployed.is_empty())
    }

    /// Marks the open create of an API's child as failed if another stack has created an equal child. Sending it again
    /// would take that child over.
    async fn fail_create_if_child_exists(&self, intent: &Intent) -> Result<()> {
        let properties = Node::from_document(&intent.body)?.stored().unwrap_or_default();
        let identifier = match self.find_existing(&intent.type_name, &properties).await {
            Ok(Some(identifier)) => identifier,
            Err(error) if ends_invocation(&error) => return Err(error),
            // If the API cannot be read, the create cannot take anything over either.
            Ok(None) | Err(_) => return Ok(()),
        };

        if let Some(identity) =
            ResourceIdentity::from_properties(&intent.type_name, Some(&identifier), &properties)
            && self.other_owner(&identity, Reach::EveryRecord).await?.is_some()
        {
            self.fail_open_create(intent).await?;
        }
        Ok(())
    }

    /// Records an open create as failed, so that it is not sent again.
    async fn fail_open_create(&self, intent: &Intent) -> Result<()> {
        let outcome = Outcome::Failed { code: "AlreadyExists".to_owned(), message: String::new() };
        self.append(vec![Entry::Outcome { id: intent.id.clone(), outcome }]).await?;
        self.open_calls.borrow_mut().retain(|open| open.intent.id != intent.id);
        Ok(())
    }
}
