//! The action `finish`, the last step of a scrub (a search for plaintext secrets in cdkd's state). It merges the
//! results of all batches, and writes the report. Unless the scrub is a dry run, it also rebuilds the export indexes,
//! which may repeat removed secrets, and remembers which stacks were clean.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_core::name::Region;
use cdkd_core::run::Run;
use cdkd_core::scrub::clean::{self, CleanStacks};
use cdkd_core::scrub::inventory::{Kind, Owner};
use cdkd_core::scrub::report::{Examined, Outcome, Report};
use cdkd_core::scrub::steps::{Batch, BatchResult, SearchPlan};
use cdkd_core::{Code, Error, Result};
use serde_json::{Value, json};

use crate::{leaks, uploads};

/// Returns `{answer}`, or `{error, cause}` if the execution has to fail.
pub(crate) async fn finish(run: &Run, invocation: &Invocation) -> Result<Value> {
    let documents = invocation.runs.documents(run);
    let plan = documents.read::<SearchPlan>().await?;
    let mut examined = Vec::new();
    for batch in 0..plan.batches {
        examined.extend(read_batch_results(invocation, run, batch).await?);
    }

    let mut warnings = Vec::new();
    let covers_all_stacks = plan.all;
    if covers_all_stacks {
        // An upload with a secret is the user's file, so no scrub changes it. Its warning is repeated until it is gone.
        for warning in uploads::earlier_warnings(invocation, plan.dry_run).await? {
            let is_reported = examined.iter().any(|result| result.warnings.contains(&warning));
            if !is_reported {
                warnings.push(warning);
            }
        }
    }

    if !plan.dry_run {
        let uncorrected = correct_indexes(invocation, &plan, &examined, &mut warnings).await;
        remember_clean_stacks(invocation, &plan, &examined, &uncorrected).await?;
    }

    // The results have fields that only the scrub itself needs. They are cleared for the report.
    examined.iter_mut().for_each(Examined::drop_internal_fields);
    let mut report =
        Report { dry_run: plan.dry_run, examined, unchanged: plan.unchanged, warnings, ..Report::default() };
    leaks::follow_up(invocation, run, &mut report).await?;
    log_metrics(&report);

    let json_key = run.document_key("scrub/report.json");
    let text_key = run.document_key("scrub/report.txt");
    invocation.runs.write_json(&json_key, &report.document(&run.execution)).await?;
    invocation.runs.write_text(&text_key, report.text()).await?;
    Ok(match report.respond(plan.fail, &json_key, &text_key) {
        Ok(response) => json!({ "answer": response }),
        Err(error) => json!({ "error": error.code().name(), "cause": error.cause().to_string() }),
    })
}

/// Logs the numbers of which `infra/template.yaml` makes metrics.
fn log_metrics(report: &Report) {
    let secrets = report.secret_count();
    let not_examined = report.count(Outcome::NotExamined);
    if secrets + not_examined > 0 {
        tracing::warn!(
            secrets,
            not_examined,
            "secrets in plain text were found, or stacks could not be examined"
        );
    }
}

/// Returns the results of a batch. A *unit* is the documents of one owner, such as a stack. A unit without a result is
/// reported as not examined.
async fn read_batch_results(invocation: &Invocation, run: &Run, batch: usize) -> Result<Vec<Examined>> {
    let documents = invocation.runs.documents(run);
    let part = batch.to_string();
    let result = documents.read_own_part::<BatchResult>(&part).await?;
    let mut results = result.map_or_default(BatchResult::by_position);
    let units = documents.read_own_part::<Batch>(&part).await?.map_or_default(|batch| batch.units);

    let error = Error::new(Code::InternalError, "the Lambda function that scanned this stack failed")
        .hint("run the scrub again; if that fails too, see the CloudWatch logs of the function `cdkd-scrub`");
    for (position, unit) in units.into_iter().enumerate() {
        results.entry(position).or_insert_with(|| Examined::new(unit.owner).failed(&error));
    }
    Ok(results.into_values().collect())
}

/// Rebuilds the export indexes that may have values which the records no longer have, and deletes their old versions.
/// Returns the regions where this failed.
async fn correct_indexes(
    invocation: &Invocation,
    plan: &SearchPlan,
    examined: &[Examined],
    warnings: &mut Vec<String>,
) -> BTreeSet<Region> {
    let mut uncorrected = BTreeSet::new();
    for region in regions_to_correct(plan, examined) {
        if let Err(error) = invocation.index.rebuild_and_purge(region).await {
            warnings.push(format!(
                "cdkd's list of the exports in {region} may still contain secrets: {}; to rewrite it, invoke the Lambda function \
                 `cdkd-rebuild-index` with {{\"region\": \"{region}\"}}",
                error.message()
            ));
            uncorrected.insert(region.clone());
        }
    }
    uncorrected
}

