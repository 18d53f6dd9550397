//! Finds out why a resource operation failed, by asking AWS for details with the stack's role. The core decides what to
//! ask. This file implements its `Sources` trait, which sends the requests and masks secrets in the answers.

use std::time::Duration;

use cdkd_aws::system;
use cdkd_core::arn::Arn;
use cdkd_core::direct_calls::ServiceRequest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::Region;
use cdkd_core::provider::diagnosis::{Sources, diagnose};
use cdkd_core::provider::{Intent, Progress};
use cdkd_core::value::Secret;
use serde_json::Value;

use crate::context::Context;

/// How long a rollback waits for a diagnosis at most.
const TIMEOUT: Duration = Duration::from_secs(8);

impl Context<'_> {
    /// Returns lines that explain a failure, or none if the time runs out.
    pub fn diagnose<'a>(&'a self, intent: &'a Intent, failure: &'a Progress) -> Pending<'a, Vec<String>> {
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

    async fn pause(&self) {
        system::sleep(Duration::from_secs(1)).await;
    }

    /// Reads the secret or SSM parameter with this ARN, so that its value can be masked. Returns whether that
    /// succeeded.
    async fn learn(&self, arn: &str) -> bool {
        let is_parameter = Arn::parse(arn).is_some_and(|arn| arn.service == "ssm");
        let service = if is_parameter { "ssm-secure" } else { "secretsmanager" };
        let secret = Secret::own(format!("{{{{resolve:{service}:{arn}}}}}"));
        self.secrets.reader.read_secrets([&secret]).await.is_ok()
    }

    fn redacted(&self, text: &str) -> String {
        self.secrets.redacted(text)
    }
}
