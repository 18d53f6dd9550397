//! Searches the state, the run documents, the executions and the logs of an installation for a text. `cdkdctl verify`
//! uses this to prove that a secret was not leaked.
//!
//! All data is downloaded and searched locally. The text is never sent to AWS, so it may be a secret.

use aws_sdk_s3::error::SdkError;
use aws_sdk_s3::operation::get_object::builders::GetObjectFluentBuilder;
use cdkd_core::Code;
use cdkd_core::secrets::search::SecretSearch;
use serde_json::{Value, json};

use crate::{Client, Error, Machine, Result};

/// The beginnings of the names of cdkd's log groups.
const LOG_GROUP_PREFIXES: [&str; 2] = ["/aws/lambda/cdkd-", "/aws/codebuild/cdkd-"];

/// How many of the newest executions of each state machine are searched.
const SEARCHED_EXECUTIONS: i32 = 100;

struct Search<'s> {
    client: &'s Client,
    secret: SecretSearch,
    /// What was written before this time, in seconds since 1970, is left out.
    since: i64,
    /// Where the text was found so far.
    locations: Vec<String>,
}

impl Client {
    /// Returns the locations that contain a text, also in escaped or encoded form. It searches what was written after `since` (seconds
    /// since 1970): object versions in the state and runs buckets, execution histories, and logs.
    ///
    /// # Errors
    /// Fails if one of them cannot be read.
    pub async fn places_with(&self, text: &str, since: i64) -> Result<Vec<String>> {
        let mut search =
            Search { client: self, secret: SecretSearch::new(text), since, locations: Vec::new() };
        let state_storage = self.state_storage().await?;
        search.in_bucket(&state_storage.s3, &state_storage.bucket, &state_storage.prefix).await?;
        search.in_bucket(&self.s3, &self.bucket("runs"), "").await?;
        for machine in Machine::ALL {
            for execution in self.executions(machine, SEARCHED_EXECUTIONS).await? {
                if execution.started >= since {
                    search.in_history(&execution.arn).await?;
                }
            }
        }
        for prefix in LOG_GROUP_PREFIXES {
            search.in_logs(prefix).await?;
        }
        Ok(search.locations)
    }
}

impl Search<'_> {
    async fn in_bucket(&mut self, s3: &aws_sdk_s3::Client, bucket: &str, prefix: &str) -> Result<()> {
        let doing = format!("search the bucket `{bucket}`");
        let mut list = s3.list_object_versions().bucket(bucket).prefix(prefix);
        loop {
            let page = list.clone().send().await.map_err(|error| Error::from_sdk(&error, &doing))?;
            for version in page.versions() {
                if version.last_modified().is_some_and(|time| time.secs() < self.since) {
                    continue;
                }
                let key = version.key().unwrap_or_default();
                let get = s3.get_object().bucket(bucket).key(key).set_version_id(version.version_id.clone());
                if self.is_in_object(get, &doing).await? {
                    self.locations.push(format!("s3://{bucket}/{key}"));
                }
            }
            if page.is_truncated() != Some(true) {
                return Ok(());
            }
            list =
                list.set_key_marker(page.next_key_marker).set_version_id_marker(page.next_version_id_marker);
        }
    }

    /// Downloads an object, and tells whether it contains the text. `doing` completes the sentence "could not …" in an error.
    async fn is_in_object(&self, get: GetObjectFluentBuilder, doing: &str) -> Result<bool> {
        let mut response = get.clone().send().await;
        // In the first minutes after versioning is enabled, S3 may not find an object that it has listed.
        if response.as_ref().is_err_and(is_missing) {
            response = get.send().await;
        }
        let object = match response {
            Ok(object) => object,
            // A run has deleted the object since it was listed.
            Err(error) if is_missing(&error) => return Ok(false),
            Err(error) => return Err(Error::from_sdk(&error, doing)),
        };

        let body = object.body.collect().await.map_err(|error| {
            Error::with_code(Code::ServiceUnavailable, format!("could not {doing}: {error}"))
        })?;
        Ok(self.secret.is_in(body.into_bytes()))
    }

    async fn in_history(&mut self, execution: &str) -> Result<()> {
        let input = json!({ "executionArn": execution, "maxResults": 1000 });
        let events = self.pages("states", "AWSStepFunctions.GetExecutionHistory", input).await?;
        self.record_if_found(&events, format!("the history of {execution}"));
        Ok(())
    }

    async fn in_logs(&mut self, prefix: &str) -> Result<()> {
        let input = json!({ "logGroupNamePrefix": prefix });
        for page in self.pages("logs", "Logs_20140328.DescribeLogGroups", input).await? {
            for group in page["logGroups"].as_array().into_iter().flatten() {
                let name = group["logGroupName"].as_str().unwrap_or_default();
                let input = json!({ "logGroupName": name, "startTime": self.since * 1000 });
                let events = self.pages("logs", "Logs_20140328.FilterLogEvents", input).await?;
                self.record_if_found(&events, format!("the log group {name}"));
            }
        }
        Ok(())
    }

    fn record_if_found(&mut self, pages: &[Value], location: String) {
        if pages.iter().any(|page| self.secret.is_in(page.to_string())) {
            self.locations.push(location);
        }
    }

    /// Calls a paginated JSON API, and returns all pages.
    async fn pages(&self, service: &'static str, operation: &str, mut input: Value) -> Result<Vec<Value>> {
        let mut pages = Vec::new();
        loop {
            let page =
                cdkd_http::json(&self.client.config, &self.client.region, service, operation, &input).await;
            let page =
                page.map_err(|failure| Error::from_failure(failure, &format!("call `{operation}`")))?;
            let next_token = page["nextToken"].clone();
            pages.push(page);
            if next_token.is_null() {
                return Ok(pages);
            }
            input["nextToken"] = next_token;
        }
    }
}

fn is_missing<E>(error: &SdkError<E>) -> bool {
    error.raw_response().is_some_and(|response| response.status().as_u16() == 404)
}
