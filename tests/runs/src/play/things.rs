//! Plays what only happens to stacks with [things](crate::app::things).

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::input::options::Options;
use serde_json::json;

use super::Player;
use crate::app::things::PREFIX;
use crate::app::{STACKS, Stack, StackName, app_of};
use crate::aws::settings;
use crate::aws::types::identifier_in;
use crate::check::Violation;
use crate::history::{Action, Deploy, Destroy, Interference, Step};
use crate::others;
use crate::run::{Command, Intent, Run};
use crate::synthesis::things::template;

/// For each app, the stack of the other one that imports its things.
const IMPORTERS: [StackName; 2] = ['E', 'C'];

impl Player<'_> {
    /// Does what happens before the run of a step. Returns the stack that imports meanwhile.
    pub(super) async fn interfere(&mut self, step: &Step) -> Result<Option<StackName>, Violation> {
        let app = match &step.action {
            Action::Deploy(deploy) => deploy.app,
            Action::Rollback(rollback) => rollback.app,
            Action::Destroy(destroy) => destroy.stacks.first().copied().map_or(0, app_of),
            _ => return Ok(None),
        };
        let stacks = STACKS.into_iter().filter(|stack| app_of(*stack) == app);

        let mut importer = None;
        for interference in &step.before {
            match interference {
                Interference::Tag => others::things::tag_all(self.account),
                Interference::ForgetParts => {
                    for stack in stacks.clone().filter(|stack| !self.checker.things.is_torn(*stack)) {
                        others::things::forget_parts(self.account, stack);
                    }
                }
                Interference::Import => {
                    importer = self.import_things(stacks.clone(), IMPORTERS[app]).await?;
                    continue;
                }
            }

            self.account.faults.take();
            let intent = Intent { command: Command::Other, ..Intent::default() };
            self.check(&[Run { intent, ..Run::default() }]).await?;
        }
        Ok(importer)
    }

    /// Deploys a stack that imports all things which these stacks export, if there are any.
    async fn import_things(
        &mut self,
        producers: impl Iterator<Item = StackName>,
        importer: StackName,
    ) -> Result<Option<StackName>, Violation> {
        let mut imports = BTreeSet::new();
        for seen in producers.map(|stack| self.checker.view.stack(stack)) {
            let of_things = seen.exports.keys().filter(|name| name.starts_with(PREFIX));
            imports.extend(of_things.filter(|name| !seen.withdrawn.contains(*name)).cloned());
        }
        if imports.is_empty() {
            return Ok(None);
        }

        self.apps.things(importer).imports = imports;
        let options = Options { exclusively: true, ..Options::default() };
        let deploy = Deploy { app: app_of(importer), stacks: vec![importer], options, ..Deploy::default() };
        let intent = self.deploy(&deploy);
        self.apps.stacks.remove(&importer);

        if let Some(intent) = intent {
            self.run_with_consent(intent, None, &[]).await?;
        }
        Ok(Some(importer))
    }

    pub(super) async fn destroy_importer(&mut self, importer: Option<StackName>) -> Result<(), Violation> {
        if let Some(intent) =
            self.destroy(&Destroy { stacks: Vec::from_iter(importer), ..Destroy::default() })
        {
            self.run_with_consent(intent, None, &[]).await?;
        }
        Ok(())
    }

    /// Returns the ids of the things that a user would let a deploy take over, by their stacks and logical ids.
    pub(super) fn adoptable_things(
        &self,
        app: &BTreeMap<StackName, Stack>,
        stacks: &BTreeSet<StackName>,
    ) -> BTreeMap<(StackName, String), String> {
        let mut adoptable = BTreeMap::new();
        for name in stacks {
            let seen = self.checker.view.stack(*name);
            let Some(things) = app[name].things.as_ref().filter(|_| !seen.has_journal) else { continue };

            for (logical_id, id) in self.checker.things.adoptable(&template(things)) {
                if !seen.ids.contains_key(&logical_id) {
                    adoptable.insert((*name, logical_id), id);
                }
            }
        }
        adoptable
    }

    /// Checks that a stack changes nothing after a night of upkeep, although it reads a secret that is drawn from its own things.
    pub(super) async fn check_things_stay_unchanged(&mut self) -> Result<(), Violation> {
        for name in STACKS {
            let published = self.checker.published(name).or(self.apps.stacks.get(&name));
            let Some(stack) = published.filter(|stack| stack.things.is_some()) else { continue };

            self.apps.stacks.insert(name, Stack { is_broken: false, ..stack.clone() });
            self.apps.things(name).reads_late_settings = true;
            self.draw_late_settings(name);

            let deploy = Deploy { app: app_of(name), ..Deploy::default() };
            let Some(intent) = self.deploy(&deploy) else { continue };
            let (run, _) = self.run_with_consent(intent, None, &[]).await?;
            if run.has_succeeded() {
                self.check_stays_unchanged(&deploy, &run).await?;
                *self.coverage.ends.entry("unchanged after a night of upkeep".to_owned()).or_default() += 1;
                break;
            }
        }
        Ok(())
    }

    /// Gives the secret the name of a thing and the value of an output, unless a stack may have read it already.
    fn draw_late_settings(&self, stack: StackName) {
        let mut late = self.account.late_settings.borrow_mut();
        if !late.is_null() {
            return;
        }

        *late = settings::document();
        if let Some(id) = fastrand::choice(self.checker.things.owned_by(stack)) {
            late["name"] = json!(identifier_in(id));
        }

        let outputs = &self.checker.view.stack(stack).outputs;
        let of_things: Vec<_> = outputs.iter().filter(|(name, _)| name.starts_with(PREFIX)).collect();
        if let Some((_, value)) = fastrand::choice(of_things) {
            late["output"] = json!(value);
        }
    }
}
