//! A team deploys one commit after the other to its account, follows hints, and has each deploy checked.

use std::collections::BTreeSet;

use cdkd_test_support::picture::Id;

use crate::account::{ALL_STACKS, APP_NAME, Account, MAPPING, Snapshot};
use crate::checks::data::{self, Markers};
use crate::checks::equal::Description;
use crate::checks::plan::Plan;
use crate::checks::{equal, live, plan, restored};
use crate::failure::FailingStacks;
use crate::history::Commit;
use crate::refusals::{Remedy, consents_in, remedy};
use crate::terminal::Terminal;
use crate::ways::{Additions, Deployer};
use crate::{Report, Result, Way, alarm, hotfix, rotation};

pub struct Team {
    // `watch` ends before its emulator does.
    deployer: Deployer,
    account: Account,
    /// What the account had after the last command.
    deployed: Snapshot,
    markers: Markers,
    /// The resources that an automatic or a requested rollback has retained. The next deploy takes them into use or lets go of them.
    leftovers: BTreeSet<Id>,
    /// The addresses at which deploys and rollbacks have retained resources.
    retained: BTreeSet<String>,
    /// What the commands for the current commit have printed.
    output: String,
    pub report: Report,
}

/// Whether a commit only rolls back the last deploy.
fn goes_back(earlier: &Commit, commit: &Commit) -> bool {
    commit.edits == ["go-back"] && earlier.hint.is_none()
}

impl Team {
    pub fn start(has_slow_iam: bool) -> Result<Self> {
        Ok(Self {
            deployer: Deployer::default(),
            account: if has_slow_iam { Account::start_with_slow_iam() } else { Account::start() }?,
            deployed: Snapshot::default(),
            markers: Markers::default(),
            leftovers: BTreeSet::new(),
            retained: BTreeSet::new(),
            output: String::new(),
            report: Report::default(),
        })
    }

    /// Returns the report, after the checks that are needed only once.
    pub fn finish(mut self) -> Report {
        self.report.faults.extend(self.account.check_password_is_not_stored().err());
        self.report
    }

    pub fn output(&self) -> &str {
        &self.output
    }

