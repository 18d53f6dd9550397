//! The texts that `release` prints before it returns stacks to CloudFormation.
//!
//! CloudFormation cannot import every resource as it is: some are created again, and some live settings are reset. [`Summary`] lists these
//! side effects, [`question`] repeats the risky ones, and [`refuse`] reports the *obstacles* that prevent the release.

use cdkd_client::{Client, Error, Result};
use cdkd_core::next_command::Flags;
use cdkd_core::prose;
use cdkd_core::release::{
    ACCEPTED_BY, AddedStatements, Deployed, Effects, HandBack, RecreatedResource, import_may_write,
};
use cdkd_core::resource_types::is_second_create_harmless;
use cdkd_core::schema::{is_custom, is_expanded};
use cdkd_core::text::{one_line, several};

use crate::screen::typed_command;

/// The side effects of releasing one stack or nested stack.
pub struct Summary<'p> {
    /// Which resources CloudFormation imports, with which template, and which it creates again (`anew`).
    plan: &'p HandBack,
    /// What the release changes in the imported resources.
    effects: Effects,
    /// The custom resources for which a second `Create` request is not known to be harmless.
    risky_custom_resources: Vec<RecreatedResource>,
}

impl<'p> Summary<'p> {
    pub async fn new(client: &Client, plan: &'p HandBack) -> Result<Self> {
        let mut risky_custom_resources = plan.recreated_custom_resources();
        if !risky_custom_resources.is_empty() {
            let record = client.record(&plan.key).await?;
            // The type and the recorded properties show whether a second `Create` is harmless. A resource that is not
            // in the state record counts as risky.
            risky_custom_resources.retain(|resource| {
                let state = record.view(&resource.logical_id);
                state.is_none_or(|state| !is_second_create_harmless(state.type_name(), state.properties()))
            });
        }
        Ok(Self { plan, effects: Effects::from_template(&plan.template), risky_custom_resources })
    }

    /// Returns the number of imported resources, and a section for each kind of side effect.
    pub fn text(&self) -> String {
        let Self { plan, effects, .. } = self;
        // The metadata of the import template says what cdkd has deployed. Its `moved` resources are in other
        // CloudFormation stacks now, such as the stack through which cdkd manages a single resource. They join this
        // stack after the first import, and count as imported too.
        let deployed = Deployed::from_template(&plan.template).unwrap_or_default();
        let count = plan.imported.len() + deployed.moved.len();

        let mut lines = vec![format!("{}: CloudFormation imports {}", plan.key, several(count, "resource"))];
        let mut add_section = |heading: &str, items: Vec<String>| {
            if !items.is_empty() {
                lines.push(format!("  {heading}:"));
                lines.extend(items.iter().map(|item| format!("  {item}")));
            }
        };
        add_section("and creates these again", self.created_again_lines());
        add_section("It changes these", self.changed_resource_lines(&deployed));
        let abandoned = plan.abandoned.iter().map(|old| {
            one_line(&format!("! {}  {}  {}", old.logical_id, old.type_name, old.physical_id)).into()
        });
        add_section(
            "These old resources stay in AWS without a stack. Delete them yourself once nothing uses them",
            abandoned.collect(),
        );

        // A live setting differs from the app, such as the `VisibilityTimeout` of a queue that was changed by hand. The
        // release either resets it, or keeps it until the next `cdk deploy` (`is_kept`).
        let (reset_later, reset_now): (Vec<_>, Vec<_>) =
            effects.live_settings.iter().partition(|setting| setting.is_kept);
        for (heading, settings) in [
            (
                "These settings differ in AWS, and CloudFormation resets them to the values in the app",
                reset_now,
            ),
            (
                "These settings differ in AWS. CloudFormation keeps them for now, but the next `cdk \
                 deploy` resets them unless you add them to the app",
                reset_later,
            ),
        ] {
            add_section(
                heading,
                settings.iter().map(|setting| format!("~ {} is {}", setting.place, setting.value)).collect(),
            );
        }
        add_section(
            "cdkd cannot read the live settings of these resources, so the import may undo changes that were made by hand",
            effects.unread.iter().map(|logical_id| format!("? {logical_id}")).collect(),
        );
        lines.join("\n")
    }

    /// Returns a line for each change that the release makes to an imported resource.
    fn changed_resource_lines(&self, deployed: &Deployed) -> Vec<String> {
        let mut changed = Vec::new();
        // The release changes the user data of these instances, groups and launch templates, because the user data
        // names a CloudFormation stack that cdkd has used. AWS may then replace or restart the instances.
        for server in self.plan.resources_with_new_user_data() {
            changed.push(format!(
                "~ {}  gets other user data  ! may replace or restart its servers",
                one_line(&server.name)
            ));
        }
        for place in &self.effects.new_stack_id {
            changed.push(format!("~ {place}  gets another `AWS::StackId`"));
        }
        // These are statements for AWS services in the live policy of an ECR repository, which the app lacks.
        for added in AddedStatements::from_template(&deployed.template) {
            changed.push(format!(
                "~ {}  briefly loses the policy statements that AWS has added; the release puts them back",
                added.repository
            ));
        }
        changed
    }