/// Returns the regions whose indexes the action `list` found changed, and those with a stack in which a secret was
/// found, whether it was removed (`Cleaned`) or had to stay (`Left`).
fn regions_to_correct<'r>(plan: &'r SearchPlan, examined: &'r [Examined]) -> BTreeSet<&'r Region> {
    let mut regions: BTreeSet<&Region> = plan.indexes.iter().collect();
    for result in examined {
        let has_findings = matches!(result.outcome, Outcome::Cleaned | Outcome::Left);
        if has_findings && let Owner::Stack(key) = &result.owner {
            regions.insert(&key.region);
        }
    }
    regions
}

/// Remembers which stacks were clean, so that the next scrub reads only what has changed.
///
/// `uncorrected` are the regions whose export indexes may still contain secrets.
async fn remember_clean_stacks(
    invocation: &Invocation,
    plan: &SearchPlan,
    examined: &[Examined],
    uncorrected: &BTreeSet<Region>,
) -> Result<()> {
    // Each region has one document. A region with a changed index needs an update of it even without any result.
    let mut by_region: BTreeMap<&Region, Vec<&Examined>> = BTreeMap::new();
    for region in &plan.indexes {
        by_region.entry(region).or_default();
    }
    for result in examined {
        if let Owner::Stack(key) = &result.owner {
            by_region.entry(&key.region).or_default().push(result);
        }
    }

    // `runs_until` is the time before which all documents of runs were searched. It is stored for the installation's own
    // region, and advances only after a scrub of all stacks in which every result is final.
    let all_results_are_final = plan.all && examined.iter().all(is_final);
    let own_region = &invocation.settings.region;
    if all_results_are_final {
        by_region.entry(own_region).or_default();
    }

    for (region, examined) in by_region {
        // Remember the versions of the index that are clean. An uncorrected index has none.
        let clean_index_versions = if uncorrected.contains(region) {
            BTreeSet::new()
        } else {
            index_versions(invocation, region).await?
        };

        let object_key = clean::object_key(&invocation.settings.prefix, region);
        invocation
            .state
            .change_derived(&object_key, async |body| {
                // This closure gets the stored document, and is called again if another writer was faster. It returns
                // the new document, or `None` to write nothing.
                let stored = body.and_then(|body| CleanStacks::parse(body, region));
                let mut clean_stacks = stored.clone().unwrap_or_default();
                record_results(&mut clean_stacks, &examined);
                clean_stacks.index.clone_from(&clean_index_versions);
                if all_results_are_final && region == own_region {
                    clean_stacks.runs_until = plan.began;
                }

                let is_unchanged = stored.as_ref() == Some(&clean_stacks);
                Ok(if is_unchanged { None } else { Some(clean_stacks.to_bytes(region)) })
            })
            .await?;
    }
    Ok(())
}

/// Whether the next scrub would learn nothing new from the same objects. It might if a document was skipped because a
/// run is using it (`postponed`), or if a value stayed only because the app deploys it (`depends_on_app`).
fn is_final(result: &Examined) -> bool {
    result.outcome != Outcome::NotExamined && !result.postponed && !result.depends_on_app
}

/// Adds the stacks that were found clean, and removes the other examined stacks.
fn record_results(clean_stacks: &mut CleanStacks, results: &[&Examined]) {
    for result in results {
        let Owner::Stack(key) = &result.owner else { continue };
        if let Some(stack) = &result.clean {
            clean_stacks.stacks.insert(key.stack.clone(), stack.clone());
        } else {
            clean_stacks.stacks.remove(&key.stack);
        }
    }
}

/// Returns the ids of all S3 versions of the index documents of a region, such as its export index.
async fn index_versions(invocation: &Invocation, region: &Region) -> Result<BTreeSet<String>> {
    let settings = &invocation.settings;
    let mut versions = BTreeSet::new();
    let folder = format!("{}/_index/{region}/", settings.prefix);
    invocation
        .aws
        .store
        .all_versions(&settings.state_bucket, &folder, |object| {
            if matches!(Kind::classify(&object.key, &settings.prefix), Some(Kind::Index(_))) {
                versions.insert(object.version_or_etag().to_owned());
            }
        })
        .await?;
    Ok(versions)
}
