//! Expands the macros (transforms) of a template, such as `AWS::Serverless-2016-10-31`, which only CloudFormation can run.
//!
//! cdkd creates a change set for an empty stack, reads the processed template, and deletes the stack without executing the change set.
//! Values that are not known yet are sent as placeholders. The results are cached in the runs bucket, where runs keep their documents.
//!
//! A result is only valid if the macros copy the placeholders and compute nothing from them. For example, a macro may
//! copy a parameter into a bucket name, but must not convert it to lower case. `read-assembly` calls `expand`, which
//! tests that with a second set of placeholders. `provision` calls `confirm`, which tests it again when the real values
//! are known. The scheduled sweep of `save-state` calls `sweep`, which deletes the empty stacks that runs have left.
//!
//! Source: AWS CloudFormation API Reference, `CreateChangeSet` and `GetTemplate`.

use std::time::Duration;

use cdkd_core::assembly::templates::macros::check_allowed;
use cdkd_core::digest::Digest;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::resource_types::Service;
use cdkd_core::run::Run;
use cdkd_core::template::macros::{Confirmation, Expansion};
use cdkd_core::{Code, Error, Result, TemplateLocation};
use cdkd_http::stacks::{ChangeSetKind, ChangeSetState, StackDriver, StackSettings};
use serde_json::{Value, json};

use super::templates;
use crate::Invocation;
use crate::clients::failure::Failure;

/// The prefix of the names of the empty stacks. The functions' IAM permissions cover no other stacks.
const STACK_PREFIX: &str = "cdkd-macros-";
/// The folder of the runs bucket with a *marker* `{region}/{name}` for each empty stack that may exist. The marker
/// contains the ARN of the run's execution. If the run fails to delete the stack, [`sweep`] deletes it after the run.
const MARKERS_FOLDER: &str = "macros/";
/// The name of the change set in which CloudFormation runs the macros.
const CHANGE_SET_NAME: &str = "expand";
/// The time that is kept free at the end of an invocation.
const TIME_MARGIN: Duration = Duration::from_secs(3);

/// Returns a template of the stack `key` with its macros expanded.
///
/// `planning_run` is the run that has made the plan: this run, or an earlier one if a saved plan is deployed. A result of that run is
/// reused if it has the same [digest](Expansion::digest).
///
/// # Errors
/// Returns `InvalidTemplate` if a macro fails, and `ServiceUnavailable` if the next invocation has to go on.
pub async fn expand(
    invocation: &Invocation,
    run: &Run,
    planning_run: &str,
    key: &RecordKey,
    expansion: &Expansion,
) -> Result<Vec<u8>> {
    let runner = MacroRunner { invocation, run, key, form: Form::Deployable, margin: TIME_MARGIN };
    let first_expansion = runner.expand_cached(planning_run, expansion);
    // The counterpart is the same template with other placeholders. No counterpart is needed if the template has no
    // placeholders, or if it uses only macros of AWS, which just copy placeholders.
    let Some(counterpart) = expansion.with_other_placeholders() else { return first_expansion.await };

    // If a macro computes something from a placeholder, such as a hash, the two results differ. Both expansions run to
    // their end even if one fails, because each has an empty stack to delete.
    let (result, counterpart_result) =
        futures::join!(first_expansion, runner.expand_cached(planning_run, &counterpart));
    let result = result?;
    let counterpart_result = counterpart_result?;
    if expansion.differ(&result, &counterpart_result) {
        // The results also differ if a macro writes something new each time, such as a timestamp. Repeating the first
        // expansion shows those places, which are ignored. The other cache label makes the macros run again.
        let repeated = runner.expand_cached(&format!("{planning_run} again"), expansion).await?;
        expansion.check_independence(&result, &repeated, &counterpart_result)?;
    }
    Ok(result)
}

/// Checks that macros give the same result with real values as with placeholders. `margin` stays free at the end of the invocation.
///
/// # Errors
/// Returns `UnsupportedIntrinsic` if they do not, and otherwise fails as [`expand`].
pub async fn confirm(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    confirmation: &Confirmation<'_>,
    margin: Duration,
) -> Result<()> {
    // The template may have been saved before the list of allowed macros was changed.
    check_allowed(confirmation.with_placeholders, &invocation.settings.macros)?;

    let runner = MacroRunner { invocation, run, key, form: Form::Processed, margin };
    let (from_placeholders, from_values) = futures::join!(
        runner.expand_cached(&run.execution, confirmation.with_placeholders),
        runner.expand_cached(&run.execution, &confirmation.with_values),
    );
    let from_placeholders = from_placeholders?;
    let from_values = from_values?;
    if confirmation.agree(&from_placeholders, &from_values) {
        return Ok(());
    }

    // As in `expand`, a repetition shows where a macro writes something new each time. Those places are ignored.
    let repeated =
        runner.expand_cached(&format!("{} again", run.execution), confirmation.with_placeholders).await?;
    confirmation.check(&from_placeholders, &repeated, &from_values)
}

