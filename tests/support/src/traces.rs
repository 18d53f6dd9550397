//! What cdkd has called, and what it has stored.

use cdkd_core::secrets::search::SecretSearch;
use cdkd_fault_proxy::LogEntry;

use crate::{LocalAws, Result};

/// How the names of actions begin that only read. Every other action of every service counts as a change.
const READS: &[&str] = &["BatchCheck", "BatchGet", "Describe", "GET ", "Get", "Head", "List"];

/// The functions that change assets and their storage, and no resources of stacks.
const OF_ASSETS: &[&str] = &["cdkd-bootstrap", "cdkd-collect-garbage", "cdkd-publish-assets"];

impl LocalAws {
    /// Returns the calls of cdkd since a mark, without those about its own documents, credentials and assets.
    pub fn calls_outside(&self, mark: u64) -> impl Iterator<Item = LogEntry> {
        let buckets = [self.state_bucket(), self.runs_bucket()];
        // A function that works for some seconds looks whether its run is cancelled.
        let cancellations = format!("{}/cancellations/", self.uploads_bucket());
        self.fault_proxy().log(mark).into_iter().filter(move |request| {
            let is_own = match request.service.as_str() {
                "s3" if request.resource.starts_with(&cancellations) => request.operation == "HeadObject",
                "s3" => buckets.contains(&request.resource.split('/').next().unwrap_or_default()),
                "ssm" => request.resource.starts_with("/cdkd/"),
                "stepfunctions" => {
                    request.resource.contains(":cdkd-") || request.operation == "SendTaskSuccess"
                }
                "sts" => true,
                _ => false,
            };
            let function = request.function.as_deref().unwrap_or_default();
            let is_of_cdkd = function.starts_with("cdkd-") && !OF_ASSETS.contains(&function);
            request.service == "cloudcontrol" || is_of_cdkd && !is_own
        })
    }

    /// Returns the calls since a mark that change resources, each with what it names.
    pub fn mutations(&self, mark: u64) -> Vec<String> {
        self.calls_outside(mark)
            .filter(|request| !READS.iter().any(|word| request.operation.starts_with(word)))
            .map(|request| format!("{} {}", request.operation, request.resource))
            .collect()
    }

    /// Returns the objects in the buckets of cdkd that contain a text, also escaped, encoded or in old versions.
    pub fn objects_with(&self, text: &str) -> Result<Vec<String>> {
        let search = SecretSearch::new(text);
        let mut found = Vec::new();
        for bucket in [self.state_bucket(), self.runs_bucket()] {
            for version in self.api().list_versions(bucket, "")? {
                if version.deleted {
                    continue;
                }

                let body = self.api().get_object_version(bucket, &version.key, &version.version)?;
                if search.is_in(body.unwrap_or_default()) {
                    found.push(format!("{bucket}/{}", version.key));
                }
            }
        }
        Ok(found)
    }
}
