//! An older commit does not overwrite a newer one.

#![cfg(unix)]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, thread};

use cdkd_e2e::{App, Gate, Stack, World, setting, world, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::json;

use super::named_data::{app_folder, run_in};
use crate::command_line::command::{Said, folder, text};
use crate::failures::cancel::wait_until;
use crate::failures::locks::in_line;
use crate::guards::approval::on_terminal;

/// The repository of an app whose one stack has a parameter.
struct Repository<'w> {
    world: &'w World,
    stack: &'static str,
    folder: PathBuf,
}

fn git(folder: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new("git");
    command.current_dir(folder).env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.args(["-c", "user.name=Test", "-c", "user.email=test@example.com"]).args(arguments);
    Said::by_running(command.stdin(Stdio::null())).shows("").trim().to_owned()
}

impl<'w> Repository<'w> {
    fn new(world: &'w World, stack: &'static str) -> Self {
        let repository = Self { world, stack, folder: world.aws.folder().join(stack) };
        repository.edit("none");
        fs::write(repository.folder.join(".gitignore"), "*.lock\n").unwrap();
        git(&repository.folder, &["init", "--initial-branch=main"]);
        repository
    }

    fn edit(&self, value: &str) {
        app_folder(
            self.world,
            self.stack,
            &json!({}),
            Stack::with(self.stack, &json!({ "P": setting(&json!(value)) })),
        );
    }

    /// Returns the id of the new commit.
    fn commit(&self, value: &str) -> String {
        self.edit(value);
        git(&self.folder, &["add", "."]);
        git(&self.folder, &["commit", "--allow-empty", "--message", value]);
        git(&self.folder, &["rev-parse", "HEAD"])
    }

    /// Returns a shallow clone of the branch as it is now, as a CI system makes it.
    fn check_out(&self, name: &str) -> PathBuf {
        let clone = self.folder.with_file_name(format!("{}-{name}", self.stack));
        git(&self.folder, &["clone", "--depth=1", &format!("file://{}", text(&self.folder)), text(&clone)]);
        clone
    }

    fn run(&self, line: &str) -> Said {
        run_in(self.world, &self.folder, line)
    }
}

#[test]
fn an_older_commit_is_refused_also_from_a_shallow_clone() {
    let world = world();
    let repository = Repository::new(&world, "Older");
    let clones = ["one", "two", "three"].map(|value| {
        repository.commit(value);
        repository.check_out(value)
    });
    for clone in &clones {
        run_in(&world, clone, "deploy").shows("deployed");
    }

    for clone in &clones[..2] {
        run_in(&world, clone, "deploy --yes").refuses("OlderCommit");
        run_in(&world, clone, "plan").refuses("--allow-older-commit");
    }
    assert_eq!(world.held("Older"), "three");
    run_in(&world, &clones[0], "deploy --allow-older-commit").shows("1 updated");
    run_in(&world, &clones[1], "deploy").shows("1 updated");

    repository.run("rollback --yes").shows("1 updated");
    run_in(&world, &clones[0], "deploy").shows("unchanged");
    assert_eq!(world.held("Older"), "one");
}

#[test]
fn a_newer_commit_that_changes_nothing_still_counts() {
    let world = world();
    let repository = Repository::new(&world, "Reverted");
    repository.commit("good");
    repository.run("deploy").shows("deployed");
    repository.commit("bad");
    let bad = repository.check_out("bad");
    repository.commit("good");
    repository.run("deploy").shows("unchanged");

    run_in(&world, &bad, "deploy").refuses("OlderCommit");
    assert_eq!(world.held("Reverted"), "good");
}

#[test]
fn an_older_commit_neither_prunes_nor_brings_back_a_stack() {
    let world = world();
    let repository = Repository::new(&world, "Pruning");
    let commit = |name: &str, stacks: &[&str]| {
        let app = App::from_iter(
            stacks.iter().map(|stack| Stack::with(stack, &json!({ "P": setting(&json!("same")) }))),
        );
        app_folder(&world, "Pruning", &json!({ "appName": "pruning" }), app);
        git(&repository.folder, &["add", "."]);
        git(&repository.folder, &["commit", "--message", name]);
        repository.run("deploy --prune --yes").shows("Pruning");
        repository.check_out(name)
    };

    let without = commit("one", &["Pruning"]);
    let with = commit("two", &["Pruning", "PruningExtra"]);
    run_in(&world, &without, "deploy --prune --yes").refuses("OlderCommit");
    assert_eq!(world.held("PruningExtra"), "same");

    commit("three", &["Pruning"]);
    run_in(&world, &with, "deploy --prune --yes").refuses("OlderCommit");
    world.check_removed("PruningExtra");
}

