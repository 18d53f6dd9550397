//! What direct calls do about the reasons for which the handlers of CloudFormation wait.

use serde_json::{Value, json};

use super::tests::output;
use super::{
    Checkpoint, EVERYDAY_UPDATES, Next, Operation, Refusal, ServiceResult, TYPES, Task, next,
    next_of_existence_check,
};
use crate::provider::task_for_read;
use crate::timestamp::Timestamp;

/// Returns the actions of a task that gets these responses, with `…` for each wait, and what comes after them.
fn play(task: (Operation, &str, &str), desired: &Value, responses: &[ServiceResult]) -> (String, Next) {
    let account = "123456789012".parse().unwrap();
    let region = "eu-west-1".parse().unwrap();
    let task =
        Task { operation: task.0, mark: "new", ..task_for_read(&account, &region, task.1, task.2, desired) };
    let mut actions = Vec::new();
    let mut checkpoint = None;
    // A poll knows only its own responses.
    let mut known = 0..0;
    loop {
        match next(&Task { checkpoint: checkpoint.as_ref(), ..task }, &responses[known.clone()]) {
            Next::Ask(request) | Next::AskLater(request) => {
                actions.push(request.action);
                known.end += 1;
            }
            Next::Wait { waiting, .. } => {
                actions.push("…");
                checkpoint = waiting.checkpoint(None, Timestamp::from_millis(0));
                known.start = known.end;
            }
            end => return (actions.join(" "), end),
        }
    }
}

fn refused(code: &str) -> ServiceResult {
    Err(Refusal { code: code.to_owned(), message: String::new() })
}

#[test]
fn a_queue_that_only_seems_to_exist_is_not_taken_for_that_of_somebody_else() {
    let found = |action| Ok(output(action));
    let deleted = || refused("QueueDeletedRecently");
    let responses = [found("GetQueueUrl"), found("ListQueueTags"), deleted(), deleted()];
    let (actions, end) =
        play((Operation::Create, "AWS::SQS::Queue", ""), &json!({"QueueName": "q"}), &responses);
    assert_eq!(actions, "GetQueueUrl ListQueueTags CreateQueue CreateQueue");
    assert!(
        matches!(&end, Next::Failed { message, .. } if message.contains("QueueDeletedRecently")),
        "{end:?}"
    );
}

#[test]
fn a_queue_is_taken_for_that_of_the_probe_only_if_the_tags_of_cdkd_are_gone() {
    let found = |action| Ok(output(action));
    let with_tags = |tags: Value| Ok(json!({ "Tags": tags }));
    let create = |responses: &[ServiceResult]| {
        let all = [&[found("GetQueueUrl")][..], responses].concat();
        play((Operation::Create, "AWS::SQS::Queue", ""), &json!({"QueueName": "q"}), &all)
    };

    let (actions, end) =
        create(&[found("ListQueueTags"), found("CreateQueue"), Ok(json!({})), Ok(json!({}))]);
    assert_eq!(actions, "GetQueueUrl ListQueueTags CreateQueue ListQueueTags TagQueue");
    assert!(matches!(end, Next::Done { .. }), "{end:?}");

    for responses in [
        vec![found("ListQueueTags"), found("CreateQueue"), found("ListQueueTags")],
        vec![found("ListQueueTags"), found("CreateQueue"), refused("QueueDoesNotExist")],
        vec![with_tags(json!({ "team": "shop" })), found("CreateQueue")],
        vec![with_tags(Value::Null), found("CreateQueue")],
    ] {
        let (_, end) = create(&responses);
        assert!(matches!(end, Next::Failed { identifier: None, code: "AlreadyExists", .. }), "{end:?}");
    }
}

#[test]
fn a_poll_sends_new_code_once_the_new_settings_are_live() {
    let account = "123456789012".parse().unwrap();
    let region = "eu-west-1".parse().unwrap();
    let before = json!({"Code": {"ImageUri": "old"}});
    let desired = json!({"Code": {"ImageUri": "new"}, "Timeout": 9});
    let task = task_for_read(&account, &region, "AWS::Lambda::Function", "f", &desired);
    let poll = |number: u32, note: &str, responses: &[ServiceResult]| {
        let checkpoint = Checkpoint { since: Timestamp::from_millis(0), number, note: note.to_owned() };
        next(
            &Task { operation: Operation::Update, before: &before, checkpoint: Some(&checkpoint), ..task },
            responses,
        )
    };
    let live = [Ok(output("GetFunction"))];
    assert!(matches!(poll(0, "sent", &[]), Next::Ask(request) if request.action == "GetFunction"));
    assert!(matches!(poll(0, "sent", &live), Next::Ask(request) if request.action == "UpdateFunctionCode"));
    assert!(matches!(poll(2, "sent", &live), Next::Done { .. }));

    // An update that is in the way is waited for, and then the call is sent again.
    let busy = Ok(json!({ "Configuration": { "LastUpdateStatus": "InProgress" } }));
    let conflict = [live[0].clone(), refused("ResourceConflictException"), busy];
    assert!(matches!(poll(0, "sent", &conflict), Next::Wait { waiting, .. } if waiting.note == "busy"));
    assert!(matches!(poll(2, "busy", &live), Next::Ask(request) if request.action == "UpdateFunctionCode"));
}