/// The form in which the result of macros is needed.
#[derive(Clone, Copy)]
enum Form {
    /// The form for `expand`: the placeholders are replaced by the references for which they stood.
    Deployable,
    /// The form for `confirm`, which only compares results: the template is as CloudFormation has returned it. Each
    /// expansion has its own empty stack, so the name and the id of that stack are replaced by a fixed text.
    Processed,
}

/// Runs the macros of the templates of one stack.
struct MacroRunner<'a> {
    invocation: &'a Invocation,
    run: &'a Run,
    key: &'a RecordKey,
    form: Form,
    /// The time that is kept free at the end of the invocation.
    margin: Duration,
}

impl MacroRunner<'_> {
    /// Returns the cached result of an expansion, or else runs the macros and caches their result.
    ///
    /// A macro of the user may give another result each time. With such a macro, `cache_label` is part of the cache
    /// key, so another label runs the macros again. If the template uses only macros of AWS, the label is ignored.
    async fn expand_cached(&self, cache_label: &str, expansion: &Expansion) -> Result<Vec<u8>> {
        let file = match self.form {
            Form::Deployable => "expanded.json",
            Form::Processed => "processed.json",
        };
        // The folder is named by the digest, and not by a run, so that other runs can find the result.
        let cache_key =
            format!("runs/~{}/{}/{}/{file}", expansion.digest(cache_label), self.key.stack, self.key.region);
        let expand_anew = Box::pin(self.expand_in_empty_stack(expansion, &cache_key));
        templates::cached_or_fetch(self.invocation, &cache_key, expand_anew).await
    }

    /// Lets CloudFormation expand a template in an empty stack, and deletes that stack again.
    async fn expand_in_empty_stack(&self, expansion: &Expansion, cache_key: &str) -> Result<Vec<u8>> {
        let Self { invocation, run, key, form, margin } = *self;
        // The name is the same in each invocation of the run, so that a retry finds the stack and its change set.
        let name_digest = Digest::compute(format!("{} {cache_key}", run.execution).as_bytes()).to_string();
        // A macro may convert `AWS::StackName` to lower case. The capital `X` makes that visible in the result.
        let stack = EmptyStack {
            invocation,
            region: key.region.clone(),
            name: format!("{STACK_PREFIX}X{name_digest:.32}"),
        };
        let template_key = run.stack_document_key(key, &format!("templates/{}.json", stack.name));

        // The marker is written before the stack exists, so that `sweep` finds the stack if this invocation dies.
        invocation.runs.write_text(&stack.marker_key(), run.execution.clone()).await?;
        let processed = stack.process_template(expansion, &template_key, margin).await;

        // After a retryable error, the next invocation continues with the same stack.
        let will_be_retried =
            processed.as_ref().is_err_and(|error| error.kind() == cdkd_core::Kind::Retryable);
        if !will_be_retried && let Err(error) = stack.delete().await {
            tracing::warn!(
                error = error.message(),
                "the empty CloudFormation stack that ran the macros could not be deleted; \
                cdkd deletes it later"
            );
        }

        let ProcessedTemplate { text, stack_id } = processed?;
        match form {
            Form::Deployable => expansion.finish(&text, &stack.name, &stack_id),
            Form::Processed => {
                let normalized = text.replace(&stack_id, STACK_PREFIX).replace(&stack.name, STACK_PREFIX);
                Ok(normalized.into_bytes())
            }
        }
    }
}

/// Deletes the empty stacks of runs that have ended.
///
/// # Errors
/// Fails if S3 or CloudFormation does.
pub async fn sweep(invocation: &Invocation) -> Result<()> {
    let runs_bucket = &invocation.settings.runs_bucket;
    let mut errors = Vec::new();
    for marker in invocation.aws.store.list(runs_bucket, MARKERS_FOLDER).await? {
        let Some(region_and_name) = marker.key.strip_prefix(MARKERS_FOLDER) else { continue };
        let Some((region, name)) = region_and_name.split_once('/') else { continue };
        // A run may have deleted its stack and the marker since the listing.
        let Some(object) = invocation.aws.store.get(runs_bucket, &marker.key).await? else {
            continue;
        };

        let execution = String::from_utf8_lossy(&object.body);
        if name.starts_with(STACK_PREFIX) && invocation.aws.executions.ended(&execution).await?.is_some() {
            let stack = EmptyStack { invocation, region: region.parse()?, name: name.to_owned() };
            if let Err(error) = stack.delete().await {
                errors.push(error);
            }
        }
    }
    Error::first(errors)
}

