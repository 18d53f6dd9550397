//! This module checks the values in the inputs of the state machines, whose types are in [`crate::input::execution`].
//!
//! A value of the wrong form is refused with `InvalidInput`. The error names the field and the form that it should have, but
//! never the value.
//!
//! Each state machine has a checked type here, with a function such as [`DeployInput::parse`]. That function first
//! calls `execution::read`, which deserializes the input and warns of unknown fields. It then parses names, regions and
//! addresses, and refuses fields that contradict each other.
//!
//! A `Form`, such as `forms::DEPLOY`, lists the fields of one input, and creates the errors about them.

use std::fmt;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::stacks::selection::Selection as AssemblySelection;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::input::execution::{
    Adoption, DeployRequest, StartDeploy, StartDestroy, StartDrift, StartScrub, read,
};
use crate::input::expiry::Expiry;
use crate::input::moves::MoveResources;
use crate::input::options::{LONGEST_WAIT, Options};
use crate::input::{Form, forms, selection};
use crate::json::scalar;
use crate::name::{LogicalId, PhysicalId, Region, StackName};
use crate::text::one_line;

/// The input of `cdkd-deploy`, once it is checked.
///
/// This type dereferences to [`StartDeploy`], the input as it was written. A field that needs no parsing is declared
/// only there: `input.options` is `input.given.options`. If both types have a field, the parsed one wins:
/// `input.region` is a `Region`, and `input.given.region` is the text. The fields that `DeployRequest` has beside its
/// `StartDeploy`, such as `keep_owners`, are copied here.
#[derive(Clone, derive_more::Deref)]
pub struct DeployInput {
    /// The input as it was written.
    #[deref]
    given: StartDeploy,
    pub source: AssemblySource,
    /// The stacks to deploy: names, display names, artifact ids or globs. An empty list means every stack of
    /// the account.
    pub stacks: Vec<String>,
    /// The region for stacks that do not name one.
    pub region: Option<Region>,
    /// The values for the parameters of the templates, by stack and parameter name.
    pub parameters: StackValues,
    /// The physical ids of existing resources that become part of the stacks, by stack and logical id. They come from
    /// the field `adopt` if that is an object. `"adopt": true` is [`AssemblySource::CloudFormation`] instead.
    pub resources_to_import: StackValues,
    /// The logical ids of resources that leave the record but stay in AWS. They are allowed only with `redeploy`.
    pub forget: Vec<String>,
    pub moves: MoveResources,
    /// Whether the deploy is refused if it would take a stack from the app that owns it.
    pub keep_owners: bool,
    /// Whether `requireApproval` also refuses every other change that a person at a terminal would have to confirm.
    pub stop_to_ask: bool,
    /// Whether a new resource is imported instead of created if its name is taken, such as a bucket that an earlier
    /// stack has left behind. The template has to give the resource a fixed name, and to retain it.
    pub import_existing_resources: bool,
    /// The strings of the app's templates that have characters outside ASCII. CloudFormation returns such characters as
    /// question marks, so an adoption restores them from this list.
    pub texts: Vec<String>,
    pub claims: Claims,
    /// The warnings about unknown fields.
    pub warnings: Vec<String>,
}

/// What the caller says about a run: who has started it, and from which commit. cdkd shows these texts but cannot verify them.
#[serde_with::apply(String => #[serde(skip_serializing_if = "String::is_empty")])]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Claims {
    pub started_by: String,
    pub commit: String,
}

impl Claims {
    /// How many characters of each text are kept.
    const MAX_CHARACTERS: usize = 200;

    /// Reads the claims from the raw input, because `startedBy` may have any JSON type there.
    pub fn from_input(input: &Value) -> Self {
        Self { started_by: Self::shortened(&input["startedBy"]), commit: Self::shortened(&input["commit"]) }
    }

    fn shortened(claim: &Value) -> String {
        claim.as_str().unwrap_or_default().chars().take(Self::MAX_CHARACTERS).collect()
    }

    /// Returns the words that follow the name of a run, such as `, by dana, commit 4f1c0a9`. They are empty if nothing is known.
    pub fn as_suffix(&self) -> String {
        let mut suffix = String::new();
        for (label, claim) in [(", by ", &self.started_by), (", commit ", &self.commit)] {
            if !claim.is_empty() {
                suffix.push_str(label);
                suffix.push_str(&one_line(claim));
            }
        }
        suffix
    }
}

