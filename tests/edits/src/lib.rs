//! Deploys the commits of the CDK app in `tests/apps/changing` as its team would, and asks the services of the emulator after
//! each deploy what became of it. `docs/contributing/testing.md` describes the checks.
//!
//! The edit `swap-references` exchanges weak and strong references. Other edits add two stacks that only `addDependency` links: a
//! handler, and its custom resource. With `add-stacks-that-start-early` they also share a value, and with
//! `add-stacks-that-share-a-parameter` an SSM parameter.
//!
//! In an account that only the pipeline deploys to, other services see a change of IAM after six seconds.
//!
//! On a terminal, moves get the default answer. So does the question about a loss of data, which is approved at the second attempt.
//! Other approvals are given at once. A deploy of single stacks may have no question, so its plan is made beforehand.
//! A commit that renames a stack has a mapping file, and one that removes a stack is deployed with
//! `--prune`. One process of Node.js synthesizes all commits beforehand, and a script hands them out in the place of `cdk synth`.

mod account;
mod alarm;
mod checks;
mod failure;
mod history;
mod hotfix;
mod names;
mod reference;
mod refusals;
mod rotation;
mod team;
mod terminal;
mod ways;

use std::thread;
use std::time::Instant;

pub use history::{History, Wanted};
use reference::References;
use team::Team;
pub use ways::Way;

/// An error says what is wrong in words.
pub type Result<T> = std::result::Result<T, String>;

/// What one team has done with a history.
#[derive(Debug, Default)]
pub struct Report {
    /// The edits that were deployed and checked.
    pub edits: usize,
    /// The deploys that were checked, with the first one.
    pub deploys: usize,
    /// The deploys that were rightly refused or declined before.
    pub refusals: usize,
    /// What was wrong with each commit, and how to repeat it.
    pub faults: Vec<String>,
}

/// Lets several teams deploy a history at the same time, each in an account of its own. A team takes its ways in turns.
/// `tell` gets the result of each commit at once.
pub fn play(history: &History, teams: &[Vec<Way>], tell: &(dyn Fn(&str) + Sync)) -> Vec<Report> {
    let references = References::from_history(history);
    thread::scope(|scope| {
        scope.spawn(|| {
            // No team may wait for ever.
            let deployed = std::panic::catch_unwind(|| references.deploy_all());
            references.stop();
            deployed.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
        let references = &references;
        let teams: Vec<_> = teams
            .iter()
            .map(|ways| scope.spawn(move || play_in_ways(history, ways, references, tell)))
            .collect();
        let reports: Vec<_> = teams.into_iter().map(thread::ScopedJoinHandle::join).collect();
        references.stop();
        reports
            .into_iter()
            .map(|report| report.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn play_in_ways(history: &History, ways: &[Way], references: &References<'_>, tell: &dyn Fn(&str)) -> Report {
    // The suite has no team that only uses the pipeline, and so does not wait for this.
    let mut team = match Team::start(ways == [Way::Pipeline]) {
        Ok(team) => team,
        Err(fault) => {
            tell(&fault);
            return Report { faults: vec![fault], ..Report::default() };
        }
    };
    for ((number, commit), &way) in history.commits.iter().enumerate().zip(ways.iter().cycle()) {
        let began = Instant::now();
        let edits = commit.edits.join(", ");
        let title = format!("{}, {way}, commit {number} [{edits}]", history.wanted);
        let earlier = number.checked_sub(1).map(|number| &history.commits[number]);
        let checked = team.deploy(way, earlier, commit, || references.wait_for(number));
        // Later commits can build on a deploy that has failed a check, but not on one that has failed.
        let (faults, goes_on) = match checked {
            Ok(faults) => (faults.join("\n"), true),
            Err(fault) => (format!("{}\n{fault}", team.output()), false),
        };
        if faults.is_empty() {
            tell(&format!("{title}: {} s", began.elapsed().as_secs()));
        } else {
            let fault =
                format!("FAULT at {title}:\n{faults}\nTo repeat it: {}", history.command_up_to(number, ways));
            tell(&fault);
            team.report.faults.push(fault);
        }
        if !goes_on {
            break;
        }
    }
    team.finish()
}