    /// Returns a line for each resource that CloudFormation cannot import, and therefore creates again.
    fn created_again_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, type_name) in &self.plan.anew {
            let risky_resource =
                self.risky_custom_resources.iter().find(|resource| resource.logical_id == *id);
            // For example, cdkd deploys an `AWS::IAM::Policy` as one part for each role, user or group.
            let is_policy_in_parts = is_expanded(type_name);
            let effect = if risky_resource.is_some() {
                "gets a second `Create` request, and may return different values  ! may lose data"
            } else if is_policy_in_parts {
                "replaces the existing policy of the same name, without an interruption"
            } else if is_custom(type_name) {
                "gets a second `Create` request, which is known to do no harm"
            } else {
                "the old one stays in AWS"
            };
            let name = one_line(risky_resource.map_or(id, |resource| &resource.name));
            lines.push(format!("+ {name}  {type_name}  {effect}"));
        }
        lines
    }
}

/// Returns the warning that holds for all stacks whose import may write properties.
pub fn general_warning(plans: &[HandBack]) -> Option<&'static str> {
    let mut imported = plans.iter().flat_map(|plan| &plan.imported);
    imported.any(|resource| import_may_write(&resource.type_name.as_str().into())).then_some(
        "The import may reset settings that were made by hand and that the app leaves out. To keep such settings, add \
         them to the app and deploy first.",
    )
}

/// Returns the confirmation question, which names everything that may be lost.
pub fn question(stacks: &str, summaries: &[Summary<'_>]) -> String {
    let mut risky_custom_resources = Vec::new();
    let mut recreated_servers = Vec::new();
    let mut reset_now = Vec::new();
    let mut reset_later = Vec::new();
    let mut unreadable_resources = Vec::new();
    for summary in summaries {
        risky_custom_resources
            .extend(summary.risky_custom_resources.iter().map(|resource| resource.name.clone()));
        recreated_servers
            .extend(summary.plan.resources_with_new_user_data().into_iter().map(|resource| resource.name));
        unreadable_resources.extend(summary.effects.unread.iter().map(String::as_str));
        for setting in &summary.effects.live_settings {
            let list = if setting.is_kept { &mut reset_later } else { &mut reset_now };
            list.push(setting.place.clone());
        }
    }

    let mut sentences = Vec::new();
    if !risky_custom_resources.is_empty() {
        sentences
            .push(format!("Creating {} a second time may lose data.", risky_custom_resources.join(", ")));
    }
    if !recreated_servers.is_empty() {
        sentences
            .push(format!("AWS may replace or restart the servers of {}.", recreated_servers.join(", ")));
    }
    if !reset_now.is_empty() {
        sentences.push(format!("CloudFormation resets {}.", reset_now.join(", ")));
    }
    if !reset_later.is_empty() {
        sentences.push(format!("The next `cdk deploy` resets {}.", reset_later.join(", ")));
    }
    if !unreadable_resources.is_empty() {
        sentences.push(format!("The import may undo manual changes to {}.", unreadable_resources.join(", ")));
    }
    sentences.push(format!("Give {stacks} back to CloudFormation?"));
    sentences.join(" ")
}

/// Fails if there are obstacles, with one error that lists them all.
///
/// The user can accept some obstacles with a flag, such as `--alone` for consumers that stay with cdkd. Such an
/// obstacle has its flag in the detail `ACCEPTED_BY`. The hint repeats the user's command with these flags added.
pub fn refuse(obstacles: Vec<Error>) -> Result<()> {
    let mut accepting_flags: Vec<Flags> = Vec::new();
    let mut has_obstacle_without_flag = false;
    for obstacle in &obstacles {
        match obstacle.details.get(ACCEPTED_BY).and_then(|flag| serde_json::from_value(flag.clone()).ok()) {
            Some(flag) if accepting_flags.contains(&flag) => {}
            Some(flag) => accepting_flags.push(flag),
            None => has_obstacle_without_flag = true,
        }
    }

    let is_only_one_obstacle = obstacles.len() == 1;
    // This merges the obstacles into one error.
    let Err(error) = cdkd_client::refuse_release(obstacles) else { return Ok(()) };
    if accepting_flags.is_empty() {
        return Err(error);
    }

    let command = typed_command::with_flags(&Flags::from_iter(accepting_flags));
    let hint = if is_only_one_obstacle {
        prose!("{}; with that flag, the command is {}", error.hint_prose().unwrap_or_default(), command)
    } else if has_obstacle_without_flag {
        prose!("fix the problems that no flag can override, and accept the others with {}", command)
    } else {
        prose!("fix these problems, or accept all of them with {}", command)
    };
    Err(error.hint(hint))
}
