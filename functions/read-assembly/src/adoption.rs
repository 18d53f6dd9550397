//! Reads the CloudFormation stacks that a run *adopts*, that is, takes over from CloudFormation. Their deployed
//! templates take the place of a cloud assembly. Every reason to refuse the adoption (an *obstacle*) is collected, so
//! that the user sees all of them at once.
//!
//! Outputs that other stacks still use stay in CloudFormation, in a small *proxy stack*. A stack is *on record* if cdkd
//! already has a state record for it, which happens after an interrupted adoption.
//!
//! For example, `Data` is adopted while `Api` stays in CloudFormation. An output of `Data` is kept in the proxy stack if
//! `Api` imports it or reads it with `Fn::GetStackOutput`, or if CDK has generated it for another account. If such an
//! output may contain a secret, that is an obstacle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::references::cloudformation::stack_name;
use cdkd_aws::tasks::{UNLIMITED, concurrently};
use cdkd_core::assembly::description::{AdoptedStack, StackDescription, add_name_sources};
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::foreign_readers::{ReaderSearch, may_have_secret};
use cdkd_core::references::proxy;
use cdkd_core::references::scan::Consumer;
use cdkd_core::run::Run;
use cdkd_core::run::adoption::survey::fail_on_obstacles;
use cdkd_core::run::documents::config::StackTreeIds;
use cdkd_core::run::stack::references::proxy_stack::secret_in_use;
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::template::Template;
use cdkd_core::template::analysis::account_readers::{PUBLISHED_OUTPUT_PREFIX, has_reader_role};
use cdkd_core::text::several;
use cdkd_core::{Code, Error, Kind, Result};
use serde_json::json;

use crate::templates::Descriptions;

/// The stacks that a run takes over.
#[derive(Default)]
pub(crate) struct Adoption {
    /// The stacks that are not on record. An interrupted adoption may have recorded some of their resources already.
    pub stacks: BTreeMap<RecordKey, AdoptedStack>,
    /// All stacks that leave CloudFormation at the end of the run, including the stacks on record. A stack with
    /// `kept_outputs` becomes a proxy stack instead of being deleted.
    pub cloudformation_stacks: Vec<StackTreeIds>,
    pub warnings: Vec<String>,
    /// Only in a dry run: the reasons for which the adoption would be refused.
    pub obstacles: Vec<Error>,
}

