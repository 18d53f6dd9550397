//! Plays the histories in which queues only move. No queue is ever deleted or created again, and each has exactly one owner
//! wherever a run ends (requirement P33).

use super::{Player, dry_run};
use crate::app::{Edit, STACKS, Setting};
use crate::aws::cloud::QUEUE;
use crate::aws::reviewer::steps_of;
use crate::check::{Invariant, Violation};
use crate::history::{Action, Deploy, History, Step};

impl Player<'_> {
    pub(super) async fn play_moves(&mut self, history: &History, finishes: bool) -> Result<(), Violation> {
        let mut first = None;
        for (number, step) in history.steps.iter().enumerate() {
            self.account.tell(|| format!("---- step {number}"));
            self.attempt(step).await.map_err(|violation| violation.at(number))?;
            let queues = first.get_or_insert_with(|| self.queues());
            self.check_queues(queues).map_err(|violation| violation.at(number))?;
        }
        let Some(queues) = first else { return Ok(()) };
        if !finishes {
            return Ok(());
        }
        self.finish_moves(&queues).await.map_err(|violation| violation.at(history.steps.len()))
    }

    /// `auto` sees only the stacks of the run, so whoever deploys one alone reads its plan first.
    async fn attempt(&mut self, step: &Step) -> Result<(), Violation> {
        self.apps.edit(&step.edits);
        if let Action::Deploy(deploy) = &step.action
            && deploy.options.exclusively
            && let Some(intent) = self.deploy(deploy)
        {
            let plans = self.run(dry_run(&intent), None, &[]).await?.0.preview().plans;
            let mut steps = STACKS.into_iter().flat_map(|stack| steps_of(&plans, stack));
            let is_unwanted = |operation| operation == "create" || operation == "delete";
            let has_journal = STACKS.iter().any(|name| self.checker.view.stack(*name).has_journal);
            if has_journal || steps.any(|step| step["type"] == QUEUE && is_unwanted(&step["operation"])) {
                return Ok(());
            }
        }
        self.step(&Step { edits: Vec::new(), ..step.clone() }).await
    }

    /// Returns the serials of the queues.
    fn queues(&self) -> Vec<u64> {
        self.checker
            .view
            .resources
            .values()
            .filter(|resource| resource.type_name == QUEUE)
            .map(|resource| resource.serial)
            .collect()
    }

    fn check_queues(&self, first: &[u64]) -> Result<(), Violation> {
        let view = &self.checker.view;
        let now = self.queues();
        if now != first {
            let detail = format!("they were {first:?}, and are {now:?}");
            return Err(Violation::new(
                Invariant::NothingHeldGoes,
                "a queue that moves comes or goes",
                &detail,
            ));
        }
        // A journal has what the record does not show yet.
        let stacks = STACKS.map(|name| view.stack(name));
        if stacks.iter().any(|seen| seen.has_journal) {
            return Ok(());
        }
        for (id, _) in view.resources.iter().filter(|(_, resource)| resource.type_name == QUEUE) {
            let owners =
                stacks.iter().flat_map(|seen| seen.ids.values()).filter(|listed| *listed == id).count();
            // A queue that has left belongs to its former stack until the new one has it.
            let is_on_its_way =
                stacks.iter().flat_map(|seen| &seen.departures).any(|departure| departure.id == *id);
            if owners > 1 || owners == 0 && !is_on_its_way {
                let detail = format!("{id} has {owners}");
                return Err(Violation::new(
                    Invariant::Ownership,
                    "a queue has not exactly one owner",
                    &detail,
                ));
            }
        }
        Ok(())
    }

    async fn finish_moves(&mut self, queues: &[u64]) -> Result<(), Violation> {
        self.account.tell(|| "---- the faults stop".to_owned());
        self.apps.edit(&STACKS.map(|name| Edit::Set(name, Setting::Broken(false))));
        let Some(intent) = self.deploy(&Deploy { moves_equal: true, ..Deploy::default() }) else {
            return Ok(());
        };
        let (run, _) = self.run_with_consent(intent, None, &[]).await?;
        if !run.has_succeeded() || STACKS.iter().any(|name| self.checker.view.stack(*name).is_moving) {
            let what = "a run without faults does not finish the moves";
            return Err(Violation::new(Invariant::NoDeadEnd, what, &format!("{:?}", run.failure)));
        }
        self.check_queues(queues)
    }
}
