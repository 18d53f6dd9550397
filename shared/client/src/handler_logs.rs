//! Reads the log of a failed custom resource's handler with the caller's permissions. An error has only its place.

use std::time::Duration;

use cdkd_core::error::{DIAGNOSIS, HANDLER_LOG};
use cdkd_core::name::Region;
use cdkd_core::provider::diagnosis::{HandlerLog, LogReader};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::value::Secret;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::Client;

impl Client {
    /// Adds the last lines of a handler's log to the details of an error, if they name one. Of several combined errors,
    /// the first counts.
    pub async fn add_handler_log(&self, details: &mut Map<String, Value>, now: Timestamp) {
        let of_first_error = details.get("errors").and_then(|errors| errors[0]["details"].get(HANDLER_LOG));
        let place = details.get(HANDLER_LOG).or(of_first_error);
        if let Some(log) = place.and_then(|place| HandlerLog::deserialize(place).ok()) {
            details.insert(DIAGNOSIS.to_owned(), log.read(self, now).await.into());
        }
    }
}

impl LogReader for Client {
    async fn filter_events(&self, region: &Region, input: &Value) -> Result<Value, String> {
        let page =
            cdkd_http::json(&self.config, region, "logs", "Logs_20140328.FilterLogEvents", input).await;
        page.map_err(|failure| failure.code)
    }

    async fn plaintext(&self, secret: &Secret, region: &Region) -> Option<String> {
        self.read_secret(secret, region).await.ok()
    }

    async fn pause(&self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
