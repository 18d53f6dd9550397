//! Lets CloudFormation run the macros of a template, in a change set of an empty stack that is never executed.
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

/// How the names of the empty stacks begin. The functions may create and delete no others.
const STACKS: &str = "cdkd-macros-";
/// The folder of the runs bucket with an object `{region}/{name}` for each of these stacks that may exist. It has the ARN of the execution.
const MARKERS: &str = "macros/";
/// The time that is kept free at the end of an invocation.
const MARGIN: Duration = Duration::from_secs(3);

/// Returns a template of the stack `key` without its macros. An earlier result counts if its [digest](Expansion::digest) for the run
/// `first` is the same: that is this run, or the one that has made its plan.
///
/// # Errors
/// Returns `InvalidTemplate` if a macro fails, and `ServiceUnavailable` if the next invocation has to go on.
pub async fn expand(
    invocation: &Invocation,
    run: &Run,
    first: &str,
    key: &RecordKey,
    expansion: &Expansion,
) -> Result<Vec<u8>> {
    let runner = MacroRunner { invocation, run, key, form: Form::Deployable, margin: MARGIN };
    let result = runner.run(first, expansion);
    let Some(counterpart) = expansion.counterpart() else { return result.await };
    // Neither is dropped if the other fails, because each has an empty stack to delete.
    let (result, of_counterpart) = futures::join!(result, runner.run(first, &counterpart));
    let result = result?;
    let of_counterpart = of_counterpart?;
    if expansion.differ(&result, &of_counterpart) {
        let repeated = runner.run(&format!("{first} again"), expansion).await?;
        expansion.check_independence(&result, &repeated, &of_counterpart)?;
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
    // The request may come from a revision that is older than the list.
    check_allowed(confirmation.with_placeholders, &invocation.settings.macros)?;
    let runner = MacroRunner { invocation, run, key, form: Form::Processed, margin };
    let (from_placeholders, of_values) = futures::join!(
        runner.run(&run.execution, confirmation.with_placeholders),
        runner.run(&run.execution, &confirmation.with_values),
    );
    let from_placeholders = from_placeholders?;
    let of_values = of_values?;
    if confirmation.agree(&from_placeholders, &of_values) {
        return Ok(());
    }
    let repeated = runner.run(&format!("{} again", run.execution), confirmation.with_placeholders).await?;
    confirmation.check(&from_placeholders, &repeated, &of_values)
}

/// The form in which the result of macros is needed.
#[derive(Clone, Copy)]
enum Form {
    /// The placeholders are references again.
    Deployable,
    /// The template is as CloudFormation has returned it, without the name of the empty stack.
    Processed,
}

/// Runs the macros of the templates of one stack.
struct MacroRunner<'a> {
    invocation: &'a Invocation,
    run: &'a Run,
    key: &'a RecordKey,
    form: Form,
    margin: Duration,
}

impl MacroRunner<'_> {
    /// Returns the stored result if the same expansion has run under this label before.
    async fn run(&self, label: &str, expansion: &Expansion) -> Result<Vec<u8>> {
        let Self { invocation, run, key, form, margin } = *self;
        let file = match form {
            Form::Deployable => "expanded.json",
            Form::Processed => "processed.json",
        };
        let object_key = format!("runs/~{}/{}/{}/{file}", expansion.digest(label), key.stack, key.region);
        let expand = async {
            let unique = Digest::compute(format!("{} {object_key}", run.execution).as_bytes()).to_string();
            // The capital letter shows whether a macro has changed the case of the name.
            let stack =
                EmptyStack { invocation, region: key.region.clone(), name: format!("{STACKS}X{unique:.32}") };
            let source = run.stack_document(key, &format!("templates/{}.json", stack.name));
            invocation.runs.write_text(&stack.marker(), run.execution.clone()).await?;
            let processed = stack.process(expansion, &source, margin).await;
            if !processed.as_ref().is_err_and(|error| error.kind() == cdkd_core::Kind::Retryable)
                && let Err(error) = stack.delete().await
            {
                tracing::warn!(
                    error = error.message(),
                    "the empty CloudFormation stack that ran the macros could not be deleted; \
                    cdkd deletes it later"
                );
            }
            let (template, stack_id) = processed?;
            match form {
                Form::Deployable => expansion.finish(&template, &stack.name, &stack_id),
                Form::Processed => {
                    Ok(template.replace(&stack_id, STACKS).replace(&stack.name, STACKS).into_bytes())
                }
            }
        };
        templates::once(invocation, &object_key, Box::pin(expand)).await
    }
}

