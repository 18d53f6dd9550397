//! Gets the attributes of a resource after its create or update, from the response, the identifier or a read. Start at
//! `collect_attributes`.

use serde_json::{Map, Value};

use super::{Carry, CarryState, pause_before_try};
use crate::direct_calls::Operation;
use crate::name::PhysicalId;
use crate::protocol::call::recorded_attributes::{attributes, attributes_of_identifier, model_of_identifier};
use crate::protocol::step::{Effect, Next};
use crate::provider::{ProviderKind, ProviderResult};
use crate::timestamp::Timestamp;
use crate::{schema, stack_plan};

impl Carry {
    /// Collects the attributes that `Fn::GetAtt` may ask for later, and reads the resource if the response lacks some.
    pub(super) fn collect_attributes(self, identifier: PhysicalId, model: Option<Value>) -> Next<Self> {
        let type_name = &self.intent.type_name;
        if self.intent.provider.is_some_and(ProviderKind::is_opaque) {
            // The handler of a custom resource, or the CloudFormation stack of this one resource, returns all
            // attributes.
            let returned = model.as_ref().and_then(Value::as_object).cloned().unwrap_or_else(Map::new);
            return self.succeed(&identifier, Some(&returned));
        }

        let Some(schema) = schema::lookup(&self.intent.type_name) else {
            return self.succeed(&identifier, Some(&Map::new()));
        };

        // The response to an update may still have old attributes, such as the earlier `LatestVersionNumber` of a
        // launch template.
        if self.intent.operation == Operation::Update && stack_plan::needs_read_after_update(type_name) {
            return self.read_model(identifier, 0);
        }

        // The read is skipped if the response has all attributes, or if they all follow from the identifier.
        if let Some(model) = model
            && schema.read_only.iter().all(|path| model.get(path.top()).is_some())
        {
            return self.succeed(&identifier, Some(&attributes(&schema, &model)));
        }
        match attributes_of_identifier(&schema, &identifier) {
            Some(attributes) => self.succeed(&identifier, Some(&attributes)),
            None => self.read_model(identifier, 0),
        }
    }

    pub(super) fn read_model(self, identifier: PhysicalId, tries: u32) -> Next<Self> {
        let read =
            Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier: identifier.clone() };
        self.enter_state(CarryState::Reading { identifier, tries }, read)
    }

    /// Handles the model of a resource after a create or an update. AWS may not find a new resource at once
    /// (requirement P19). If the resource cannot be read at all, it is recorded with the attributes in its identifier
    /// (requirement P26).
    pub(super) fn on_model(
        self,
        now: Timestamp,
        identifier: PhysicalId,
        tries: u32,
        response: ProviderResult<Option<Value>>,
    ) -> Next<Self> {
        let may_next_read_succeed = match &response {
            Ok(model) => model.is_none(),
            Err(refused) => refused.is_retryable(),
        };

        if may_next_read_succeed && self.may_repeat_read(now, tries) {
            let tries = tries + 1;
            return self
                .enter_state(CarryState::PausingToRead { identifier, tries }, pause_before_try(tries));
        }

        let model = response.ok().flatten();
        // The resource state keeps what it has if the resource cannot be read after an update.
        if model.is_none() && self.intent.operation == Operation::Update {
            return self.succeed_without_attributes(&identifier);
        }
        let Some(schema) = schema::lookup(&self.intent.type_name) else {
            return self.succeed_without_attributes(&identifier);
        };

        let model = model.unwrap_or_else(|| model_of_identifier(&schema, &identifier));
        self.succeed(&identifier, Some(&attributes(&schema, &model)))
    }
}