#[test]
fn an_assembly_from_elsewhere_does_not_get_the_commit_of_the_folder() {
    let world = world();
    let repository = Repository::new(&world, "Elsewhere");
    let commit = repository.commit("committed");
    let other = Stack::with("Elsewhere", &json!({ "P": setting(&json!("other")) }));
    let assembly = folder(&world, "elsewhere.out", &other.into());

    repository.run(&format!("deploy {}", text(&assembly))).shows("deployed");
    assert!(!repository.run("history Elsewhere").shows("deploy").contains(&commit[..8]));
}

#[test]
fn an_older_commit_is_refused_after_it_has_waited_in_line() {
    let world = world_of_cloud_control();
    let repository = Repository::new(&world, "Overtaken");
    repository.commit("one");
    repository.run("deploy").shows("deployed");
    repository.commit("two");
    let older = repository.check_out("two");
    repository.commit("three");

    thread::scope(|scope| {
        let gate = Gate::new(&world, FaultRule::on("cloudcontrol", "UpdateResource"), When::Before);
        let newer = scope.spawn(|| repository.run("deploy"));
        gate.wait();
        let waiting = scope.spawn(|| run_in(&world, &older, "deploy --wait-in-line 300"));
        wait_until("the older commit waits", || !in_line(&world).is_empty());
        drop(gate);
        newer.join().unwrap().shows("deployed");
        waiting.join().unwrap().refuses("OlderCommit");
    });
    assert_eq!(world.held("Overtaken"), "three");
}

#[test]
fn a_terminal_asks_before_it_replaces_a_commit_of_another_branch() {
    let world = world();
    let repository = Repository::new(&world, "Diverged");
    repository.commit("base");
    git(&repository.folder, &["switch", "--create", "hotfix"]);
    let hotfix = repository.commit("hotfix");
    repository.run("deploy").shows("deployed");
    git(&repository.folder, &["switch", "main"]);
    repository.commit("feature");

    let deploy = |answer| on_terminal(&world, &["deploy", text(&repository.folder)], answer);
    let (is_deployed, screen) = deploy("n\n");
    assert!(!is_deployed && screen.contains(&format!("lacks the live commit {}", &hotfix[..8])), "{screen}");
    assert!(deploy("y\n").0);

    // The live commit is further back than the ancestors that a run is told of.
    for number in 0..25 {
        repository.commit(&number.to_string());
    }
    let (is_deployed, screen) = deploy("");
    assert!(is_deployed && !screen.contains("[y/N]"), "{screen}");
}

#[test]
fn a_preview_takes_any_commit() {
    let world = world();
    let repository = Repository::new(&world, "AnyCommit");
    repository.commit("one");
    let older = repository.check_out("one");
    repository.commit("two");

    repository.run("deploy --app-name pr-1 --expire-in 1d").shows("deployed");
    run_in(&world, &older, "deploy --app-name pr-1 --expire-in 1d").shows("1 updated");
}

#[test]
fn a_rollback_to_a_commit_skips_the_deploys_with_uncommitted_changes() {
    let world = world();
    let repository = Repository::new(&world, "Dirty");
    let commit = repository.commit("committed");
    fs::write(repository.folder.join("outputs.json"), "{}").unwrap();
    repository.run("deploy").shows("deployed");
    repository.edit("experiment");
    repository.run("deploy").shows("deployed");
    repository.commit("next");
    repository.run("deploy").shows("deployed");

    assert_eq!(
        repository.run("history Dirty").shows(&format!("{}-dirty", &commit[..8])).matches("-dirty").count(),
        1
    );
    repository.run(&format!("rollback --to {commit}")).shows("deployed");
    assert_eq!(world.held("Dirty"), "committed");
}