/// Deletes the empty stacks of runs that have ended.
///
/// # Errors
/// Fails if S3 or CloudFormation does.
pub async fn sweep(invocation: &Invocation) -> Result<()> {
    let mut errors = Vec::new();
    for marker in invocation.aws.store.list(&invocation.settings.runs_bucket, MARKERS).await? {
        let Some((region, name)) = marker.key.strip_prefix(MARKERS).and_then(|rest| rest.split_once('/'))
        else {
            continue;
        };
        let Some(found) = invocation.aws.store.get(&invocation.settings.runs_bucket, &marker.key).await?
        else {
            continue;
        };
        let execution = String::from_utf8_lossy(&found.body);
        if name.starts_with(STACKS) && invocation.aws.executions.ended(&execution).await?.is_some() {
            errors.extend(
                EmptyStack { invocation, region: region.parse()?, name: name.to_owned() }
                    .delete()
                    .await
                    .err(),
            );
        }
    }
    Error::first(errors)
}

struct EmptyStack<'a> {
    invocation: &'a Invocation,
    region: Region,
    name: String,
}

impl EmptyStack<'_> {
    fn marker(&self) -> String {
        format!("{MARKERS}{}/{}", self.region, self.name)
    }

    fn driver(&self) -> StackDriver {
        self.invocation.aws.own_service_apis().stack(&self.region, &self.name)
    }

    /// The name of the stack makes CloudFormation recognize a request that is repeated.
    async fn ask(&self, action: &'static str, mut input: Value) -> Result<Value, Failure> {
        input["StackName"] = json!(self.name);
        let request = Service::CloudFormation.idempotent(action).with(input);
        self.invocation.aws.own_service_apis().ask(&request, &self.region).await
    }

    /// Returns the processed template and the id of this stack. A long template goes through the runs bucket, under the key `source`.
    async fn process(
        &self,
        expansion: &Expansion,
        source: &str,
        margin: Duration,
    ) -> Result<(String, String)> {
        let failed = |failure: Failure| match failure.code.as_str() {
            "ValidationError" => refused(expansion, &failure.message),
            _ => failure.into_error(&format!("run the macros of stack `{}`", expansion.stack)),
        };
        let parameters = expansion.parameters.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        let given = StackSettings { parameters: parameters.collect(), ..StackSettings::default() };
        let template = self.invocation.runs.template_source(source, &expansion.template).await?;

        match self.driver().create_change_set("expand", ChangeSetKind::Expansion, template, &given).await {
            Err(failure) if !failure.code.starts_with("AlreadyExists") => return Err(failed(failure)),
            _ => {}
        }

        let has_time = || !self.invocation.left(margin).is_zero();
        let change_set = match self.driver().wait_for_change_set("expand", has_time).await.map_err(failed)? {
            ChangeSetState::Created(description) => description,
            ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                return Err(refused(expansion, &reason));
            }
            ChangeSetState::Pending => {
                let message = format!(
                    "CloudFormation has not yet finished running the macros of stack `{}`",
                    expansion.stack
                );
                return Err(Error::new(Code::ServiceUnavailable, message).hint("cdkd retries automatically"));
            }
        };

        let input = json!({ "ChangeSetName": "expand", "TemplateStage": "Processed" });
        let found = self.ask("GetTemplate", input).await.map_err(failed)?;
        match (found["TemplateBody"].as_str(), change_set["StackId"].as_str()) {
            (Some(processed), Some(id)) => Ok((processed.to_owned(), id.to_owned())),
            _ => Err(failed(Failure::unreadable())),
        }
    }

    async fn delete(&self) -> Result<()> {
        let deleted = self.driver().delete().await;
        deleted.map_err(|failure| failure.into_error(&format!("delete the empty stack `{}`", self.name)))?;
        self.invocation
            .aws
            .store
            .remove_objects(&self.invocation.settings.runs_bucket, &[&self.marker()])
            .await
    }
}

fn refused(expansion: &Expansion, reason: &str) -> Error {
    let hint = if reason.contains("No transform named") {
        "macros run before any stack of a run is deployed, so deploy the stack that provides the macro first"
    } else {
        "correct the template or the macro"
    };
    Error::new(Code::InvalidTemplate, format!("CloudFormation could not run the macros: {reason}"))
        .location(&TemplateLocation::stack(expansion.stack.as_str()))
        .hint(hint)
}