/// What the input of a destroy allows, and on which conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DestroyConditions {
    /// The id that a dry run has returned. The destroy is refused if it would do anything else.
    pub plan_id: Option<String>,
    /// The resources with data that the destroy may delete.
    pub allow_data_loss: Vec<String>,
    /// Whether the destroy is refused unless the stacks have expired.
    pub only_if_expired: bool,
}

/// Where the templates of a deploy come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AssemblySource {
    /// A cloud assembly that was uploaded.
    Upload(Location),
    /// The run takes over the stacks as CloudFormation has them (`"adopt": true`).
    CloudFormation,
    /// The run repeats the last deploy (`redeploy`).
    Records,
    /// The run rolls back to an earlier deploy. The string is the value of `rollbackTo`.
    History(String),
}

/// The place to which an assembly was uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `s3://bucket/key.zip`
    Zip { bucket: String, key: String },
    /// `s3://bucket/prefix/`. The prefix ends with `/`, or is empty for the whole bucket.
    Prefix { bucket: String, prefix: String },
}

/// Values for stacks in the input of a run: stack → name → value. `Debug` prints only the names, because the value of a
/// parameter may be a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StackValues(IndexMap<String, IndexMap<String, String>>);

/// The input of `cdkd-destroy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestroyInput {
    /// The stacks to destroy, at least one.
    pub stacks: Vec<StackName>,
    pub region: Option<Region>,
    /// The logical ids of resources that stay in AWS. They may belong to any of the stacks.
    pub retain: Vec<LogicalId>,
    /// Whether all resources stay in AWS, so that cdkd only forgets the stacks.
    pub retain_all: bool,
    /// Whether CloudFormation has imported the stacks, so that other stacks may go on importing from them.
    pub hand_over: bool,
    pub conditions: DestroyConditions,
    pub claims: Claims,
    /// How many seconds to wait in line for stacks that other runs work on or wait for.
    pub lock_wait_seconds: u32,
    /// Whether the destroy is only planned.
    pub dry_run: bool,
    /// The warnings about unknown fields.
    pub warnings: Vec<String>,
}

/// The input of `cdkd-scrub`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubInput {
    /// The stacks to examine. An empty list stands for all.
    pub selection: selection::Selection,
    /// Whether nothing is changed.
    pub dry_run: bool,
    /// Whether the run fails if it finds a secret in plain text.
    pub fail: bool,
    /// The warnings about unknown fields.
    pub warnings: Vec<String>,
}

/// The input of `cdkd-drift`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriftInput {
    /// The stacks to check. An empty list stands for all.
    pub selection: selection::Selection,
    /// Whether the drifted properties are marked in the records, so that the next deploy reverts them. To *accept*
    /// drift means to record it, not to keep it.
    pub accept: bool,
    /// Whether the run fails if anything has changed.
    pub fail: bool,
    /// The warnings about unknown fields.
    pub warnings: Vec<String>,
}

/// The key under which [`StackValues`] has the values for every stack of the run.
pub const ALL_STACKS: &str = "*";

/// The name of the input of a deploy in error messages.
const DEPLOY_INPUT_NAME: &str = forms::DEPLOY.name;

/// Leaves out the fields that may have secrets.
impl fmt::Debug for DeployInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeployInput")
            .field("source", &self.source)
            .field("stacks", &self.stacks)
            .field("parameters", &self.parameters)
            .finish_non_exhaustive()
    }
}

impl DeployInput {
    /// Returns when new stacks are to expire, or `None` without `expireIn`. `parse` has already refused an invalid
    /// value.
    pub fn expiry(&self) -> Option<Expiry> {
        Expiry::parse(self.expire_in.as_deref()?).ok()
    }

    /// Removes the entries of `stacks` that `is_wanted` rejects, and their parameters. An adoption uses this to skip
    /// the stacks that an earlier run has already adopted.
    pub fn retain_stacks(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let left_out: Vec<String> = self.stacks.extract_if(.., |name| !is_wanted(name)).collect();
        self.parameters.0.retain(|stack, _| !left_out.contains(stack));
    }