/// Reads the stacks that the input names. Returns the descriptions of the stacks that are not on record yet, and what
/// the adoption has to do.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    region: &Region,
) -> Result<(Descriptions, Adoption)> {
    let mut descriptions = BTreeMap::new();
    let mut adoption = Adoption::default();
    let found_stacks = find_stacks(invocation, input, region, &mut adoption).await?;

    // The adopted stacks leave CloudFormation in this run, so their own imports and output reads are no reason to keep
    // an output.
    let all_ids: Vec<String> = found_stacks.iter().flat_map(|(_, found)| found.ids()).collect();
    let adopted_names: Vec<&str> = all_ids.iter().map(|id| stack_name(id)).collect();

    // CloudFormation can list the importers of an export, but not the *readers* of an output, which use
    // `Fn::GetStackOutput`. So cdkd has to search for them.
    let reader_search = if found_stacks.iter().any(|(_, found)| found.has_outputs()) {
        // The other half of the time is for the rest of this step.
        let time_limit = invocation.time_left(Duration::ZERO) / 2;
        invocation.cloudformation.search_readers(region, &all_ids, time_limit).await
    } else {
        ReaderSearch::default()
    };

    for (key, found) in found_stacks {
        let ids = found.ids();
        let (last_update, kept_outputs) = match found {
            FoundStack::ToAdopt(mut stack) => {
                // CloudFormation returns a template without its non-ASCII characters. The input has the original
                // texts.
                stack.restore_texts(&input.texts);

                adoption.ok_or_add_obstacle(require_no_echo_parameters(&mut stack, &key, input))?;

                let in_use = outputs_in_use(invocation, &key, &stack, &adopted_names).await;
                let in_use = adoption.ok_or_add_obstacle(in_use)?.unwrap_or_default();
                let kept_outputs = adoption.add_stack(&key, &mut stack, &in_use, &reader_search)?;

                // The time lets a later step notice that somebody has updated the stack since.
                let last_update = stack.last_update;
                descriptions.insert(key, *stack);
                (Some(last_update), kept_outputs)
            }
            FoundStack::OnRecord { record, mut outputs, .. } => {
                let kept_outputs =
                    outputs_to_keep_of_recorded_stack(invocation, &key, &record, &adopted_names).await;
                let kept_outputs = adoption.ok_or_add_obstacle(kept_outputs)?.unwrap_or_default();

                // The other outputs disappear from CloudFormation. For example, somebody has deployed a reader of such
                // an output since the interrupted adoption. That reader would break, so it is an obstacle.
                outputs.retain(|name| !kept_outputs.contains(name));
                adoption.ok_or_add_obstacle(reader_search.check_has_no_readers(&key, &outputs))?;
                (None, kept_outputs)
            }
        };
        adoption.cloudformation_stacks.push(StackTreeIds {
            region: region.clone(),
            ids,
            last_update,
            kept_outputs,
        });
    }

    // For example, a custom resource returns a random suffix for the name of a bucket. If the stack is later released
    // to CloudFormation, the custom resource would be created again, and return another suffix. So such custom
    // resources become `name_sources`, which stay in CloudFormation until they change.
    add_name_sources(&descriptions, &mut adoption.stacks);

    // A dry run keeps its obstacles, and later adds the obstacles that only a plan shows. A real run fails with them
    // here, and so does a dry run that has no stack to plan.
    let reports_obstacles_with_plan = run.dry_run && !descriptions.is_empty();
    if !reports_obstacles_with_plan {
        fail_on_obstacles(std::mem::take(&mut adoption.obstacles))?;
    }
    Ok((descriptions, adoption))
}

/// Reads the stacks that the input names. A stack that cannot be adopted is left out, and becomes an obstacle.
async fn find_stacks(
    invocation: &Invocation,
    input: &DeployInput,
    region: &Region,
    adoption: &mut Adoption,
) -> Result<Vec<(RecordKey, FoundStack)>> {
    let stack_reads = input.stacks.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        let found = read_stack(invocation, &key).await?;
        Ok::<_, Error>((key, found))
    });

    let mut found_stacks = Vec::new();
    for result in concurrently(UNLIMITED, stack_reads).await {
        found_stacks.extend(adoption.ok_or_add_obstacle(result)?);
    }
    Ok(found_stacks)
}

impl Adoption {
    /// Adds the obstacles that are known so far to an error that ends the run. The error stays as it is if the run
    /// adopts no new stack, or if it is retryable.
    pub fn with_obstacles(&self, error: Error) -> Error {
        if self.stacks.is_empty() || error.kind() == Kind::Retryable {
            return error;
        }
        let all = self.obstacles.iter().cloned().chain([error.clone()]).collect();
        fail_on_obstacles(all).err().unwrap_or(error)
    }

