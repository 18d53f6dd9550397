use std::cell::Cell;

use futures::FutureExt as _;

use super::*;
use serde_json::json;

const TOKEN: &str = "0123456789abcdef0123456789abcdef0123";
const OWN: &str = r#"{"RequestId":"01234567-89ab-cdef-0123-456789abcdef","LogicalResourceId":"Seed"}"#;

const FAILED_AT: Timestamp = Timestamp::from_millis(110_000);
const PLACE: &str = "the handler logs to /aws/lambda/seed in eu-west-1";

struct Aws<F>(F, Cell<u32>);

impl<F: Fn(&str, &Value, u32) -> Result<Value, String>> Sources for Aws<F> {
    fn ask(&self, request: ServiceRequest, _: &Region) -> impl Future<Output = Result<Value, String>> {
        std::future::ready((self.0)(request.action, &request.input, self.1.get()))
    }

    fn now(&self) -> Timestamp {
        FAILED_AT
    }

    fn known_secrets(&self) -> Vec<Secret> {
        vec![Secret::own(MASK.to_owned())]
    }

    fn redacted(&self, text: &str) -> String {
        text.replace("hunter\n2", MASK)
    }
}

impl<F: Fn(&str, &Value, u32) -> Result<Value, String>> LogReader for Aws<F> {
    fn filter_events(&self, _: &Region, input: &Value) -> impl Future<Output = Result<Value, String>> {
        std::future::ready((self.0)("FilterLogEvents", input, self.1.get()))
    }

    fn plaintext(&self, secret: &Secret, _: &Region) -> impl Future<Output = Option<String>> {
        std::future::ready((!secret.token.contains("closed")).then(|| "hunter\n2".to_owned()))
    }

    fn pause(&self) -> impl Future<Output = ()> {
        self.1.set(self.1.get() + 1);
        std::future::ready(())
    }
}

/// Returns the lines for a failed create, and how many pauses they took.
fn diagnosed(
    type_name: &str,
    code: &str,
    aws: impl Fn(&str, &Value, u32) -> Result<Value, String>,
) -> (Vec<String>, u32) {
    let body = json!({ "ResourceProperties": { "ServiceToken": "arn:aws:lambda:eu-west-1:123456789012:function:seed" } });
    let intent = json!({
        "intent": "1", "logicalId": "Seed", "operation": "create", "type": type_name, "part": "", "body": body, "then": [],
        "clientToken": TOKEN, "at": 100_000,
    });
    let progress = Progress {
        request_token: String::new(),
        status: Status::Failed { code: code.to_owned(), message: String::new() },
        identifier: Some("arn:aws:ecs:eu-west-1:123456789012:service/shop/web|shop".into()),
        model: None,
        retry_after: None,
    };
    let aws = Aws(aws, Cell::new(0));
    let intent = serde_json::from_value(intent).unwrap();
    let lines =
        match diagnose(&aws, &"eu-west-1".parse().unwrap(), &intent, &progress).now_or_never().unwrap() {
            Some(Diagnosis::HandlerLog(log)) => log.read(&aws, FAILED_AT).now_or_never().unwrap(),
            Some(Diagnosis::Lines(lines)) => lines,
            None => Vec::new(),
        };
    (lines, aws.1.get())
}

fn invocation(id: &str, lines: &[&str]) -> Vec<Value> {
    let [start, end, report] = ["START", "END", "REPORT"].map(|kind| format!("{kind} RequestId: {id}\t…"));
    let messages =
        [start.as_str()].into_iter().chain(lines.iter().copied()).chain([end.as_str(), report.as_str()]);
    messages.map(|message| json!({ "logStreamName": id, "message": message })).collect()
}