    /// Parses an execution's input.
    pub fn parse(input: &Value) -> Result<Self> {
        let form = &forms::DEPLOY;
        let (request, warnings) = read::<DeployRequest>(input, form)?;
        // A `DeployRequest` is the whole input. `StartDeploy` has most fields, and the newer ones are beside it,
        // because adding them would break the programs that build a `StartDeploy`.
        let given = request.start;
        check_options(&given.options)?;
        check_app(&given)?;
        if let Some(expire_in) = &given.expire_in {
            Expiry::parse(expire_in)?;
        }
        if let Some(triggers) = &given.rollback_triggers {
            triggers.check()?;
        }
        let source = read_source(&given)?;

        let checked_input = Self {
            source,
            stacks: checked_patterns(form, given.stacks.clone())?,
            region: parse_region(form, given.region.as_deref())?,
            parameters: StackValues::read("parameters", &given.parameters)?,
            resources_to_import: match &given.adopt {
                Some(Adoption::Resources(ids)) => StackValues::read("adopt", ids)?,
                Some(Adoption::Stacks(_)) | None => StackValues::default(),
            },
            forget: given.forget.clone(),
            moves: given.move_resources.clone().unwrap_or_default(),
            keep_owners: request.keep_owners,
            stop_to_ask: request.stop_to_ask,
            import_existing_resources: request.import_existing_resources,
            texts: request.texts,
            claims: Claims::from_input(input),
            given,
            warnings,
        };
        checked_input.check_fields_fit_source()?;
        Ok(checked_input)
    }

    /// Refuses fields that make no sense for the source of the templates.
    fn check_fields_fit_source(&self) -> Result<()> {
        if !self.forget.is_empty() && self.source != AssemblySource::Records {
            let message = format!("{DEPLOY_INPUT_NAME} has `forget` without `redeploy`");
            return Err(Error::new(Code::InvalidInput, message)
                .hint("add `\"redeploy\": true`, and leave out `assembly`"));
        }

        if let AssemblySource::Upload(_) = self.source {
            return Ok(());
        }

        // The run is an adoption, a redeploy or a rollback. It has no uploaded app whose stacks could be the default,
        // so the input has to name them. Only a rollback finds its stacks itself, in the history.
        let is_rollback = matches!(self.source, AssemblySource::History(_));
        if self.stacks.is_empty() && !is_rollback {
            return Err(forms::DEPLOY.wrong_field("stacks", "a list of at least one stack name"));
        }
        if self.import_existing_resources {
            let message = format!("{DEPLOY_INPUT_NAME} has `importExistingResources`, but no `assembly`");
            return Err(
                Error::new(Code::InvalidInput, message).hint("add `assembly`, or leave the field out")
            );
        }
        if self.options.publish_only {
            let message = format!("{DEPLOY_INPUT_NAME} has `options.publishOnly`, but no `assembly`");
            return Err(Error::new(Code::InvalidInput, message));
        }
        Ok(())
    }
}

/// Decides where the templates come from. The input must have exactly one of `"adopt": true`, `assembly`, `redeploy`
/// and `rollbackTo`. If `adopt` is an object, it names resources to import, and does not count here.
fn read_source(given: &StartDeploy) -> Result<AssemblySource> {
    let is_adoption = given.adopt == Some(Adoption::Stacks(true));

    let sources_given = [is_adoption, given.assembly.is_some(), given.redeploy, given.rollback_to.is_some()];
    if sources_given.into_iter().filter(|is_given| *is_given).count() > 1 {
        let message = format!(
            "{DEPLOY_INPUT_NAME} has more than one of `adopt`, `assembly`, `redeploy` and `rollbackTo`"
        );
        return Err(Error::new(Code::InvalidInput, message).hint("use only one of them in an execution"));
    }

    if is_adoption {
        return Ok(AssemblySource::CloudFormation);
    }
    if given.redeploy {
        return Ok(AssemblySource::Records);
    }
    if let Some(rollback_to) = &given.rollback_to {
        return Ok(AssemblySource::History(rollback_to.clone()));
    }
    match given.assembly.as_deref().and_then(Location::parse) {
        Some(location) => Ok(AssemblySource::Upload(location)),
        None => Err(forms::DEPLOY.wrong_field("assembly", "`s3://bucket/key.zip` or `s3://bucket/prefix/`")),
    }
}

