//! The action `finish`, the last step of a drift check, merges the results of all batches of stacks. It adds which
//! stacks import from the drifted ones, and writes `report.json` and `report.txt` to the runs bucket.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::drift::report::{CheckedStack, Report};
use cdkd_core::drift::steps::{Batch, BatchResult, CheckPlan};
use cdkd_core::name::RecordKey;
use cdkd_core::references::scan;
use cdkd_core::run::Run;
use cdkd_core::{Code, Error, Result};
use serde_json::{Value, json};

/// Returns `{answer}`, or `{error, cause}` if the execution has to fail.
pub(crate) async fn finish(run: &Run, invocation: &Invocation) -> Result<Value> {
    let plan = invocation.runs.documents(run).read::<CheckPlan>().await?;
    let mut report = Report { stacks: Vec::new(), warnings: Vec::new() };
    for batch in 0..plan.batches {
        report.stacks.extend(results_of_batch(invocation, run, batch).await?);
    }
    report.stacks.sort_by(|a, b| a.key.cmp(&b.key));
    if let Err(error) = find_consumers(invocation, &mut report.stacks).await {
        report.warnings.push(format!(
            "this report does not list the stacks that import from the drifted stacks; check the drift again to see them. The cause: {}",
            error.message()
        ));
    }

    let drifted = report.drifted();
    if drifted > 0 {
        // `infra/template.yaml` makes a metric of this number.
        tracing::warn!(drifted, "resources have drifted from their templates");
    }

    let json_key = run.document_key("drift/report.json");
    let text_key = run.document_key("drift/report.txt");
    invocation.runs.write_json(&json_key, &report.document(&run.execution)).await?;
    invocation.runs.write_text(&text_key, report.text()).await?;
    Ok(match report.respond(plan.fail, &json_key, &text_key) {
        Ok(mut response) => {
            if plan.prepares_revert {
                response["revertId"] = json!(run.name);
            }
            json!({ "answer": response })
        }
        Err(error) => json!({ "error": error.code().name(), "cause": error.cause().to_string() }),
    })
}

/// Returns the results of a batch. A stack that no invocation reached is reported as failed.
async fn results_of_batch(invocation: &Invocation, run: &Run, batch: usize) -> Result<Vec<CheckedStack>> {
    let documents = invocation.runs.documents(run);
    let part = batch.to_string();
    let mut checked =
        documents.read_own_part::<BatchResult>(&part).await?.map_or_default(|result| result.checked);
    let stacks = documents.read_own_part::<Batch>(&part).await?.map_or_default(|batch| batch.stacks);
    // The results are in the order of the batch and have no gaps, so the stacks after them are the unchecked ones.
    let unchecked = stacks.into_iter().skip(checked.len()).map(|key| {
        let error = Error::new(Code::InternalError, "the Lambda function that checked this stack failed")
            .hint("check the drift again; if that fails too, see the CloudWatch logs of the function `cdkd-drift`");
        CheckedStack::failed(key, &error)
    });
    checked.extend(unchecked);
    Ok(checked)
}

/// Adds to each drifted stack the stacks that import from it.
async fn find_consumers(invocation: &Invocation, stacks: &mut [CheckedStack]) -> Result<()> {
    let mut changed = stacks.iter_mut().filter(|stack| stack.has_drifted()).peekable();
    if changed.peek().is_none() {
        return Ok(());
    }
    let regions = View::new(invocation).all_extracts().await?;
    for stack in changed {
        let records = regions.iter().flat_map(|region| region.iter());
        let all_exports = None;
        let found = scan::consumers(&stack.key, all_exports, records)?;
        let mut consumers: Vec<RecordKey> =
            found.consumers.into_iter().map(|consumer| consumer.key).collect();
        // The scan has one entry for each stack and export, sorted by stack, so equal keys are adjacent.
        consumers.dedup();
        stack.consumers = consumers;
    }
    Ok(())
}