#[test]
fn only_the_invocation_of_the_call_is_shown() {
    let other = invocation("b", &[r#"{"LogicalResourceId":"Other","Password":"of another stack"}"#]);
    let mut of_rollback = invocation("c", &["deleting"]);
    of_rollback[0]["timestamp"] = json!(120_000);
    let table = [
        ([invocation("a", &[OWN, "boom"]), other.clone()].concat(), vec![OWN, "boom"]),
        (invocation("a", &["boom"]), vec!["boom"]),
        ([invocation("a", &["boom"]), invocation("b", &["bang"])].concat(), vec![PLACE]),
        ([invocation("a", &["boom"]), of_rollback].concat(), vec!["boom"]),
        (other, vec![PLACE]),
    ];
    for (events, expected) in table {
        let (lines, _) =
            diagnosed("Custom::Seed", "HandlerFailed", |_, _, _| Ok(json!({ "events": events })));
        assert_eq!(lines, expected);
    }
}

#[test]
fn the_log_of_the_apps_function_is_awaited_behind_the_framework() {
    let (lines, pauses) = diagnosed("Custom::Seed", "HandlerFailed", |action, input, pauses| match action {
        "GetFunction" if input["FunctionName"] == "inner" => {
            Ok(json!({ "Configuration": { "LogGroup": "own" } }))
        }
        "GetFunction" => Ok(json!({ "Configuration": { "OnEventFunction": "inner" } })),
        _ if pauses < 2 => Err("ResourceNotFoundException".to_owned()),
        _ => Ok(json!({ "events": invocation("a", &[input["logGroupName"].as_str().unwrap()]) })),
    });
    assert_eq!((lines, pauses), (vec!["own".to_owned()], 2));
}

#[test]
fn secrets_stay_masked() {
    let logged = [
        "the key is hunter",
        "2",
        "PUT https://runs/answers/a?X-Amz-Signature=abc&X-Amz-Security-Token=def now",
        r#"{"dbPassword": "a b", "user": "ada"} api_key=xyz"#,
        "postgres://admin:pw@db:5432/x, Authorization: Bearer abc.def",
        "not authorized: secretsmanager:GetSecretValue on arn:aws:secretsmanager:r:a:secret:db",
        r#"{"NoEcho":true,"Data":{"Value":"minted"}}"#,
    ];
    let (lines, _) = diagnosed("Custom::Seed", "HandlerFailed", |_, _, _| {
        Ok(json!({ "events": invocation("a", &logged) }))
    });
    assert_eq!(
        lines,
        [
            "the key is ***",
            "PUT https://runs/answers/a?*** now",
            r#"{"dbPassword": ***, "user": "ada"} api_key=***"#,
            "postgres://admin:***@db:5432/x, Authorization: Bearer ***",
            logged[5],
            "***"
        ]
    );
}

#[test]
fn a_log_is_left_out_if_its_handler_has_a_secret_that_cannot_be_masked() {
    for (name, expected) in [("open-AbCdEf:password::", &["boom"][..]), ("closed-AbCdEf", &[PLACE])] {
        let secrets = [format!("arn:aws:secretsmanager:eu-west-1:123456789012:secret:{name}")];
        let response =
            json!({ "Configuration": { "Secrets": secrets }, "events": invocation("a", &["boom"]) });
        assert_eq!(diagnosed("Custom::Seed", "HandlerFailed", |_, _, _| Ok(response.clone())).0, expected);
    }
}

#[test]
fn a_parameter_may_be_a_secret_too() {
    let arn = "arn:aws:ssm:eu-west-1:123456789012:parameter/db/password";
    assert_eq!(
        Vec::from_iter(secret_arns(&json!({ "Arn": arn, "Other": "arn:aws:sqs:eu-west-1:1:q" }))),
        [arn]
    );
}

#[test]
fn a_missing_permission_only_leaves_the_lines_out() {
    let denied = |_: &str, _: &Value, _| Err("AccessDeniedException".to_owned());
    assert_eq!(diagnosed("Custom::Seed", "HandlerFailed", denied), (vec![PLACE.to_owned()], 0));
    assert_eq!(diagnosed(ECS_SERVICE, "NotStabilized", denied), (Vec::new(), 0));
}

#[test]
fn each_reason_for_which_new_tasks_have_stopped_is_shown_once() {
    let task = |created: f64, reason: &str| {
        let containers = json!([{ "name": "app", "exitCode": 137, "reason": "OutOfMemoryError" }, { "name": "proxy", "exitCode": 0 }]);
        json!({ "createdAt": created, "stoppedReason": reason, "containers": containers })
    };
    let (lines, _) = diagnosed(ECS_SERVICE, "GeneralServiceException", |action, input, _| {
        assert_eq!(input["cluster"], "shop");
        Ok(match action {
            "ListTasks" if input["serviceName"] == "web" => json!({ "taskArns": ["a", "b", "c"] }),
            _ => {
                json!({ "tasks": [task(5.0, "Scaling activity"), task(101.5, "Essential container exited"), task(130.0, "Essential container exited")] })
            }
        })
    });
    assert_eq!(
        lines,
        [
            "a task was stopped: Essential container exited",
            "the container app: exit code 137, OutOfMemoryError"
        ]
    );
}