#[test]
fn a_subscription_counts_only_when_its_topic_lists_it() {
    let dead = Ok(json!({"SubscriptionArn": "arn:dead"}));
    let responses = [dead, Ok(json!({})), Ok(output("Subscribe")), Ok(output("ListSubscriptionsByTopic"))];
    let (actions, end) = play((Operation::Create, "AWS::SNS::Subscription", ""), &json!({}), &responses);
    assert_eq!(actions, "Subscribe ListSubscriptionsByTopic … Subscribe ListSubscriptionsByTopic");
    assert!(matches!(&end, Next::Done { identifier, .. } if identifier == "arn:subscription"), "{end:?}");
}

#[test]
fn a_version_is_new_and_can_be_invoked() {
    let task = (Operation::Create, "AWS::Lambda::Version", "");
    let version = json!({"FunctionName": "f"});
    let account = "123456789012".parse().unwrap();
    let region = "eu-west-1".parse().unwrap();
    let create = task_for_read(&account, &region, task.1, task.2, &version);
    let listed =
        ["$LATEST", "10", "9"].map(|version| json!({ "FunctionArn": format!("arn:function:f:{version}") }));
    let pages = [json!({"NextMarker": "6"}), json!({ "Versions": listed })].map(Ok);
    let found = next_of_existence_check(&create, &pages);
    assert!(
        matches!(&found, Next::Done { identifier, .. } if identifier == "arn:function:f:10"),
        "{found:?}"
    );
    for (again, latest, is_new) in [(false, 7, false), (true, 7, false), (true, 10, false), (true, 6, true)] {
        let latest = format!("arn:function:f:{latest}");
        let made = json!({"FunctionArn": "arn:function:f:7", "Version": "7"});
        let end =
            next(&Task { is_repeat: again, latest_version_before: Some(&latest), ..create }, &[Ok(made)]);
        let is_refused = matches!(end, Next::Failed { identifier: None, code: "AlreadyExists", .. });
        assert_eq!(is_refused, !is_new, "{latest}: {end:?}");
    }

    let state = |state: &str| json!({"Configuration": {"State": state}});
    let pending = json!({"FunctionArn": "arn:function:f:7", "Version": "7", "State": "Pending"});
    let (actions, end) = play(task, &version, &[pending, state("Pending"), state("Active")].map(Ok));
    assert_eq!(actions, "PublishVersion GetFunction … GetFunction");
    assert!(matches!(end, Next::Done { .. }), "{end:?}");
}

#[test]
fn the_delete_of_a_version_never_names_a_whole_function() {
    for identifier in
        ["f", "12", "arn:aws:lambda:eu-west-1:1:function:12", "arn:aws:lambda:eu-west-1:1:function:f:live"]
    {
        let (_, end) = play((Operation::Delete, "AWS::Lambda::Version", identifier), &Value::Null, &[]);
        assert_eq!(end, Next::ByCloudControl, "{identifier}");
    }
}

#[test]
fn a_definition_is_done_when_step_functions_returns_it() {
    let task = (Operation::Update, "AWS::StepFunctions::StateMachine", "arn:m");
    let responses = ["r2", "r1", "r2"].map(|id| Ok(json!({ "revisionId": id })));
    let (actions, end) = play(task, &json!({"DefinitionString": "{}"}), &responses);
    assert_eq!(actions, "UpdateStateMachine DescribeStateMachine … DescribeStateMachine");
    assert!(matches!(&end, Next::Done { model, .. } if model["StateMachineRevisionId"] == "r2"), "{end:?}");
}

#[test]
fn the_manual_says_for_each_type_why_its_handler_waits() {
    let page = include_str!("../../../../docs/contributing/decisions/call-services-that-wait.md");
    for name in TYPES.iter().map(|known| known.name).chain(EVERYDAY_UPDATES.iter().map(|(name, _)| *name)) {
        let short = format!("`{}`", name.trim_start_matches("AWS::"));
        assert!(page.lines().any(|line| line.starts_with('|') && line.contains(&short)), "{name}");
    }
}
