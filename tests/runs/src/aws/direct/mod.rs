//! The direct calls of API Gateway, IAM, KMS, SNS and CloudWatch Logs, and those for permissions of Lambda, as far as the types of the apps need them.

mod api_gateway;
mod iam;
mod kms;
mod lambda;
mod logs;
mod sns;

use cdkd_http::Failure;
use serde_json::Value;

use super::Account;
use super::cloud::Actor;
use super::faults::{FaultTiming, MESSAGE, failure};

pub fn answer(
    account: &Account,
    actor: &Actor,
    service: &str,
    action: &str,
    input: Value,
) -> Result<Value, Failure> {
    // A single request that takes effect and then fails is an internal error of the service, which the network reports.
    let failing = account.faults.borrow_mut().failing.take_if(|failing| failing.timing != FaultTiming::Late);
    if let Some(failing) = failing {
        return Err(failure(400, failing.code(false), MESSAGE));
    }

    let cloud = &mut account.cloud.borrow_mut();
    let answered = match service {
        "apigateway" => api_gateway::answer(cloud, actor, action, &input).map_err(api_gateway::code),
        "lambda" => lambda::answer(cloud, actor, action, input).map_err(lambda::code),
        "iam" => iam::answer(cloud, actor, action, input).map_err(iam::code),
        "kms" => kms::answer(cloud, actor, action, input).map_err(kms::code),
        "sns" => sns::answer(cloud, actor, action, input).map_err(|_| "NotFound"),
        _ => logs::answer(cloud, actor, action, input).map_err(logs::code),
    };
    answered.map_err(|code| {
        // API Gateway and Lambda have one code for all conflicts, so only the message says that something exists.
        let is_duplicate = ["ConflictException", "ResourceConflictException"].contains(&code);
        failure(400, code, if is_duplicate { "it already exists" } else { "the request is refused" })
    })
}