/// Checks the name of the app, and that `prune` has an app with a name to work on.
fn check_app(given: &StartDeploy) -> Result<()> {
    if let Some(app_name) = &given.app_name
        && !is_app_name(app_name)
    {
        return Err(forms::DEPLOY.wrong_field("appName", "at most 128 letters, digits and `-_./@`"));
    }

    let has_named_app = given.app_name.is_some() && given.assembly.is_some();
    if given.prune && !has_named_app {
        return Err(Error::new(
            Code::InvalidInput,
            "`--prune` needs an app with a name, so that cdkd knows which deployed stacks belong to it",
        )
        .hint(
            "add `\"appName\"` to `cdk.json`, or give `--app-name`; then deploy. `--prune` finds only \
             stacks that were deployed with that app name, so destroy any stack that you have already \
             removed from the app yourself",
        ));
    }
    Ok(())
}

fn is_app_name(name: &str) -> bool {
    (1..=128).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./@".contains(c))
}

fn is_bucket_name(name: &str) -> bool {
    (3..=63).contains(&name.len())
        && name.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

impl Location {
    /// Parses `s3://bucket/key.zip` or `s3://bucket/prefix/`. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let (bucket, key) = text.strip_prefix("s3://")?.split_once('/')?;
        if !is_bucket_name(bucket) {
            return None;
        }
        let bucket = bucket.to_owned();
        if key.is_empty() || key.ends_with('/') {
            Some(Self::Prefix { bucket, prefix: key.to_owned() })
        } else if key.to_ascii_lowercase().ends_with(".zip") {
            Some(Self::Zip { bucket, key: key.to_owned() })
        } else {
            None
        }
    }

    pub fn bucket(&self) -> &str {
        match self {
            Self::Zip { bucket, .. } | Self::Prefix { bucket, .. } => bucket,
        }
    }

    /// The key of the object that contains the document at a canonical path. This is the zip itself, or an
    /// object below the prefix.
    pub fn key_of(&self, path: &str) -> String {
        match self {
            Self::Zip { key, .. } => key.clone(),
            Self::Prefix { prefix, .. } => format!("{prefix}{path}"),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zip { bucket, key: path } | Self::Prefix { bucket, prefix: path } => {
                write!(f, "s3://{bucket}/{path}")
            }
        }
    }
}

impl StackValues {
    /// Reads a field whose form is `{"Stack": {"Name": "value"}}`, or `{"Stack:Name": "value"}` as in the CDK CLI.
    /// `field` is its name in the input of a deploy, for errors. A stack or `Stack:Name` that is `null` is skipped.
    pub fn read(field: &str, given: &Map<String, Value>) -> Result<Self> {
        let mut values_by_stack: IndexMap<String, IndexMap<String, String>> = IndexMap::new();
        for (key, value) in given {
            let wrong_form_error = |expected| forms::DEPLOY.wrong_field(&format!("{field}.{key}"), expected);
            match value {
                Value::Null => {}
                // The key is `Stack`.
                Value::Object(values) => {
                    let stack_values = values_by_stack.entry(key.clone()).or_default();
                    for (name, value) in values {
                        let text = scalar(value).ok_or_else(|| wrong_form_error("a map of strings"))?;
                        stack_values.insert(name.clone(), text);
                    }
                }
                // The key is `Stack:Name`.
                _ => {
                    let (Some((stack, name)), Some(text)) = (key.split_once(':'), scalar(value)) else {
                        return Err(wrong_form_error(
                            "an object of strings: `{\"Stack\": {\"Name\": \"value\"}}`",
                        ));
                    };
                    values_by_stack.entry(stack.to_owned()).or_default().insert(name.to_owned(), text);
                }
            }
        }
        Ok(Self(values_by_stack))
    }

    /// Returns the result of `for_stack` as the physical ids of resources by their addresses. This is meant for
    /// `DeployInput::resources_to_import`.
    pub fn resources_for(&self, names: [&str; 3]) -> IndexMap<ResourceAddress, PhysicalId> {
        self.for_stack(names).into_iter().map(|(address, id)| (address.into(), id.into())).collect()
    }

