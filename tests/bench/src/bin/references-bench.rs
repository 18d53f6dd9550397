//! Measures imports, scans and updates of the index with many records, outside of Lambda, and bare calls of
//! the client that they use.
//!
//! The only argument is a document `{records: N, steps: [step]}`. The program does the steps in turn and
//! prints `{steps: {step: [seconds]}, resident}`: how long each step took each time, and the largest number
//! of bytes that the process has had in memory.

use std::collections::BTreeMap;
use std::time::Instant;

use cdkd_aws::edge::StartupError;
use cdkd_aws::references::View;
use cdkd_aws::{Invocation, system};
use cdkd_bench::records::{self, AT_ONCE, OUTPUTS, PRODUCERS, REGION, export, key, producer_of};
use cdkd_bench::{resident, told};
use cdkd_core::name::{ExportName, RecordKey};
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::references::{extract, index};
use cdkd_core::template::TemplateReads;
use indexmap::IndexMap;
use serde_json::{Value, json};

/// The numbers of records that change between two scans, and of events in a batch.
const CHANGED: usize = 10;
const EVENTS: usize = 1000;

fn main() -> Result<(), StartupError> {
    cdkd_bench::run(work)
}

async fn work(task: Value, invocation: Invocation) -> Result<Value, StartupError> {
    let count = usize::try_from(task["records"].as_u64().unwrap_or_default())?;
    let bench = Bench { invocation, count };
    // The connections are opened before anything is measured.
    records::get(&bench.invocation, 0..count.min(AT_ONCE)).await?;
    let mut steps: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    for step in task["steps"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let began = Instant::now();
        bench.step(step).await?;
        steps.entry(step).or_default().push(began.elapsed().as_secs_f64());
    }
    Ok(json!({ "steps": steps, "resident": resident()? }))
}

struct Bench {
    invocation: Invocation,
    count: usize,
}

impl Bench {
    async fn step(&self, step: &str) -> Result<(), StartupError> {
        match step {
            "write" => records::put(&self.invocation, 0..self.count, "first", |_, _| {}).await,
            "change" => {
                let stamp = system::now().as_millis().to_string();
                // An export changes too, so that the next batch of events has to write the index.
                let change = |number, record: &mut Value| record["outputs"][export(number, 0)] = json!(stamp);
                records::put(&self.invocation, 0..CHANGED.min(self.count), &stamp, change).await
            }
            "forget" => self.forget().await,
            "gets" => records::get(&self.invocation, 0..self.count).await,
            "lists" => self.invocation.catalog.list().await.map(drop).map_err(|error| told(&error)),
            "bare" => {
                self.invocation.catalog.list().await.map_err(|error| told(&error))?;
                records::parse(&self.invocation, 0..self.count).await
            }
            "import" => self.import().await,
            "scan" => self.scan().await,
            "follow" => self.follow().await,
            other => Err(format!("there is no step `{other}`").into()),
        }
    }

    /// Deletes `exports.json` and `references.json`, which are derived from the records.
    async fn forget(&self) -> Result<(), StartupError> {
        let prefix = &self.invocation.settings.prefix;
        let region = REGION.parse().map_err(|error| told(&error))?;
        for object_key in [index::object_key(prefix, &region), extract::object_key(prefix, &region)] {
            let purged =
                self.invocation.aws.store.purge(&self.invocation.settings.state_bucket, &object_key, false);
            purged.await.map_err(|error| told(&error))?;
        }
        Ok(())
    }

    /// Imports all exports of the producers.
    async fn import(&self) -> Result<(), StartupError> {
        let own = RecordKey::parse("Consumer", REGION).map_err(|error| told(&error))?;
        let names = (0..PRODUCERS).flat_map(|number| (0..OUTPUTS).map(move |output| export(number, output)));
        let exports: IndexMap<ExportName, Vec<_>> = names.map(|name| (name.into(), Vec::new())).collect();
        let reads = TemplateReads { exports, ..TemplateReads::default() };
        let view = View::new(&self.invocation);
        let imported = view.import(&own, &reads, &PlannedStacks::default(), &DroppedExports::default()).await;
        let imported = imported.map_err(|error| told(&error))?;
        let sources = imported.producers_to_recheck();
        let values: usize = sources.iter().map(|source| source.exports.len()).sum();
        if (sources.len(), values) == (PRODUCERS, PRODUCERS * OUTPUTS) {
            return Ok(());
        }
        Err(format!("{values} imports of {} stacks", sources.len()).into())
    }

    /// Scans for the consumers of a producer.
    async fn scan(&self) -> Result<(), StartupError> {
        let producer = key(1)?;
        let found =
            View::new(&self.invocation).consumers(&producer, None).await.map_err(|error| told(&error))?;
        let expected = (0..self.count).filter(|number| producer_of(*number) == Some(1)).count();
        if found.consumers.len() == expected * OUTPUTS {
            return Ok(());
        }
        Err(format!("{} imports of {expected} consumers", found.consumers.len()).into())
    }

    /// Invokes `rebuild-index` with a batch of events.
    async fn follow(&self) -> Result<(), StartupError> {
        let messages = (0..EVENTS).map(|number| {
            let object_key = key(number % self.count)?.state(&self.invocation.settings.prefix);
            let event = json!({"detail-type": "Object Created", "detail": {"object": {"key": object_key}}});
            Ok(json!({"messageId": number.to_string(), "body": event.to_string()}))
        });
        let messages = messages.collect::<Result<Vec<_>, StartupError>>()?;
        let answer = rebuild_index::handle(json!({ "Records": messages }), self.invocation.clone()).await;
        let answer = answer.map_err(|error| told(&error))?;
        if answer == json!({"batchItemFailures": []}) { Ok(()) } else { Err(answer.to_string().into()) }
    }
}
