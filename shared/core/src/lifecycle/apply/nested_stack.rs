//! Carries out the step of a nested stack, which changes only the state record. Start with
//! [`Deploy::record_nested_stack`].

use super::Deploy;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::not_known;
use crate::protocol::recorded::put;
use crate::run::documents::done::Work;
use crate::stack_plan::{Operation, Step};
use crate::state::ResourceState;
use crate::state::tree::NESTED;
use crate::template::Resource;
use crate::value::Node;

impl Deploy<'_> {
    /// Writes the properties and the outputs of a nested stack to its state, after the resources in it have been deployed.
    pub(super) async fn record_nested_stack(&self, step: &Step, resource: &Resource) -> Result<StepEnd> {
        let path = &step.address;
        let stack_id = self.plan.nested.get(path.as_str()).ok_or_else(|| {
            Error::new(Code::InternalError, format!("the plan has no id for the nested stack `{path}`"))
        })?;

        // The state of a nested stack is *unfinished* while not all of its resources exist. Such a state is dropped, so
        // the step counts as the create.
        let before = self.engine.resource(path).filter(|state| !state.is_unfinished());
        let mut state = before.clone().unwrap_or_else(|| ResourceState::new(NESTED, stack_id));
        let (properties, outputs) = self
            .evaluate(|sources| {
                Ok((
                    self.tree.properties(path, sources)?,
                    self.tree.attributes(&path.nested_stack(), sources)?,
                ))
            })
            .await?;

        let location = TemplateLocation::stack(self.engine.key().stack.as_str()).at(path);
        let stored_form = |node: Node| node.stored().map_err(|reason| not_known(&reason).location(&location));
        let desired = stored_form(properties)?;
        if desired != *state.properties() {
            state.set_properties(desired);
        }
        state.set_attributes(
            outputs
                .into_iter()
                .map(|(name, value)| Ok((name, stored_form(value)?)))
                .collect::<Result<_>>()?,
        );

        state.set_dependencies(self.needs.get(path).map_or_default(Vec::as_slice));
        state.set_deletion_policy(resource.deletion_policy);
        state.set_update_replace_policy(resource.update_replace_policy);
        if let Some(adoption) = self.adoption {
            state.set_protected(adoption.stack.protected.contains(path));
        }

        if before.as_ref() == Some(&state) {
            return Ok(StepEnd::Unchanged);
        }

        let work = if step.operation == Operation::Adopt {
            Work::Adopt
        } else if before.is_some() {
            Work::Update
        } else {
            Work::Create
        };
        Ok(self.engine.change_record(vec![put(path, state)]).await?.did(work))
    }
}