    /// Returns the values that the input gives to one stack. `names` are the stack's name, display name and artifact
    /// id, because the input may use any of them.
    pub fn for_stack(&self, names: [&str; 3]) -> IndexMap<String, String> {
        // The values for this stack replace those for all stacks.
        let mut merged = self.0.get(ALL_STACKS).cloned().unwrap_or_default();
        for (stack, values) in &self.0 {
            if names.contains(&stack.as_str()) {
                merged.extend(values.clone());
            }
        }
        merged
    }

    /// Refuses values for a stack that the run does not deploy, such as parameters under a misspelled stack name.
    /// `label` is what the message calls the values.
    ///
    /// # Errors
    /// Returns an error with `code` for the first such stack.
    pub fn check_stacks_are_selected(
        &self,
        selection: &AssemblySelection,
        code: Code,
        label: &str,
    ) -> Result<()> {
        let unselected_stack = self.0.keys().find(|key| *key != ALL_STACKS && !is_selected(key, selection));
        let Some(key) = unselected_stack else { return Ok(()) };
        let message =
            format!("the input has {label} for stack `{key}`, which is not among the stacks to deploy");
        Err(Error::new(code, message)
            .detail("stack", key.as_str())
            .hint("remove them, or deploy that stack too")
            .suggest(key, selection.stacks.iter().map(|stack| stack.name.as_str())))
    }
}

fn is_selected(stack_name: &str, selection: &AssemblySelection) -> bool {
    selection.stacks.iter().any(|stack| stack.names().contains(&stack_name))
}

impl fmt::Debug for StackValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.0.iter().map(|(stack, values)| (stack, values.keys().collect::<Vec<_>>())))
            .finish()
    }
}

impl DestroyInput {
    /// Parses an execution's input.
    pub fn parse(input: &Value) -> Result<Self> {
        let form = &forms::DESTROY;
        let (given, warnings) = read::<StartDestroy>(input, form)?;
        let expected = "a list of at least one stack name";
        let stacks = stack_names(form, given.stacks, expected)?;
        if stacks.is_empty() {
            return Err(form
                .wrong_field("stacks", expected)
                .hint("name each stack that is to be destroyed: `cdkd-destroy` has no default"));
        }
        if given.hand_over && !given.retain_all {
            return Err(Error::new(
                Code::InvalidInput,
                format!("{} has `handOver` without `retainAll`", form.name),
            ));
        }
        check_lock_wait(form, "lockWaitSeconds", given.lock_wait_seconds)?;
        Ok(Self {
            stacks,
            region: parse_region(form, given.region.as_deref())?,
            retain: logical_ids(form, "retain", &given.retain)?,
            retain_all: given.retain_all,
            hand_over: given.hand_over,
            conditions: DestroyConditions {
                plan_id: given.plan_id,
                allow_data_loss: given.allow_data_loss,
                only_if_expired: given.only_if_expired,
            },
            claims: Claims::from_input(input),
            lock_wait_seconds: given.lock_wait_seconds,
            dry_run: given.dry_run,
            warnings,
        })
    }
}

impl ScrubInput {
    /// Parses an execution's input. A schedule passes none of the fields.
    pub fn parse(input: &Value) -> Result<Self> {
        let (StartScrub { stacks, region, dry_run, fail, .. }, warnings) = read(input, &forms::SCRUB)?;
        Ok(Self {
            selection: parse_deployed_stacks(&forms::SCRUB, stacks, region.as_deref())?,
            dry_run,
            fail,
            warnings,
        })
    }
}

impl DriftInput {
    /// Parses an execution's input. A schedule passes none of the fields.
    pub fn parse(input: &Value) -> Result<Self> {
        let (StartDrift { stacks, region, accept, fail, .. }, warnings) = read(input, &forms::DRIFT)?;
        Ok(Self {
            selection: parse_deployed_stacks(&forms::DRIFT, stacks, region.as_deref())?,
            accept,
            fail,
            warnings,
        })
    }
}

/// Parses the fields `stacks` and `region` of a scrub or a drift check. The result selects among deployed stacks,
/// whereas an `AssemblySelection` has the stacks that were selected from an app.
fn parse_deployed_stacks(
    form: &Form,
    stacks: Vec<String>,
    region_name: Option<&str>,
) -> Result<selection::Selection> {
    let stacks = stack_names(form, stacks, "a list of stack names")?;
    Ok(selection::Selection { region: parse_region(form, region_name)?, stacks })
}

