//! Collects the durations of the steps of a `verify` scenario, such as "deploy" and "destroy", for the report.
//!
//! Each step has a measured time, and a *modelled* time: the prediction from `model` of how long AWS itself needs for the same changes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Instant;

use cdkd_client::Client;
use cdkd_core::name::RecordKey;
use cdkd_core::state::Record;
use serde::Serialize;

use super::model::critical_path;

/// The steps that are timed, in their order.
const STEPS: [&str; 5] = ["deploy", "unchanged", "change", "destroy", "total"];

type SecondsByStep = RefCell<BTreeMap<&'static str, f32>>;

#[derive(Default, Serialize)]
pub struct Timings {
    seconds: SecondsByStep,
    #[serde(rename = "modelledSeconds")]
    modelled: SecondsByStep,
}

impl Timings {
    /// Awaits `work`, and records its measured time, and the modelled time of the slowest of these stacks.
    pub async fn time<T>(
        &self,
        step: &'static str,
        client: &Client,
        stacks: &[String],
        work: Pin<Box<impl Future<Output = T>>>,
    ) -> T {
        let before = records(client, stacks).await;
        let began = Instant::now();
        let outcome = work.await;
        self.record_measured_time(step, began);

        let after = records(client, stacks).await;
        let paths =
            before.iter().zip(&after).map(|(before, after)| critical_path(before.as_ref(), after.as_ref()));
        self.modelled.borrow_mut().insert(step, paths.fold(0.0, f32::max));
        outcome
    }

    /// Records only the measured time of a step.
    pub fn record_measured_time(&self, step: &'static str, began: Instant) {
        self.seconds.borrow_mut().insert(step, began.elapsed().as_secs_f32());
    }

    /// Returns a text for each step that was timed, such as `deploy 7.1 s (modelled 5.3)`.
    pub fn in_words(&self) -> impl Iterator<Item = String> {
        STEPS.iter().filter_map(|step| {
            let measured = format!("{step} {:.1} s", self.seconds.borrow().get(step)?);
            Some(match self.modelled.borrow().get(step) {
                Some(modelled) => format!("{measured} (modelled {modelled:.1})"),
                None => measured,
            })
        })
    }
}

/// Reads the state record of each stack. A stack that does not exist, or cannot be read, gives `None`.
async fn records(client: &Client, stacks: &[String]) -> Vec<Option<Record>> {
    let mut records = Vec::new();
    for stack in stacks {
        records.push(match RecordKey::parse(stack, client.region.as_str()) {
            Ok(key) => Box::pin(client.record(&key)).await.ok(),
            Err(_) => None,
        });
    }
    records
}
