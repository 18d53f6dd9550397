//! [Cancels](cdkd_core::run::cancellation) a deploy.

use cdkd_core::arn::{Arn, execution_name};
use cdkd_core::run::{Run, cancellation};
use cdkd_core::{Code, NextCommand};
use cdkd_http::Failure;

use crate::Client;
use crate::error::{Error, Result};

impl Client {
    /// Asks an execution of `cdkd-deploy` to start nothing more, and to roll back what it has not published. It fails with `Cancelled`,
    /// unless it is through before it notices.
    ///
    /// # Errors
    /// Fails if the installation cannot cancel, or if the uploads bucket refuses the marker.
    pub async fn cancel(&self, execution: &str) -> Result<()> {
        if self.ignores_cancellations().await {
            let hint = format!(
                "stop the deploy without a rollback with `aws stepfunctions stop-execution --execution-arn {execution}`; to cancel \
                 future deploys, run {}",
                NextCommand::upgrade()
            );
            return Err(Error::with_code(
                Code::InvalidInput,
                "the installed version of cdkd is too old to cancel a deploy",
            )
            .hint(hint));
        }

        let (bucket, key) = self.cancellation_marker(execution);
        let put = self.s3.put_object().bucket(&bucket).key(key).expected_bucket_owner(&self.account);
        let sent = put.body(self.caller.clone().into_bytes().into()).send().await;
        sent.map(drop)
            .map_err(|error| self.explain(Failure::from_sdk(&error), &format!("write to `{bucket}`")))
    }

    /// Returns the ARN of the caller who claims to have cancelled a run, which is given by its name. A marker that was written by
    /// hand, or by an earlier version, is empty.
    ///
    /// # Errors
    /// Fails if the uploads bucket refuses the read.
    pub async fn cancelled_by(&self, run: &str) -> Result<Option<String>> {
        let body = self.object_of(&self.s3, &self.bucket("uploads"), &cancellation::marker(run)).await?;
        let caller = body.and_then(|body| String::from_utf8(body).ok());
        Ok(caller.filter(|caller| Arn::parse(caller).is_some()))
    }

    /// Returns the bucket and the key of the object that cancels a deploy.
    pub fn cancellation_marker(&self, execution: &str) -> (String, String) {
        let run = Run::from_execution(execution)
            .map_or_else(|| execution_name(execution).to_owned(), |run| run.name);
        (self.bucket("uploads"), cancellation::marker(&run))
    }
}
