//! Groups the deploys of a caller into apps, and refuses to choose between several. Start at [`check_one_app`].

use std::collections::BTreeSet;

use super::ReadRun;
use crate::error::Result;
use crate::name::RecordKey;
use crate::revision::log::{Log, LoggedRun};
use crate::run::documents::deploy_summary::LoggedStack;
use crate::run::rollback::refusal;
use crate::text::abridged;

/// How many apps, and how many stacks of each, a refusal names.
const MAX_LISTED: usize = 5;

/// Refuses to choose if the deploys of a caller belong to several apps that still have stacks.
pub(super) fn check_one_app(log: &Log, deploys: &[ReadRun<'_>]) -> Result<()> {
    let mut app_descriptions = Vec::new();
    for (position, app) in group_into_apps(deploys).iter().enumerate() {
        // The app of the newest deploy always counts. Any other app counts only if one of its stacks still has a
        // history, and so was not destroyed.
        if position == 0 || app.stacks.iter().any(|key| log.histories.contains_key(key)) {
            let stacks: Vec<String> = app.stacks.iter().map(|key| key.stack.to_string()).collect();
            app_descriptions.push(format!(
                "`{}` of {}",
                app.last_run.name,
                abridged(&stacks, MAX_LISTED, ", ")
            ));
        }
    }
    if app_descriptions.len() < 2 {
        return Ok(());
    }

    let message = format!(
        "you have deployed several apps, so it is unclear which to roll back. Their last deploys are {}",
        abridged(&app_descriptions, MAX_LISTED, "; ")
    );
    Err(refusal(message).hint("name the stacks to roll back, or run the command in the folder of the app"))
}

/// A group of deploys that are connected by their app names, or by stacks that they have in common.
struct App<'d> {
    last_run: &'d LoggedRun,
    names: BTreeSet<&'d String>,
    stacks: BTreeSet<RecordKey>,
}

/// Groups deploys into apps. Both lists have the newest first.
fn group_into_apps<'d>(deploys: &'d [ReadRun<'_>]) -> Vec<App<'d>> {
    let mut apps: Vec<App<'d>> = Vec::new();
    for (run, summary) in deploys.iter().rev() {
        let mut app = App {
            last_run: run,
            names: summary.app.iter().collect(),
            stacks: summary.chosen().map(LoggedStack::key).collect(),
        };

        let is_same_app = |other: &mut App<'_>| {
            !other.names.is_disjoint(&app.names) || !other.stacks.is_disjoint(&app.stacks)
        };

        // One deploy can connect several groups that have looked like separate apps so far.
        for other in apps.extract_if(.., is_same_app).collect::<Vec<_>>() {
            app.names.extend(other.names);
            app.stacks.extend(other.stacks);
        }
        apps.push(app);
    }

    apps.reverse();
    apps
}