    /// Returns the value of a check that has passed. If it has failed, adds its errors to the obstacles and returns
    /// `None`, so that the other checks go on. Only a retryable error makes this fail.
    fn ok_or_add_obstacle<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == Kind::Retryable => Err(error),
            Err(error) => {
                self.obstacles.extend(error.single_errors().iter().cloned());
                Ok(None)
            }
        }
    }

    /// Adds a stack that is not on record, with its warnings, and marks its template for the plan.
    ///
    /// Returns the outputs that stay in CloudFormation. These are the outputs in `in_use`, and the outputs that other
    /// stacks read with `Fn::GetStackOutput`. An output that may contain a secret becomes an obstacle instead.
    fn add_stack(
        &mut self,
        key: &RecordKey,
        stack: &mut StackDescription,
        in_use: &BTreeSet<String>,
        search: &ReaderSearch,
    ) -> Result<Vec<String>> {
        let read_outputs = self.ok_or_add_obstacle(search.outputs_of(key, stack))?.unwrap_or_default();
        // This marks each template that has a `CreationPolicy`, an `UpdatePolicy` or a `cfn-init` configuration as
        // deployed by CloudFormation. The record then lacks both policies, and the next deploy adds them as a change.
        stack.mark_as_deployed_by_cloudformation();

        // `stack.exports` maps each export name to the name of its output.
        let has_export_in_use = stack.exports.values().any(|output| in_use.contains(output));
        if has_export_in_use || !read_outputs.names.is_empty() {
            // This entry in the metadata makes the plan keep a proxy stack with the exports.
            stack.template["Metadata"][proxy::REQUEST] = json!({ "exports": true });
        }
        self.warnings.extend(proxy_warning(key, in_use));
        self.warnings.extend(read_outputs.warnings);

        let needed_outputs = in_use | &read_outputs.names;
        let (secret_outputs, kept_outputs): (Vec<String>, Vec<String>) =
            needed_outputs.into_iter().partition(|name| may_have_secret(stack, name));
        self.obstacles.extend(secret_outputs.iter().map(|name| secret_in_use(&key.to_string(), name)));

        let adopted = AdoptedStack {
            kept_outputs: kept_outputs.clone(),
            read_outputs: read_outputs.names,
            ..stack.adopted()
        };
        self.warnings.extend(policy_warnings(key, stack, &adopted));
        if adopted.keeps_id {
            self.warnings.push(format!(
                "resources of {key} use `AWS::StackId`, so the adoption leaves a small stack with that \
                 id in CloudFormation (a proxy stack). Do not delete that stack: it is needed to keep \
                 the id if you ever return the resources to CloudFormation"
            ));
        }
        self.stacks.insert(key.clone(), adopted);
        Ok(kept_outputs)
    }
}

/// Returns warnings that explain how cdkd treats the `Deny` statements of a stack policy.
fn policy_warnings(key: &RecordKey, stack: &StackDescription, adopted: &AdoptedStack) -> Vec<String> {
    let mut warnings = Vec::new();
    if !adopted.protected.is_empty() {
        warnings.push(format!(
            "the stack policy of {key} protects {}; a deploy deletes or replaces these only with `--allow-data-loss`",
            several(adopted.protected.len(), "resource")
        ));
    }

    if stack.denies_updates_in_place() {
        warnings.push(format!(
            "the stack policy of {key} denies `Update:Modify` for some resources, which cdkd does not \
             enforce: after the adoption, a deploy can change these resources in place. Check the plan \
             of each deploy for changes to them"
        ));
    }
    warnings
}

/// A stack that the input names.
enum FoundStack {
    /// cdkd has no record of a deploy of this stack, so it was read from CloudFormation.
    ToAdopt(Box<StackDescription>),
    /// An earlier run has put the stack on record.
    OnRecord {
        /// The recorded ARNs, first of the stack and then of its nested stacks. These stacks may be deleted already.
        ids: Vec<String>,
        record: Box<Record>,
        /// The names of the outputs. This is empty unless CloudFormation still has the stack with its resources.
        outputs: Vec<String>,
    },
}

impl FoundStack {
    fn ids(&self) -> Vec<String> {
        match self {
            Self::ToAdopt(stack) => stack.stack_arns(),
            Self::OnRecord { ids, .. } => ids.clone(),
        }
    }

    fn has_outputs(&self) -> bool {
        match self {
            Self::ToAdopt(stack) => stack.has_outputs(),
            Self::OnRecord { outputs, .. } => !outputs.is_empty(),
        }
    }
}

