//! A history: what people do with two apps, and what goes wrong meanwhile. It is plain data, so it can be shrunk and stored.

use std::fmt;

use cdkd_core::input::options::Options;
use cdkd_core::safeguard::Safeguard;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::app::{Edit, Slot, StackName, is_default};
use crate::aws::faults::Fault;
use crate::aws::lambda::Tuning;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// This decides how long each request takes.
    pub seed: u64,
    /// The safeguard that cdkd does without.
    #[serde(default, rename = "switchedOff")]
    pub switched_off: Option<Safeguard>,
    /// With this, a run of a few stacks works in waves as a large one does.
    #[serde(default, rename = "stacksPerWave")]
    pub stacks_per_wave: Option<usize>,
    /// The stack that is in a second region.
    #[serde(default)]
    pub abroad: Option<StackName>,
    /// Whether the steps after the first only move queues, so that none may come or go.
    #[serde(default, rename = "onlyMoves")]
    pub only_moves: bool,
    /// Whether each request to Cloud Control takes up to several seconds.
    #[serde(default, rename = "hasSlowResources")]
    pub has_slow_resources: bool,
    /// Whether the apps read a secret with settings, and have to stay unchanged after a night of upkeep.
    #[serde(default, rename = "readsSettings")]
    pub reads_settings: bool,
    pub steps: Vec<Step>,
}