/// Parses the field `stacks` where it allows no globs. `expected` describes the field in the error.
fn stack_names(form: &Form, stacks: Vec<String>, expected: &str) -> Result<Vec<StackName>> {
    let names = checked_patterns(form, stacks)?;
    names.iter().map(|name| name.parse().map_err(|_| form.wrong_field("stacks", expected))).collect()
}

/// Returns the names or globs of stacks unchanged, after refusing an empty one.
fn checked_patterns(form: &Form, stacks: Vec<String>) -> Result<Vec<String>> {
    if stacks.iter().any(String::is_empty) {
        return Err(form.wrong_field("stacks", "a list of strings that are not empty"));
    }
    Ok(stacks)
}

fn logical_ids(form: &Form, field: &str, ids: &[String]) -> Result<Vec<LogicalId>> {
    ids.iter().map(|id| id.parse().map_err(|_| form.wrong_field(field, "a list of logical ids"))).collect()
}

fn parse_region(form: &Form, region: Option<&str>) -> Result<Option<Region>> {
    let Some(text) = region else { return Ok(None) };
    match text.parse() {
        Ok(region) => Ok(Some(region)),
        Err(_) => Err(form.wrong_field("region", "a region such as `eu-west-1`")),
    }
}

fn check_lock_wait(form: &Form, field: &str, seconds: u32) -> Result<()> {
    if seconds > LONGEST_WAIT {
        return Err(form.wrong_field(field, "a number of seconds, at most 86400, which is a day"));
    }
    Ok(())
}

fn check_options(options: &Options) -> Result<()> {
    if options.dry_run && options.publish_only {
        return refuse_deploy(
            "both `options.dryRun` and `options.publishOnly`: a dry run publishes nothing",
            "leave one of them out",
        );
    }
    if options.fail && !options.dry_run {
        return refuse_deploy(
            "`options.fail` without `options.dryRun`: `fail` applies only to a dry run",
            "add `\"dryRun\": true`, or leave `fail` out",
        );
    }
    check_lock_wait(&forms::DEPLOY, "options.lockWaitSeconds", options.lock_timeout.lock_wait_seconds)
}

