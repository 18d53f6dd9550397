//! Detects which features the installed version of cdkd has, because a client may be newer than the installation. It searches the
//! definitions of the state machines for marker words.
//!
//! Released clients search for the same words, so the state machines have to keep them, even those in comments. Do not add more: for a new
//! feature, compare the [version](crate::Installation) of the installation.

use serde_json::Value;

use crate::error::Result;
use crate::runs::PLAN;
use crate::{Client, Machine};

/// The state of `cdkd-destroy` that makes a dry run.
const DRY_RUN_OF_DESTROY: &str = "Plan destroy";
/// `cdkd-plan` has this word if a deploy understands the input field `stopToAsk`.
const STOPS_TO_ASK: &str = "stopToAsk";
/// `cdkd-plan` has this word if large assets may be uploaded as separate archives, called parts.
const READS_PARTS: &str = "cdkd.parts.json";
/// `cdkd-deploy` has this word if a deploy can be cancelled.
const CANCELS: &str = "cancellations/";

impl Client {
    /// Whether the installed `cdkd-destroy` has a dry run. One that has none ignores `dryRun`, and destroys for real.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to describe the state machine.
    pub async fn plans_destroys(&self) -> Result<bool> {
        let definition = self.definition(Machine::Destroy.name()).await?;
        let definition: Value = serde_json::from_str(&definition).unwrap_or_default();
        Ok(definition["States"][DRY_RUN_OF_DESTROY].is_object())
    }

    /// Whether the installation is known to obey approvals, moves and refusals of data loss. An older installation
    /// would ignore these fields of the input, with a warning. They were added in the same version as the state machine
    /// `cdkd-plan`, so its existence is the sign.
    pub async fn obeys_guards(&self) -> bool {
        self.definition(PLAN).await.is_ok()
    }

    /// Whether the installation is known to understand `stopToAsk`. With that field, a deploy fails before any change
    /// if a person has to be asked, for example whether to move a renamed resource. An older installation would delete
    /// that resource without asking.
    pub async fn stops_to_ask(&self) -> bool {
        self.definition(PLAN).await.is_ok_and(|definition| definition.contains(STOPS_TO_ASK))
    }

    /// Whether the installation is known to read the parts of an assembly.
    pub(crate) async fn reads_parts(&self) -> bool {
        self.definition(PLAN).await.is_ok_and(|definition| definition.contains(READS_PARTS))
    }

    /// Whether the installation is known to ignore a cancellation.
    ///
    /// Like the methods above, this returns `false` if the caller may not read the definition. It asks for the lack of
    /// the feature, so that such a caller can still try to cancel.
    pub(crate) async fn ignores_cancellations(&self) -> bool {
        self.definition(Machine::Deploy.name()).await.is_ok_and(|definition| !definition.contains(CANCELS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEPLOY: &str = include_str!("../../../statemachine/deploy.asl.json");
    const DESTROY: &str = include_str!("../../../statemachine/destroy.asl.json");
    const PLAN: &str = include_str!("../../../statemachine/plan.asl.json");

    #[test]
    fn the_state_machines_keep_the_words_that_released_clients_search_for() {
        assert!(DESTROY.parse::<Value>().unwrap()["States"][DRY_RUN_OF_DESTROY].is_object());
        assert!(PLAN.contains(STOPS_TO_ASK));
        assert!(PLAN.contains(READS_PARTS));
        assert!(DEPLOY.contains(CANCELS));

        // `cdkdctl verify` waits until a deploy has entered this state.
        let deploy: Value = DEPLOY.parse().unwrap();
        assert!(deploy["States"]["Deploy stacks"]["ItemProcessor"]["States"]["Apply"].is_object());
    }
}