/// Reads a stack from CloudFormation, or from its record if cdkd has deployed or adopted it already. A stack on record
/// is refused if CloudFormation has another stack of that name with resources.
async fn read_stack(invocation: &Invocation, key: &RecordKey) -> Result<FoundStack> {
    let region = &key.region;
    let name = key.stack.as_str();
    let record = invocation.state.records().tree(key, &[]).await?.merged();
    let Some(record) = record.filter(Record::was_deployed) else {
        let stack = read_cloudformation_stack(invocation, key).await?;
        return Ok(FoundStack::ToAdopt(Box::new(stack)));
    };

    let recorded_stack_id = record.deploy().map(|deploy| deploy.stack_id).unwrap_or_default();
    let id_in_cloudformation = invocation.cloudformation.stack_id(region, name).await?;
    let has_resources =
        id_in_cloudformation.is_some() && invocation.cloudformation.has_resources(region, name).await?;
    // An adoption keeps the stack id. So another id means that this is not the stack that an earlier run has adopted.
    let has_other_id = id_in_cloudformation.is_some_and(|id| id != recorded_stack_id);
    if has_resources && has_other_id {
        let message = format!(
            "{key} cannot be adopted: both cdkd and CloudFormation have a separate stack of that name"
        );
        return Err(Error::new(Code::CannotAdopt, message).hint(
            "decide which of the two you need, and delete the other. Check first that they share no \
             resources, because deleting a stack deletes its resources",
        ));
    }

    let mut ids = vec![recorded_stack_id];
    for (_, state) in record.resource_states() {
        if state.type_name() == NESTED {
            ids.push(state.id().to_string());
        }
    }
    let outputs = if has_resources { record.outputs().keys().cloned().collect() } else { Vec::new() };
    Ok(FoundStack::OnRecord { ids, record: Box::new(record), outputs })
}

/// Reads a stack from CloudFormation. A proxy stack has nothing to adopt, and so counts as missing.
async fn read_cloudformation_stack(invocation: &Invocation, key: &RecordKey) -> Result<StackDescription> {
    let region = &key.region;
    let name = key.stack.as_str();
    if let Some(stack) = invocation.cloudformation.describe_for_adoption(region, name).await?
        && !proxy::is_proxy(&stack.template)
    {
        return Ok(stack);
    }

    let message = format!("CloudFormation has no stack `{name}` in {region}");
    Err(Error::new(Code::CannotAdopt, message)
        .hint("check the name and the region; a stack that was never deployed needs no adoption"))
}

/// Refuses a stack with `NoEcho` parameters for which the input has no value. CloudFormation hides the deployed value,
/// and it may differ from the default. Each such parameter also gets a placeholder, so that a dry run can continue.
fn require_no_echo_parameters(
    stack: &mut StackDescription,
    key: &RecordKey,
    input: &DeployInput,
) -> Result<()> {
    // The input may call a stack by its name, display name or artifact id. An adopted stack has only its name, which
    // stands for all three.
    let given_parameters = input.parameters.for_stack([key.stack.as_str(); 3]);

    let mut errors = Vec::new();
    for name in &stack.hidden_parameters {
        if given_parameters.contains_key(name) {
            continue;
        }

        stack.parameters.insert(name.clone(), json!("{{resolve:secretsmanager:unknown}}"));
        let message = format!(
            "cdkd needs the parameter `{name}` to adopt {key}, but CloudFormation hides its value (`NoEcho`)"
        );
        errors.push(Error::new(Code::MissingParameter, message).hint(format!(
            "store the value in Secrets Manager, and add `--parameter '{}:{name}={{{{resolve:secretsmanager:…}}}}'`",
            key.stack
        )));
    }
    Error::all(errors)
}

/// Returns the outputs that a CloudFormation stack outside the adoption imports, and the outputs that CDK has generated
/// for other accounts. They have to stay in CloudFormation. Readers in this account are not covered here.
///
/// Fails if an outside stack imports from a nested stack, because only the root stack stays as a proxy stack.
///
/// `adopted_names` are the names of all stacks that this run adopts.
async fn outputs_in_use(
    invocation: &Invocation,
    key: &RecordKey,
    stack: &StackDescription,
    adopted_names: &[&str],
) -> Result<BTreeSet<String>> {
    let importers = invocation.cloudformation.importers(key, stack.all_exports()).await?;
    let importers =
        importers.without(|importer| adopted_names.contains(&importer.key.stack.as_str())).consumers;
    refuse_importers_of_nested_stacks(key, stack, &importers)?;

    let mut in_use = outputs_for_other_accounts(key, stack);
    in_use.extend(importers.iter().filter_map(|importer| stack.exports.get(&importer.export)).cloned());
    Ok(in_use)
}