    /// Deploys a commit, and returns what the checks find. `reference` returns what a first deploy of it makes.
    pub fn deploy<'a>(
        &mut self,
        way: Way,
        earlier: Option<&Commit>,
        commit: &Commit,
        reference: impl FnOnce() -> Result<&'a Description>,
    ) -> Result<Vec<String>> {
        self.output.clear();
        let mut arguments = commit.alone.clone();
        arguments.push(if arguments.is_empty() { ALL_STACKS } else { "--exclusively" }.to_owned());
        arguments.extend(commit.updates_consumers.then(|| "--update-consumers".to_owned()));
        arguments.extend(commit.prunes.then(|| "--prune".to_owned()));
        let mut faults = Vec::new();
        self.account.set_slow_updates(commit.has_slow_updates)?;
        self.account.set_refused_updates(way == Way::Refusals)?;
        let has_alarm = way == Way::Alarm && commit.hint.is_none();
        if let Some(earlier) = earlier.filter(|earlier| has_alarm && !goes_back(earlier, commit)) {
            faults.extend(self.deploy_and_roll_back(earlier, commit, &arguments)?);
        }
        let can_fail = way == Way::Failure && commit.alone.is_empty();
        if let Some(earlier) = earlier.filter(|earlier| can_fail && !goes_back(earlier, commit)) {
            faults.extend(self.fail_and_roll_back(earlier, commit, &arguments)?);
        }
        if let Some(earlier) = earlier.filter(|earlier| way == Way::Adoption && !goes_back(earlier, commit)) {
            faults.extend(self.release_and_adopt(earlier)?);
            if !commit.alone.is_empty() && commit.hint.is_none() {
                // Only a deploy gives a stack to an app, and this commit leaves some stacks out.
                self.account.run(&[
                    "deploy",
                    &earlier.assembly.to_string_lossy(),
                    ALL_STACKS,
                    "--app-name",
                    APP_NAME,
                    "--yes",
                ])?;
            }
        }
        if !commit.hotfixed.is_empty() {
            hotfix::make(&self.account, &self.deployed, commit)?;
            self.deployed = self.account.snapshot()?;
            self.deployed.picture.resources.retain(|id, _| !self.leftovers.contains(id));
        }
        let way = match way {
            Way::Alarm | Way::Failure | Way::Adoption => Way::Terminal,
            Way::Refusals => Way::Pipeline,
            other => other,
        };
        faults.extend(self.deploy_stacks(way, earlier, commit, arguments, commit.hint.is_some())?);
        if commit.hint.is_some() {
            faults.extend(self.deploy_stacks(way, earlier, commit, vec![ALL_STACKS.to_owned()], false)?);
        }
        if commit.rotates_secret {
            rotation::rotate_and_revert(&self.account, &self.deployed.names, commit)?;
            self.deployed = self.account.snapshot()?;
        }
        faults.extend(self.account.check_stays_unchanged(commit, self.report.edits * 7).err());
        faults.extend(live::check(self.account.api(), &self.deployed.names, earlier, commit).err());
        faults.extend(plan::check_nothing_is_left(&self.account, commit).err());
        faults.extend(equal::check(&equal::describe(&self.account, &self.deployed), reference()?).err());
        self.report.edits += commit.edits.len();
        Ok(faults)
    }

    /// Lets an alarm roll back the deploy of a commit, and returns what is not as before.
    fn deploy_and_roll_back(
        &mut self,
        earlier: &Commit,
        commit: &Commit,
        arguments: &[String],
    ) -> Result<Vec<String>> {
        // A running `watch` would deploy the commit by itself.
        self.deployer = Deployer::default();
        alarm::deploy_and_roll_back(&self.account, commit, &self.with_consents(earlier, commit, arguments)?)?;
        let mut after = self.account.snapshot()?;
        let mut faults =
            Vec::from_iter(restored::check_automatic_rollback(&self.deployed, &after, commit).err());
        faults.extend(live::check(self.account.api(), &after.names, Some(commit), earlier).err());
        let is_leftover = |id: &Id, _: &mut _| {
            !self.deployed.picture.resources.contains_key(id) && after.names.address(id).is_none()
        };
        self.leftovers = after.picture.resources.extract_if(.., is_leftover).map(|(id, _)| id).collect();
        self.deployed = after;
        Ok(faults)
    }

    /// Loses the records. Lets a commit fail and then hang in all stacks that it changes, and fail twice in the last ones, so that the
    /// others are deployed. Rolls all of that back, and returns what is not as before.
    fn fail_and_roll_back(
        &mut self,
        earlier: &Commit,
        commit: &Commit,
        arguments: &[String],
    ) -> Result<Vec<String>> {
        self.deployer = Deployer::default();
        let api = self.account.api();
        let mut faults = Vec::new();

        self.account.lose_and_restore_records()?;
        let arguments = &self.with_consents(earlier, commit, arguments)?;
        let changed = FailingStacks::changed(earlier, commit)?;
        if !changed.is_empty() {
            for deploy in [FailingStacks::deploy, FailingStacks::deploy_and_cancel] {
                deploy(&changed, &self.account, commit, arguments)?;
                faults.extend(
                    restored::check_automatic_rollback(&self.deployed, &self.account.snapshot()?, commit)
                        .err(),
                );
                faults.extend(live::check(api, &self.deployed.names, Some(commit), earlier).err());
            }
        }

        for _ in 0..2 {
            FailingStacks::last(commit)?.deploy(&self.account, commit, arguments)?;
        }
        let half_deployed = self.account.snapshot()?;
        // The stores that the failed release has added need consent. The markers show that no other goes.
        if let Err(refusal) = self.account.run(&["rollback", "--yes"]) {
            let consents = consents_in(&refusal)?;
            self.account.run(
                &["rollback", "--yes"]
                    .into_iter()
                    .chain(consents.iter().map(String::as_str))
                    .collect::<Vec<_>>(),
            )?;
        }

        let mut after = self.account.snapshot()?;
        self.markers.check_rollback(api, &half_deployed.picture, &after.names)?;
        faults.extend(live::check(api, &after.names, Some(commit), earlier).err());
        self.leftovers = restored::check_rollback(&self.account, &self.deployed, &mut after, commit)?;
        let addresses = self.leftovers.iter().filter_map(|id| half_deployed.names.address(id));
        self.retained.extend(addresses.map(ToString::to_string));
        self.deployed = after;
        Ok(faults)
    }

    /// Returns the addresses of the stores that a commit may rightly lose.
    fn at_risk(&self, earlier: &Commit, commit: &Commit) -> BTreeSet<String> {
        &data::at_risk(earlier, commit) | &data::recreated(earlier, commit, &self.retained)
    }

    /// Returns the arguments of a deploy that nobody is asked about, with the names of the stores that its commit gives up.
    fn with_consents(&self, earlier: &Commit, commit: &Commit, arguments: &[String]) -> Result<Vec<String>> {
        let mut arguments = arguments.to_vec();
        if self.at_risk(earlier, commit).is_empty() {
            return Ok(arguments);
        }

        self.account.check_out(commit)?;
        let moves = if commit.mapping.is_empty() { "auto" } else { MAPPING };
        let plan: Vec<&str> =
            ["plan", "--moves", moves].into_iter().chain(arguments.iter().map(String::as_str)).collect();
        if let Err(refusal) = self.account.run(&plan) {
            arguments.extend(consents_in(&refusal)?);
        }
        Ok(arguments)
    }

    /// Gives all stacks to CloudFormation and takes them over again. Returns what is not as before.
    fn release_and_adopt(&mut self, deployed: &Commit) -> Result<Vec<String>> {
        self.deployer = Deployer::default();
        let stacks = self.account.stacks()?;
        let release: Vec<&str> =
            ["release", "--yes"].into_iter().chain(stacks.iter().map(String::as_str)).collect();

        // The first release has to create the deployment to one bucket, the notifications of another and the app's own
        // custom resources again. From then on, these
        // remain with CloudFormation.
        if let Err(refusal) = self.account.run(&release) {
            let hints = refusal.split("`--recreate ").skip(1).filter_map(|rest| rest.split('`').next());
            let accepted = hints
                .filter(|path| {
                    ["Pages", "/Notifications", "Seed", "Welcome", "Licence"]
                        .iter()
                        .any(|part| path.contains(part))
                })
                .flat_map(|path| ["--recreate", path]);
            self.account.run(&release.iter().copied().chain(accepted).collect::<Vec<_>>())?;
        }
        self.account.run(&["adopt", "--yes"])?;
        let mut after = self.account.snapshot()?;
        let differences = equal::differences_of(&self.deployed, &after, &self.account.endpoints);
        let mut faults: Vec<String> =
            differences.iter().map(|difference| format!("after an adoption: {difference}")).collect();
        faults.extend(live::check(self.account.api(), &after.names, Some(deployed), deployed).err());
        // CloudFormation cannot import a custom resource, so the handler has made a second parameter. The first has no owner now.
        let is_old_seed = |id: &Id, _: &mut _| {
            id.name.starts_with("/seeds") && self.deployed.picture.resources.contains_key(id)
        };
        self.account.ignored.extend(after.picture.resources.extract_if(.., is_old_seed).map(|(id, _)| id));

        // Custom resources remain with CloudFormation, in the stacks that it had under the names of the app's.
        let has_remains = |id: &Id, _: &mut _| {
            let has_handlers =
                ["-Data", "-Setup", "-Storage", "-Web"].iter().any(|end| id.name.ends_with(end));
            id.r#type == "AWS::CloudFormation::Stack" && has_handlers && stacks.contains(&id.name)
        };
        self.account.ignored.extend(after.picture.resources.extract_if(.., has_remains).map(|(id, _)| id));

        self.deployed = after;
        Ok(faults)
    }

    /// Deploys the stacks that the arguments choose, and returns what is wrong with the questions, the plan and the data.
    fn deploy_stacks(
        &mut self,
        way: Way,
        earlier: Option<&Commit>,
        commit: &Commit,
        arguments: Vec<String>,
        must_be_refused: bool,
    ) -> Result<Vec<String>> {
        let at_risk = earlier.map_or_default(|earlier| self.at_risk(earlier, commit));
        let goes_back = earlier.is_some_and(|earlier| goes_back(earlier, commit));
        let mut additions = Additions { arguments, approves_loss: false, goes_back };
        let was_refused = !self.attempt(way, commit, &additions)?;
        if was_refused {
            self.follow_hint(commit, !at_risk.is_empty(), &mut additions)?;
            if !self.attempt(way, commit, &additions)? {
                return Err("the deploy has failed again, although the hint was followed".to_owned());
            }
        }
        let shown = self.account.newest_plan()?;
        let plan = Plan::from_stacks(&shown).without_leftovers(&self.leftovers);
        let mut faults = Vec::from_iter(hotfix::check_plan(&shown, &commit.hotfixed).err());
        if !was_refused && (must_be_refused || plan.losses().next().is_some()) {
            faults.push("nothing has stopped a deploy that loses data or an export in use".to_owned());
        }
        if !commit.renames && self.output.contains("Move the identical resources") {
            faults.push("the terminal has offered moves, although nothing was renamed".to_owned());
        }
        let mut after = self.account.snapshot()?;
        for left in
            std::mem::take(&mut self.leftovers).into_iter().filter(|id| after.names.address(id).is_none())
        {
            after.picture.resources.remove(&left);
            self.account.ignored.insert(left);
        }
        faults.extend(plan::check(&plan, &self.deployed, &after).err());
        faults.extend(self.markers.check(self.account.api(), &plan, &at_risk, commit, &after.names).err());
        for retained in plan.retained().filter_map(|address| self.deployed.names.at(address).ok()) {
            after.picture.resources.remove(retained);
            self.account.ignored.insert(retained.clone());
        }
        self.retained.extend(plan.retained().map(str::to_owned));
        self.deployed = after;
        self.report.deploys += 1;
        Ok(faults)
    }

    /// Returns whether the deploy has succeeded.
    fn attempt(&mut self, way: Way, commit: &Commit, additions: &Additions) -> Result<bool> {
        // A deploy that names its stacks may have no question, and then it shows no plan. A refusal is left to the deploy.
        if way != Way::Pipeline && !commit.alone.is_empty() {
            let assembly = commit.assembly.to_string_lossy();
            let mut plan = vec!["plan", &assembly, "--app-name", APP_NAME];
            plan.extend(additions.arguments.iter().map(String::as_str));
            let _refusal = self.account.run(&plan);
        }

        let attempt = self.deployer.deploy(way, &self.account, commit, additions)?;
        self.output.push_str(&attempt.output);
        Ok(attempt.succeeded)
    }

    fn follow_hint(&mut self, commit: &Commit, may_lose_data: bool, additions: &mut Additions) -> Result<()> {
        let remedy = remedy(&self.output, commit, may_lose_data)?;
        let mut picture = self.account.snapshot()?.picture;
        picture.resources.retain(|id, _| !self.leftovers.contains(id));
        if picture != self.deployed.picture {
            return Err("a refused deploy has changed resources".to_owned());
        }
        self.report.refusals += 1;
        match remedy {
            Remedy::Approve => additions.approves_loss = true,
            Remedy::Add(arguments) => additions.arguments.extend(arguments),
            Remedy::Run(arguments) => self.run_hinted(&arguments)?,
        }
        Ok(())
    }

    /// Runs a command that destroys stacks.
    fn run_hinted(&mut self, arguments: &[String]) -> Result<()> {
        let (output, code) = Terminal::open(&self.account, arguments)?.converse(|_| true)?;
        self.output.push_str(&output);
        if code != Some(0) {
            return Err(format!("`cdkdctl {}` has failed, although a hint suggests it", arguments.join(" ")));
        }
        self.deployed = self.account.snapshot()?;
        // CDK retains the log groups of functions.
        let Snapshot { picture, names } = &mut self.deployed;
        let retained = picture
            .resources
            .extract_if(.., |id, _| id.r#type == "AWS::Logs::LogGroup" && names.address(id).is_none());
        self.account.ignored.extend(retained.map(|(id, _)| id));
        Ok(())
    }
}