/// Writes JSON with one line for each step.
impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<String> = self.steps.iter().map(|step| json!(step).to_string()).collect();
        write!(f, "{{\"seed\": {},", self.seed)?;
        let settings = [
            ("switchedOff", json!(self.switched_off)),
            ("stacksPerWave", json!(self.stacks_per_wave)),
            ("abroad", json!(self.abroad)),
            ("onlyMoves", json!(self.only_moves.then_some(true))),
            ("hasSlowResources", json!(self.has_slow_resources.then_some(true))),
            ("readsSettings", json!(self.reads_settings.then_some(true))),
        ];
        for (name, value) in settings.iter().filter(|(_, value)| !value.is_null()) {
            write!(f, " \"{name}\": {value},")?;
        }
        write!(f, " \"steps\": [\n{}\n]}}", steps.join(",\n"))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Step {
    #[serde(skip_serializing_if = "is_default")]
    pub edits: Vec<Edit>,
    #[serde(skip_serializing_if = "is_default")]
    pub action: Action,
    #[serde(skip_serializing_if = "is_default")]
    pub faults: Vec<Fault>,
    #[serde(skip_serializing_if = "is_default")]
    pub beside: Option<Overlap>,
    /// Whether the team deploys the old app or the corrected one at once if the run fails.
    #[serde(rename = "seeksWayOn", skip_serializing_if = "is_default")]
    pub seeks_way_on: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub tuning: Tuning,
    /// What happens to the things before the run.
    #[serde(skip_serializing_if = "is_default")]
    pub before: Vec<Interference>,
    /// What happens to the record of a stack before the run, and is mended with a restore.
    #[serde(skip_serializing_if = "is_default")]
    pub accident: Option<(StackName, Accident)>,
    /// Whether the deploy is first planned while somebody has changed all queues by hand.
    #[serde(rename = "hasHotfixes", skip_serializing_if = "is_default")]
    pub has_hotfixes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Accident {
    Deleted,
    Damaged,
    /// The record is valid JSON, but has `null` for its resources.
    WithoutResources,
    /// An earlier version is copied over the record.
    Older,
    /// The record of another stack is copied over it.
    OfAnotherStack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Interference {
    /// Another tool tags all things that can have tags.
    Tag,
    /// A stack of the other app imports the exports of the things, and is destroyed after the run.
    Import,
    /// The policies get the resource states that they have after an adoption from CloudFormation. These list no parts.
    ForgetParts,
}

/// A second run, which starts while the first is at work.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Overlap {
    /// The time between the two starts, in milliseconds.
    pub after: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub edits: Vec<Edit>,
    pub action: Action,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    #[default]
    Nothing,
    /// Other people make resources with names that [things](crate::app::things) may want, and the parents of some.
    CreateForeignThings,
    Deploy(Deploy),
    /// Saves the plan of a deploy.
    Plan(Deploy),
    /// Deploys the plan that was saved last.
    DeployPlan,
    /// Deploys a plan whose id no dry run has returned.
    DeployUnknownPlan,
    Redeploy(Redeploy),
    Rollback(Rollback),
    /// The deploy of a changed custom resource of this stack is cancelled, because its handler stays silent. That finishes after the
    /// rollback, and the old app is deployed again.
    SilentHandler(StackName),
    /// Two hours pass, and the schedule sweeps twice.
    Expire,
    /// The installation gets one rule for a stack, in the place of any other.
    SetRule(Rule, StackName),
    Destroy(Destroy),
    /// Takes stacks over from CloudFormation or from the cdkd command line tool.
    Adopt(Adopt),
    Release(Release),
    Scrub(Vec<StackName>),
    /// Collects garbage on three days, so that marked assets are deleted.
    CollectGarbage,
    AcceptDrift(Vec<StackName>),
    /// Both apps are deployed, the password is rotated, and the drift is reverted. A history ends with this.
    RotateSecret,
    RebuildIndex,
    Unlock(StackName),
    /// CloudFormation creates a stack that nobody has deployed.
    CdkDeploy(StackName),
    /// The cdkd command line tool adds a queue and an export with a secret to a stack, and writes a record.
    ToolDeploy(StackName, ToolRecord),
    /// All stacks are stored as by a version of cdkd without provenance and revisions.
    EarlierVersion,
    /// A stack of CloudFormation imports this many of its exports from now on, in the order of their names.
    ImportInCloudFormation(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Rule {
    SavedPlan,
    NamedDataLoss,
    /// The review function refuses every plan.
    Review,
    /// The review function refuses a plan that creates a queue in the stack.
    NoNewQueue,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Adopt {
    pub stacks: Vec<StackName>,
    /// Whether it needs an approval, which nobody gives.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_approval: bool,
    /// Whether it is rolled back if it is interrupted, before it is started again.
    #[serde(rename = "isUndone", skip_serializing_if = "is_default")]
    pub is_rolled_back: bool,
    /// Whether a dry run comes first.
    #[serde(skip_serializing_if = "is_default")]
    pub is_planned: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Rollback {
    #[serde(skip_serializing_if = "is_default")]
    pub app: usize,
    /// With a number, the run is named: the last deploy of the app, or the one so many before it.
    #[serde(skip_serializing_if = "is_default")]
    pub before: Option<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<StackName>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    /// Whether a dry run comes first.
    #[serde(skip_serializing_if = "is_default")]
    pub is_planned: bool,
    /// Whether the same command is run once more, as a retried job does.
    #[serde(skip_serializing_if = "is_default")]
    pub is_repeated: bool,
}

/// How the cdkd command line tool writes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToolRecord {
    pub version: u8,
    /// Whether the fields stay that the tool does not know.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_fields: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each one is shrunk by itself")]
pub struct Deploy {
    #[serde(skip_serializing_if = "is_default")]
    pub app: usize,
    /// The stacks to name, unless all are meant.
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<StackName>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    #[serde(skip_serializing_if = "is_default")]
    pub moves_equal: bool,
    /// Whether a mapping file lists what has another place than in the last deploy.
    #[serde(skip_serializing_if = "is_default")]
    pub moves_listed: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub recreate: Option<(StackName, Slot)>,
    #[serde(skip_serializing_if = "is_default")]
    pub allow_data_loss: Option<(StackName, Slot)>,
    #[serde(skip_serializing_if = "is_default")]
    pub parameter: Option<u8>,
    #[serde(skip_serializing_if = "is_default")]
    pub tag: Option<u8>,
    #[serde(skip_serializing_if = "is_default")]
    pub notifies: bool,
    /// Whether queues and things of nobody are taken over if the app has their names.
    #[serde(skip_serializing_if = "is_default")]
    pub adopts_resources: bool,
    /// Whether cdkd finds the retained ones among these queues by itself, with `importExistingResources`.
    #[serde(skip_serializing_if = "is_default")]
    pub imports_existing: bool,
    /// The resources that are taken over because an error has said that their names are taken. Each has its stack, its path there, and
    /// its physical id.
    #[serde(skip_serializing_if = "is_default")]
    pub namesakes: Vec<(StackName, String, String)>,
    /// Whether a dry run comes first, with which the deploy is compared.
    #[serde(skip_serializing_if = "is_default")]
    pub is_planned: bool,
    /// Whether the app has a name, and whether the stacks that it no longer has are pruned.
    #[serde(skip_serializing_if = "is_default")]
    pub is_named: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub prunes: bool,
    /// Whether another app deploys the stacks under its own name, as that of a pull request does.
    #[serde(skip_serializing_if = "is_default")]
    pub is_guest: bool,
    /// Whether the stacks without resources are in the assembly too.
    #[serde(skip_serializing_if = "is_default")]
    pub has_empty_stacks: bool,
    /// Whether the app imports with `Fn.importValue`, for which the manifest has no dependency.
    pub imports_by_name: bool,
    /// Whether new stacks expire after an hour.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: bool,
    /// Whether it removes the expiry of its stacks, with `--expire-in never`.
    #[serde(skip_serializing_if = "is_default")]
    pub never_expires: bool,
    /// Whether an alarm goes off, if the deploy watches one.
    #[serde(skip_serializing_if = "is_default")]
    pub alarm: Option<bool>,
    /// Whether it goes off with the first change of a resource, and not only after the last.
    #[serde(skip_serializing_if = "is_default")]
    pub is_alarm_early: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub no_early_creates: bool,
    /// Whether it stops for everything that a person at a terminal is asked.
    #[serde(skip_serializing_if = "is_default")]
    pub stops_to_ask: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Redeploy {
    pub stacks: Vec<StackName>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    /// The resource of the first stack to forget.
    #[serde(skip_serializing_if = "is_default")]
    pub forget: Option<Slot>,
    /// Whether a dry run comes first.
    #[serde(rename = "isPlanned", skip_serializing_if = "is_default")]
    pub is_planned: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each one is shrunk by itself")]
pub struct Destroy {
    pub stacks: Vec<StackName>,
    /// The resource of the first stack to retain.
    #[serde(skip_serializing_if = "is_default")]
    pub retain: Option<Slot>,
    #[serde(skip_serializing_if = "is_default")]
    pub retain_all: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub waits: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub one_at_a_time: bool,
    /// Whether a dry run comes first, whose id the destroy names if there is one.
    #[serde(skip_serializing_if = "is_default")]
    pub is_planned: bool,
    /// Whether it names the plan of an earlier destroy, which may have been for other stacks.
    #[serde(skip_serializing_if = "is_default")]
    pub names_earlier_plan: bool,
    /// The resource of the first stack whose data may go.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_data_loss: Option<Slot>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Release {
    pub stacks: Vec<StackName>,
    #[serde(skip_serializing_if = "is_default")]
    pub alone: bool,
}