fn refuse_importers_of_nested_stacks(
    key: &RecordKey,
    stack: &StackDescription,
    importers: &[Consumer],
) -> Result<()> {
    // `stack.exports` has only the exports of the root stack.
    let importers_of_nested: BTreeSet<&str> = importers
        .iter()
        .filter(|importer| !stack.exports.contains_key(&importer.export))
        .map(|importer| importer.key.stack.as_str())
        .collect();
    let importers_of_nested = Vec::from_iter(importers_of_nested);

    if !importers_of_nested.is_empty() {
        let message = format!(
            "{key} cannot be adopted alone, because these CloudFormation stacks import from one of its nested stacks: {}",
            importers_of_nested.join(", ")
        );
        return Err(Error::new(Code::CannotAdopt, message)
            .hint(format!("adopt them together: add {} to the command", importers_of_nested.join(" ")))
            .detail("consumers", importers_of_nested));
    }
    Ok(())
}

/// Returns the outputs that CDK has generated for stacks in other accounts, which read them through a role of this stack.
fn outputs_for_other_accounts(key: &RecordKey, stack: &StackDescription) -> BTreeSet<String> {
    let Ok(template) = Template::parse(stack.template.to_string().as_bytes(), key.stack.as_str()) else {
        return BTreeSet::new();
    };
    if !has_reader_role(&template) {
        return BTreeSet::new();
    }
    template.outputs.keys().filter(|name| name.starts_with(PUBLISHED_OUTPUT_PREFIX)).cloned().collect()
}

/// Returns the outputs that stay in CloudFormation, for a stack that an interrupted adoption has put on record.
///
/// That adoption has recorded what the proxy stack is for, and this run keeps to that. So an imported export stays only
/// if the record says that the proxy stack has exports. The outputs for which that adoption found readers stay too.
/// Fails if a kept output is a secret.
async fn outputs_to_keep_of_recorded_stack(
    invocation: &Invocation,
    key: &RecordKey,
    record: &Record,
    adopted_names: &[&str],
) -> Result<Vec<String>> {
    if !record.proxy().has_any() {
        // The record asks for no proxy stack.
        return Ok(Vec::new());
    }
    let Some(stack) =
        invocation.cloudformation.describe_for_adoption(&key.region, key.stack.as_str()).await?
    else {
        // CloudFormation no longer has the stack, so there is no output to keep.
        return Ok(Vec::new());
    };

    let mut kept = outputs_in_use(invocation, key, &stack, adopted_names).await?;
    if !record.proxy().exports {
        let is_exported = |name: &String| stack.exports.values().any(|output| output == name);
        kept.retain(|name| !is_exported(name));
    }
    kept.extend(record.proxy_outputs());
    match kept.iter().find(|name| record.is_secret_output(name)) {
        Some(name) => Err(secret_in_use(&key.to_string(), name)),
        None => Ok(Vec::from_iter(kept)),
    }
}

/// Returns a warning if outputs stay in a proxy stack.
fn proxy_warning(key: &RecordKey, outputs_in_proxy: &BTreeSet<String>) -> Option<String> {
    if outputs_in_proxy.is_empty() {
        return None;
    }
    Some(format!(
        "after the adoption, a small stack with the name of {key} stays in CloudFormation (a proxy \
         stack), because other stacks use its outputs {}. cdkd keeps it up to date. Do not delete \
         the proxy stack",
        outputs_in_proxy.iter().cloned().collect::<Vec<_>>().join(", ")
    ))
}