/// A template as CloudFormation returns it after the macros have run.
struct ProcessedTemplate {
    text: String,
    /// The id of the empty stack, which the macros may have copied into the text.
    stack_id: String,
}

/// The CloudFormation stack that exists only to hold the change set.
struct EmptyStack<'a> {
    invocation: &'a Invocation,
    region: Region,
    name: String,
}

impl EmptyStack<'_> {
    fn marker_key(&self) -> String {
        format!("{MARKERS_FOLDER}{}/{}", self.region, self.name)
    }

    fn driver(&self) -> StackDriver {
        self.invocation.aws.own_service_apis().stack(&self.region, &self.name)
    }

    /// Sends a request about this stack. It may be retried, because CloudFormation recognizes a repetition by the
    /// stack's name.
    async fn ask(&self, action: &'static str, mut input: Value) -> Result<Value, Failure> {
        input["StackName"] = json!(self.name);
        let request = Service::CloudFormation.idempotent(action).with(input);
        self.invocation.aws.own_service_apis().ask(&request, &self.region).await
    }

    /// Runs the macros by creating a change set. A long template is passed through the runs bucket, at `template_key`.
    async fn process_template(
        &self,
        expansion: &Expansion,
        template_key: &str,
        margin: Duration,
    ) -> Result<ProcessedTemplate> {
        let into_macro_error = |failure: Failure| match failure.code.as_str() {
            "ValidationError" => invalid_template_error(expansion, &failure.message),
            _ => failure.into_error(&format!("run the macros of stack `{}`", expansion.stack)),
        };
        let parameters = expansion.parameters.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        let settings = StackSettings { parameters: parameters.collect(), ..StackSettings::default() };
        let template = self.invocation.runs.template_source(template_key, &expansion.template).await?;

        let created = self
            .driver()
            .create_change_set(CHANGE_SET_NAME, ChangeSetKind::Expansion, template, &settings)
            .await;
        // An earlier invocation may have created the change set already.
        if let Err(failure) = created
            && !failure.code.starts_with("AlreadyExists")
        {
            return Err(into_macro_error(failure));
        }

        let has_time = || !self.invocation.time_left(margin).is_zero();
        let state = self.driver().wait_for_change_set(CHANGE_SET_NAME, has_time).await;
        let change_set = match state.map_err(into_macro_error)? {
            ChangeSetState::Created(description) => description,
            ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                return Err(invalid_template_error(expansion, &reason));
            }
            ChangeSetState::Pending => {
                let message =
                    format!("CloudFormation is still running the macros of stack `{}`", expansion.stack);
                return Err(Error::new(Code::ServiceUnavailable, message).hint(
                    "cdkd retries automatically; if the command has ended with this error, run it again",
                ));
            }
        };

        let input = json!({ "ChangeSetName": CHANGE_SET_NAME, "TemplateStage": "Processed" });
        let response = self.ask("GetTemplate", input).await.map_err(into_macro_error)?;
        match (response["TemplateBody"].as_str(), change_set["StackId"].as_str()) {
            (Some(text), Some(id)) => {
                Ok(ProcessedTemplate { text: text.to_owned(), stack_id: id.to_owned() })
            }
            _ => Err(into_macro_error(Failure::unreadable())),
        }
    }

    /// Begins to delete the stack, and removes its marker.
    async fn delete(&self) -> Result<()> {
        let response = self.driver().delete().await;
        response.map_err(|failure| failure.into_error(&format!("delete the empty stack `{}`", self.name)))?;
        self.invocation
            .aws
            .store
            .remove_objects(&self.invocation.settings.runs_bucket, &[&self.marker_key()])
            .await
    }
}

fn invalid_template_error(expansion: &Expansion, reason: &str) -> Error {
    let hint = if reason.contains("No transform named") {
        "macros run before any stack is deployed, so first deploy the stack that provides the macro \
         with a separate command"
    } else {
        "correct the template or the macro"
    };
    Error::new(Code::InvalidTemplate, format!("CloudFormation could not run the macros: {reason}"))
        .location(&TemplateLocation::stack(expansion.stack.as_str()))
        .hint(hint)
}
