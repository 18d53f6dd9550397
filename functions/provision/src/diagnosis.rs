//! Finds out why a resource operation failed, by asking AWS for details with the stack's role. The core decides what to
//! ask. This file implements its `Sources` trait, which sends the requests and masks secrets in the answers.

use std::time::Duration;

use cdkd_aws::system;
use cdkd_core::direct_calls::ServiceRequest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::Region;
use cdkd_core::provider::diagnosis::{Diagnosis, Sources, diagnose};
use cdkd_core::provider::{Intent, Progress};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::value::Secret;
use serde_json::Value;

use crate::context::Context;

/// How long a rollback waits for a diagnosis at most.
const TIMEOUT: Duration = Duration::from_secs(8);

impl Context<'_> {
    /// Returns what explains a failure, or nothing if the time runs out.
    pub fn diagnose<'a>(
        &'a self,
        intent: &'a Intent,
        failure: &'a Progress,
    ) -> Pending<'a, Option<Diagnosis>> {
        Box::pin(async move {
            let time = self.session.invocation.time_left(self.margin).min(TIMEOUT);
            system::timeout(time, diagnose(self, &self.session.key.region, intent, failure))
                .await
                .unwrap_or_default()
        })
    }
}

impl Sources for Context<'_> {
    async fn ask(&self, request: ServiceRequest, region: &Region) -> Result<Value, String> {
        self.services.ask(&request, region).await.map_err(|failure| failure.code)
    }

    fn now(&self) -> Timestamp {
        system::now()
    }

    fn known_secrets(&self) -> Vec<Secret> {
        self.secrets.reader.known_secrets()
    }

    fn redacted(&self, text: &str) -> String {
        self.secrets.redacted(text)
    }
}