fn refuse_deploy(problem: &str, hint: &str) -> Result<()> {
    Err(Error::new(Code::InvalidInput, format!("{DEPLOY_INPUT_NAME} has {problem}")).hint(hint))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::source::open;
    use super::super::testing::{app, request, stack};
    use super::*;
    use crate::input::options::{OnExportChange, Wait};

    #[test]
    fn f5_a_deploy_without_options_has_the_documented_defaults() {
        let input = DeployInput::parse(&json!({"assembly": "s3://bucket/app.zip", "later": {}})).unwrap();
        assert_eq!(
            input.source,
            AssemblySource::Upload(Location::Zip { bucket: "bucket".into(), key: "app.zip".into() })
        );
        assert_eq!(input.options, Options::default());
        assert!(input.options.rollback && input.options.cfn_fallback && !input.options.dry_run);
        assert_eq!((input.stacks.len(), input.region), (0, None));
        let nulls =
            json!({"assembly": "s3://bucket/app.zip", "stacks": null, "region": null, "options": null});
        assert_eq!(DeployInput::parse(&nulls).unwrap().options, Options::default());
    }

    #[test]
    fn f5_every_field_of_a_deploy_is_read() {
        let input = DeployInput::parse(&json!({
            "assembly": "s3://bucket/apps/web/", "stacks": ["Web", "Prod/*"], "region": "EU-WEST-1",
            "parameters": {"Web": {"Size": 2, "On": true}, "Web:Name": "n", "Api:P": "v"},
            "options": {"dryRun": true, "rollback": false, "cfnFallback": false,
                "useCdkBootstrapAssets": true, "exclusively": true, "onExportChange": "refuse",
                "wait": "settled", "serviceCalls": false, "lockWaitSeconds": 60, "supersede": true},
        }))
        .unwrap();
        assert_eq!(input.warnings, [""; 0]);
        let AssemblySource::Upload(assembly) = &input.source else { panic!("an upload") };
        assert_eq!(assembly.to_string(), "s3://bucket/apps/web/");
        assert_eq!(assembly.key_of("manifest.json"), "apps/web/manifest.json");
        assert_eq!(input.region.as_ref().unwrap().as_str(), "eu-west-1");
        let web = &input.parameters.0["Web"];
        assert_eq!((web["Size"].as_str(), web["On"].as_str(), web["Name"].as_str()), ("2", "true", "n"));
        assert_eq!(input.parameters.0["Api"]["P"], "v");
        let options = &input.options;
        assert!(options.dry_run && !options.publish_only && !options.rollback && !options.cfn_fallback);
        assert_eq!(options.use_cdk_bootstrap_assets, Some(true));
        assert!(options.exclusively && options.lock_timeout.supersede && !options.service_calls);
        assert_eq!(
            (options.on_export_change, options.wait, options.lock_timeout.lock_wait_seconds),
            (OnExportChange::Refuse, Wait::Settled, 60)
        );
    }

    #[test]
    fn a_run_without_an_assembly_names_its_stacks() {
        let table = [
            (json!({ "adopt": true, "stacks": ["Net"] }), Some(AssemblySource::CloudFormation)),
            (json!({ "redeploy": true, "stacks": ["Net"] }), Some(AssemblySource::Records)),
            (json!({ "adopt": true, "redeploy": true, "stacks": ["Net"] }), None),
            (json!({ "adopt": true }), None),
            (json!({ "adopt": { "Net": { "Bucket": "b" } }, "stacks": ["Net"] }), None),
            (json!({ "redeploy": true }), None),
            (json!({ "adopt": true, "stacks": ["Net"], "assembly": "s3://bucket/app.zip" }), None),
            (json!({ "redeploy": true, "stacks": ["Net"], "options": { "publishOnly": true } }), None),
            (json!({ "adopt": false, "stacks": ["Net"] }), None),
            (json!({ "redeploy": true, "stacks": ["Net"], "forget": ["Db"] }), Some(AssemblySource::Records)),
            (json!({ "assembly": "s3://bucket/app.zip", "forget": ["Db"] }), None),
        ];
        for (input, source) in table {
            assert_eq!(DeployInput::parse(&input).ok().map(|input| input.source), source, "{input}");
        }
    }

    #[test]
    fn the_option_fail_needs_a_dry_run() {
        let parse = |options: Value| {
            DeployInput::parse(&json!({"assembly": "s3://bucket/app.zip", "options": options}))
                .map(|input| input.options.fail)
        };
        assert_eq!(parse(json!({"dryRun": true, "fail": true})), Ok(true));
        assert_eq!(parse(json!({"dryRun": true})), Ok(false));
        assert_eq!(parse(json!({"fail": true})).map_err(|error| error.code()), Err(Code::InvalidInput));
    }

    #[test]
    fn an_assembly_is_a_zip_or_a_prefix() {
        let table = [
            ("s3://bucket/a/b.zip", true),
            ("s3://bucket/a.ZIP", true),
            ("s3://bucket/a/", true),
            ("s3://bucket/", true),
            ("s3://bucket", false),
            ("s3://bucket/a", false),
            ("s3:///a.zip", false),
            ("s3://Bucket/a.zip", false),
            ("https://bucket/a.zip", false),
        ];
        for (text, ok) in table {
            assert_eq!(Location::parse(text).is_some(), ok, "{text}");
            assert!(Location::parse(text).is_none_or(|location| location.to_string() == text));
        }
    }

    #[test]
    fn f5_an_error_names_the_wrong_field_and_its_form_but_not_its_value() {
        let deploy = |field: &str, value: Value| {
            let mut input = json!({"assembly": "s3://bucket/a.zip"});
            input[field] = value;
            DeployInput::parse(&input)
        };
        let table = vec![
            (DeployInput::parse(&json!("hunter2")), "not a JSON object"),
            (DeployInput::parse(&json!({})), "`assembly`"),
            (deploy("assembly", json!("hunter2")), "`assembly`"),
            (deploy("stacks", json!("hunter2")), "`stacks`"),
            (deploy("stacks", json!([""])), "`stacks`"),
            (deploy("region", json!("hunter2")), "`region`"),
            (deploy("parameters", json!(["hunter2"])), "`parameters`"),
            (deploy("parameters", json!({"P": "hunter2"})), "`parameters.P`"),
            (deploy("parameters", json!({"S": {"P": ["hunter2"]}})), "`parameters.S`"),
            (deploy("options", json!(1)), "`options`"),
            (deploy("options", json!([])), "`options`"),
            (deploy("adopt", json!("hunter2")), "`adopt`"),
            (deploy("options", json!({"rollback": null, "wait": ["hunter2"]})), "`options.wait`"),
            (deploy("options", json!({"dryRun": "hunter2"})), "`options.dryRun`"),
            (deploy("options", json!({"onExportChange": "hunter2"})), "`options.onExportChange`"),
            (deploy("options", json!({"lockWaitSeconds": -1})), "`options.lockWaitSeconds`"),
            (deploy("options", json!({"lockWaitSeconds": 86_401})), "`options.lockWaitSeconds`"),
            (deploy("options", json!({"dryRun": true, "publishOnly": true})), "`options.publishOnly`"),
        ];
        for (result, named) in table {
            let error = result.unwrap_err();
            assert_eq!(error.code(), Code::InvalidInput, "{named}");
            assert!(error.message().contains(named), "{error}");
            assert!(!error.cause().to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn f5_a_destroy_has_to_name_its_stacks() {
        let input =
            DestroyInput::parse(&json!({"stacks": ["A", "P~C"], "retain": ["Bucket"], "later": 1})).unwrap();
        assert_eq!((input.stacks.len(), input.retain[0].as_str(), input.region), (2, "Bucket", None));
        assert_eq!(input.lock_wait_seconds, 0);
        let patient = DestroyInput::parse(&json!({"stacks": ["A"], "lockWaitSeconds": 86_400})).unwrap();
        assert_eq!(patient.lock_wait_seconds, LONGEST_WAIT);
        let table = [
            (json!({}), "`stacks`"),
            (json!({"stacks": []}), "`stacks`"),
            (json!({"stacks": ["A*"]}), "`stacks`"),
            (json!({"stacks": ["A"], "retain": ["a-b"]}), "`retain`"),
            (json!({"stacks": ["A"], "dryRun": "true"}), "`dryRun`"),
            (json!({"stacks": ["A"], "region": 1}), "`region`"),
            (json!({"stacks": ["A"], "lockWaitSeconds": 86_401}), "`lockWaitSeconds`"),
        ];
        for (input, named) in table {
            let error = DestroyInput::parse(&input).unwrap_err();
            assert_eq!(error.code(), Code::InvalidInput);
            assert!(error.message().contains(named), "{error}");
        }
    }

    #[test]
    fn f5_a_search_for_secrets_needs_no_input() {
        assert_eq!(ScrubInput::parse(&json!({})), Ok(ScrubInput::default()));
        let input =
            ScrubInput::parse(&json!({"region": "EU-WEST-1", "stacks": ["A"], "dryRun": true, "fail": true}));
        let input = input.unwrap();
        assert_eq!((input.selection.stacks.len(), input.dry_run, input.fail), (1, true, true));
        for (input, named) in [(json!({"stacks": ["A*"]}), "`stacks`"), (json!({"fail": "yes"}), "`fail`")] {
            let error = ScrubInput::parse(&input).unwrap_err();
            assert!(error.message().contains(named), "{error}");
        }
    }

    #[test]
    fn parameters_are_found_by_every_name_of_a_stack_and_never_printed() {
        let parse = |parameters: Value| {
            DeployInput::parse(&json!({"assembly": "s3://bucket/a.zip", "parameters": parameters}))
                .unwrap()
                .parameters
        };
        let mut web = stack(&[]);
        web["properties"]["stackName"] = json!("Web");
        web["displayName"] = json!("Prod/Web");
        let selection = open(&app(&json!({"ProdWeb": web})), request(&[])).unwrap();
        let check = |values: &StackValues| {
            values.check_stacks_are_selected(&selection, Code::UnknownParameter, "parameters")
        };
        for key in ["Web", "Prod/Web", "ProdWeb"] {
            let parameters = parse(json!({key: {"P": "hunter2"}}));
            assert_eq!(parameters.for_stack(selection.stacks[0].names())["P"], "hunter2");
            assert_eq!(check(&parameters), Ok(()));
            assert!(!format!("{parameters:?}").contains("hunter2"));
        }
        let error = check(&parse(json!({"Wep": {"P": "v"}}))).unwrap_err();
        assert_eq!(error.code(), Code::UnknownParameter);
        assert_eq!(error.hint_text(), Some("did you mean `Web`?"));
    }
}
