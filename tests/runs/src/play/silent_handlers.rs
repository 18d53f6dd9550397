//! A handler stays silent, somebody cancels the deploy, and the handler finishes its update after the rollback. The next deploy of the old
//! app has to send the old properties again.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Player;
use crate::app::things::ThingKind;
use crate::app::{StackName, app_of};
use crate::aws::handlers::{self, Silence};
use crate::aws::types::KEYED;
use crate::check::{Invariant, Violation};
use crate::history::Deploy;
use crate::run::{Command, Intent, Run};

impl Player<'_> {
    /// Does nothing unless the stack is live with a custom resource.
    pub(super) async fn give_up_silent_handler(&mut self, stack: StackName) -> Result<(), Violation> {
        let Some(live) = self.live_app(app_of(stack)) else { return Ok(()) };
        let wanted = self.apps.clone();

        self.apps = wanted.with_stacks(live.stacks);
        let played = Box::pin(self.cancel_and_deploy_again(stack)).await;
        self.apps = wanted;
        played
    }

    async fn cancel_and_deploy_again(&mut self, stack: StackName) -> Result<(), Violation> {
        let deploy = Deploy { app: app_of(stack), stacks: vec![stack], ..Deploy::default() };
        let old_app = self.apps.clone();
        let before = self.custom_resources();

        let Some(things) = self.apps.stacks.get_mut(&stack).and_then(|stack| stack.things.as_mut()) else {
            return Ok(());
        };
        let mut declared = things.declared.values_mut();
        let Some(thing) = declared.find(|thing| thing.kind == ThingKind::Keyed && !thing.is_off) else {
            return Ok(());
        };
        thing.setting += 1;
        let Some(intent) = self.deploy(&deploy) else { return Ok(()) };

        self.account.silence.replace(Silence::AtNextUpdate);
        self.run(intent, None, &[]).await?;
        let Silence::Working(event) = self.account.silence.take() else { return Ok(()) };

        self.account.faults.take();
        handlers::finish_late(self.account, &event);
        let intent = Intent { command: Command::Other, ..Intent::default() };
        self.check(&[Run { intent, ..Run::default() }]).await?;

        self.apps = old_app;
        let Some(intent) = self.deploy(&deploy) else { return Ok(()) };
        let (run, _) = self.run(intent, None, &[]).await?;

        let after = self.custom_resources();
        if run.has_succeeded() && before.iter().any(|(id, old)| after.get(id).is_some_and(|now| now != old)) {
            let detail = format!("{before:?} became {after:?}");
            return Err(Violation::new(
                Invariant::FailedDeployIsRolledBack,
                "a late update stays live",
                &detail,
            ));
        }
        *self.coverage.ends.entry("a late update of a handler".to_owned()).or_default() += 1;
        Ok(())
    }

    /// Returns the settings that the handler keeps, by the ids of their resources.
    fn custom_resources(&self) -> BTreeMap<String, Value> {
        let cloud = self.account.cloud.borrow();
        cloud
            .all_of(KEYED)
            .map(|(id, resource)| (id.clone(), resource.properties["Setting"].clone()))
            .collect()
    }
}
