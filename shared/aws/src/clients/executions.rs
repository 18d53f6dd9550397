//! The requests to Step Functions. Each run of cdkd is an execution of a state machine.
//!
//! cdkd asks whether an execution has ended before it takes over that execution's lock. It also starts executions, and resumes tasks
//! that wait for a task token.

use aws_config::SdkConfig;
use cdkd_core::arn::Arn;
use cdkd_core::assembly::input::Claims;
use cdkd_core::name::Region;
use cdkd_core::render::notice::EndedExecution;
use cdkd_core::state::lock::Liveness;
use cdkd_core::{Code, Error, Result};
use serde_json::{Value, json};

use crate::clients;
use crate::clients::failure::Failure;

/// A client of Step Functions that sends each request to the region of the execution.
pub struct Executions {
    config: SdkConfig,
}

impl Executions {
    pub fn new(config: &SdkConfig) -> Self {
        Self { config: config.clone() }
    }

    /// Returns whether an execution is still running, or `Unknown` if Step Functions does not know it or denies the request.
    ///
    /// Fails if the request is throttled or not answered.
    pub async fn liveness(&self, arn: &str) -> Result<Liveness> {
        Ok(match self.describe(arn).await? {
            Some(execution) if is_final_status(&execution.status) => Liveness::Ended,
            Some(_) => Liveness::Running,
            None => Liveness::Unknown,
        })
    }

    /// Returns how an execution has ended. It is `None` if the execution is still running or if its status
    /// cannot be found out.
    ///
    /// Fails as [`Self::liveness`].
    pub async fn ended(&self, arn: &str) -> Result<Option<EndedExecution>> {
        Ok(self.describe(arn).await?.filter(|execution| is_final_status(&execution.status)))
    }

    /// Returns who has started an execution and from which commit. The caller of `StartExecution` writes both into the
    /// input, and cdkd cannot verify them. Returns `None` if the input cannot be read.
    pub async fn claims(&self, arn: &str) -> Option<Claims> {
        let Ok(Some(execution)) = self.describe(arn).await else { return None };
        let input = execution.input?.parse().ok()?;
        Some(Claims::from_input(&input))
    }

    /// Starts an execution. `arn` is the ARN that the execution will have, which gives its state machine and its name:
    /// `arn:aws:states:{region}:{account}:execution:{state machine}:{name}`. Succeeds if the execution exists already.
    pub async fn start(&self, region: &Region, arn: &str, input: &Value) -> Result<()> {
        let Some((arn_without_name, name)) = arn.rsplit_once(':') else {
            return Err(Error::new(Code::InternalError, format!("`{arn}` is not the ARN of an execution")));
        };

        let state_machine_arn = arn_without_name.replace(":execution:", ":stateMachine:");
        let request =
            json!({ "stateMachineArn": state_machine_arn, "name": name, "input": input.to_string() });
        let config = clients::retrying(&self.config, region);
        match cdkd_http::json(&config, region, "states", "AWSStepFunctions.StartExecution", &request).await {
            Err(failure) if failure.code != "ExecutionAlreadyExists" => {
                Err(failure.into_error(&format!("start `{arn}`")))
            }
            _ => Ok(()),
        }
    }

    /// Completes a task that waits for its token, with this output. Succeeds if the task has ended already.
    /// A stack waits in such a task for the stacks that it depends on.
    pub async fn resume(&self, region: &Region, token: &str, output: &Value) -> Result<()> {
        let config = clients::retrying(&self.config, region);
        let input = json!({ "taskToken": token, "output": output.to_string() });
        match cdkd_http::json(&config, region, "states", "AWSStepFunctions.SendTaskSuccess", &input).await {
            Err(failure) if !["TaskTimedOut", "TaskDoesNotExist"].contains(&failure.code.as_str()) => {
                Err(failure.into_error(
                    "tell Step Functions to continue with a stack whose dependencies have finished",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Describes an execution, whether it is still running or has ended. Despite the name of the result's type, its
    /// `status` may be `RUNNING`.
    ///
    /// Returns `None` if the ARN has no region, or if Step Functions does not know the execution or denies the request.
    async fn describe(&self, arn: &str) -> Result<Option<EndedExecution>> {
        let Some(region) = region_of(arn).and_then(|region| region.parse().ok()) else { return Ok(None) };
        let config = clients::retrying(&self.config, &region);
        let input = json!({ "executionArn": arn });
        let response =
            cdkd_http::json(&config, &region, "states", "AWSStepFunctions.DescribeExecution", &input).await;
        match response.and_then(|body| serde_json::from_value(body).map_err(|_| Failure::unreadable())) {
            Ok(execution) => Ok(Some(execution)),
            // `unknown` means that there was no readable response, or that Step Functions had an error of its own.
            Err(failure) if failure.unknown() || failure.throttled() => {
                Err(failure.into_error(&format!("check whether `{arn}` is still running")))
            }
            Err(_) => Ok(None),
        }
    }
}

/// Returns the region of an ARN of any service, if it has one.
pub(crate) fn region_of(arn: &str) -> Option<&str> {
    Arn::parse(arn).map(|arn| arn.region).filter(|region| !region.is_empty())
}

fn is_final_status(status: &str) -> bool {
    matches!(status, "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn l12_four_words_prove_an_execution_dead_and_its_own_region_is_asked() {
        for status in ["SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"] {
            assert!(is_final_status(status), "{status}");
        }
        for status in ["RUNNING", "PENDING_REDRIVE", "", "succeeded", "SOMETHING_NEW"] {
            assert!(!is_final_status(status), "{status}");
        }
        assert_eq!(
            region_of("arn:aws:states:eu-west-1:123456789012:execution:cdkd-deploy:e"),
            Some("eu-west-1")
        );
        for text in ["", "e", "arn:aws:states::123456789012:execution:cdkd-deploy:e"] {
            assert_eq!(region_of(text), None, "{text}");
        }
    }
}
