//! Custom resources: cdkd asks their handlers, uses the answers, and then forgets them.

use std::sync::Mutex;

use cdkd_e2e::{App, Handler, Stack, World, import, respond, says, success, world, world_with_time_limit};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Json, REGION};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};

/// The time limit of functions in seconds.
const TIME_LIMIT: u32 = 15;

/// Returns an SSM parameter as a resource. Its value shows what cdkd has sent to AWS.
fn shown(name: &str, value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Name": name, "Value": value}})
}

fn given(world: &World, name: &str) -> String {
    let found = world.aws.api().parameter(name).unwrap().unwrap_or_else(|| panic!("no parameter {name}"));
    found["Value"].as_str().unwrap().to_owned()
}

fn att(id: &str, name: &str) -> Value {
    json!({"Fn::GetAtt": [id, name]})
}

/// Checks that nothing is left of the answers of handlers: no object, and no old version.
#[track_caller]
fn forgotten(world: &World) {
    let api = world.aws.api();
    let left = api.list_versions(world.aws.runs_bucket(), "answers/").unwrap();
    assert!(left.is_empty(), "{:?}", left.iter().map(|object| &object.key).collect::<Vec<_>>());
}

#[test]
fn s20_custom_resources_are_made_changed_replaced_and_deleted() {
    let world = world();
    // The physical id depends on `Name`, and the answer repeats what was asked.
    let handler = Handler::new(&world, "custom-thing", |event| {
        let properties = &event["ResourceProperties"];
        let name = properties["Name"].as_str().unwrap();
        let out = format!("{}:{}", properties["Size"].as_str().unwrap(), properties["Flags"]);
        Some(success(event, &format!("thing-{name}"), &json!({"Data": {"Out": out, "A.b": "dotted"}})))
    });
    let app = |name: &str, size: u32| {
        let thing = json!({"Type": "Custom::Thing", "Properties": {
            "ServiceToken": handler.token, "Name": name, "Size": size, "Flags": [true, {"Deep": 1.5}],
        }});
        Stack::with(
            "Custom",
            &json!({
                "Thing": thing,
                "Out": shown("/custom/out", &att("Thing", "Out")),
                "Ref": shown("/custom/ref", &json!({"Fn::Sub": "${Thing}/${Thing.A.b}"})),
            }),
        )
    };

    assert_eq!(world.deploy(app("one", 3)).word(), "deployed");
    let asked = handler.seen().remove(0);
    let record = world.record("Custom");
    assert_eq!(handler.take(), ["Create"]);
    assert_eq!(
        asked["ResourceProperties"],
        json!({"ServiceToken": handler.token, "Name": "one", "Size": "3", "Flags": ["true", {"Deep": "1.5"}]})
    );
    assert_eq!(
        (&asked["ResourceType"], &asked["LogicalResourceId"]),
        (&json!("Custom::Thing"), &json!("Thing"))
    );
    assert_eq!(asked["StackId"], record["deploy"]["stackId"]);
    assert_eq!(asked["ServiceToken"], handler.token.as_str());
    let row = &record["resources"]["Thing"];
    assert_eq!((&row["physicalId"], &row["attributes"]["A.b"]), (&json!("thing-one"), &json!("dotted")));
    assert_eq!(row["properties"]["Size"], 3, "the record has what the template says");
    assert_eq!(given(&world, "/custom/out"), r#"3:["true",{"Deep":"1.5"}]"#);
    assert_eq!(given(&world, "/custom/ref"), "thing-one/dotted");
    forgotten(&world);

    assert_eq!(world.deploy(app("one", 3)).word(), "unchanged");
    assert_eq!(handler.take(), [""; 0]);

    // After an update in place, cdkd looks again at what depends on the resource.
    world.deploy(app("one", 4));
    let asked = handler.seen().remove(0);
    assert_eq!(handler.take(), ["Update thing-one"]);
    assert_eq!(asked["OldResourceProperties"]["Size"], "3");
    assert_eq!(given(&world, "/custom/out"), r#"4:["true",{"Deep":"1.5"}]"#);

    // Another physical id is another resource. The old one may have data, and is deleted only if it is named.
    let run = world.deploy(app("two", 4));
    assert!(run.says("`thing-one` of `Thing` was replaced") && run.says("--allow-data-loss Custom.Thing"));
    world.deploy(app("two", 4));
    assert_eq!(handler.take(), ["Update thing-one"]);
    world.deploy_with(app("two", 4), json!({ "allowDataLoss": ["Custom.Thing"] })).output();
    let asked = handler.seen().remove(0);
    assert_eq!(handler.take(), ["Delete thing-one"]);
    assert_eq!(asked["ResourceProperties"]["Name"], "one", "as it was made");
    assert_eq!(given(&world, "/custom/ref"), "thing-two/dotted");
    assert_eq!(world.row("Custom", "Thing")["physicalId"], "thing-two");
    assert_eq!(world.record("Custom").get("pendingDeletes"), None);

    // After a failure, the record has the old resource again, and the new one is deleted.
    world.fail("AWS::SSM::Parameter", "UPDATE", "/custom/ref");
    let run = world.try_deploy(app("three", 4));
    run.refused("ProvisioningFailed");
    assert_eq!(handler.take(), ["Update thing-two", "Delete thing-three"]);
    assert_eq!(world.row("Custom", "Thing")["physicalId"], "thing-two");
    assert_eq!(given(&world, "/custom/ref"), "thing-two/dotted");
    // An update in place is rolled back too.
    world.fail("AWS::SSM::Parameter", "UPDATE", "/custom/out");
    world.try_deploy(app("two", 5)).refused("ProvisioningFailed");
    let sizes: Vec<Value> =
        handler.seen().iter().map(|event| event["ResourceProperties"]["Size"].clone()).collect();
    assert_eq!(sizes, ["5", "4"]);
    assert_eq!(handler.take(), ["Update thing-two", "Update thing-two"]);
    forgotten(&world);

    world.deploy_with(app("four", 4), json!({ "allowDataLoss": ["Custom.*"] })).output();
    assert_eq!(handler.take(), ["Update thing-two", "Delete thing-two"]);

    world.destroy("Custom");
    assert_eq!(handler.take(), ["Delete thing-four"]);
    world.check_not_on_record("Custom");
    forgotten(&world);
}

#[test]
fn custom_resources_that_fail() {
    let world = world_with_time_limit(TIME_LIMIT);
    let handler = Handler::new(&world, "custom-fails", |event| {
        match (event["RequestType"].as_str().unwrap(), event["ResourceProperties"]["Mode"].as_str().unwrap())
        {
            ("Delete", _) => Some(success(event, event["PhysicalResourceId"].as_str().unwrap(), &json!({}))),
            ("Update", "refuses") => {
                Some(success(event, "made", &json!({"Status": "FAILED", "Reason": "no such zone"})))
            }
            (_, "silent") => None,
            (_, "refuses") => {
                Some(success(event, "half-made", &json!({"Status": "FAILED", "Reason": "no such zone"})))
            }
            (_, "babbles") => Some(json!({"Status": "SUCCESS"})),
            _ => Some(success(event, "made", &json!({}))),
        }
    });
    let app = |mode: &str, token: &str| {
        Stack::with(
            "Fails",
            &json!({"Thing": {"Type": "AWS::CloudFormation::CustomResource", "Properties": {
                "ServiceToken": token, "Mode": mode, "ServiceTimeout": 1,
            }}}),
        )
    };
    let of = |mode: &str| app(mode, &handler.token);

    // What a failed handler has created is deleted again.
    says(&world.try_deploy(of("refuses")).refused("ProvisioningFailed"), &["no such zone", "its log"]);
    assert_eq!(handler.take(), ["Create", "Delete half-made"]);
    // If the answer has no physical id, the delete has one that cdkd has generated.
    for (mode, why) in [("silent", "did not respond in time"), ("babbles", "no `PhysicalResourceId`")] {
        says(&world.try_deploy(of(mode)).refused("ProvisioningFailed"), &[why]);
        let asked = handler.take();
        assert!(
            asked[0] == "Create" && asked[1].starts_with("Delete cdkd-") && asked.len() == 2,
            "{asked:?}"
        );
    }
    // Handlers that do not exist were not asked.
    for token in [
        "arn:aws:lambda:us-east-1:123456789012:function:no-such-function".to_owned(),
        format!("{}-gone", handler.token),
        "arn:aws:sqs:us-east-1:123456789012:queue".to_owned(),
    ] {
        says(&world.try_deploy(app("fine", &token)).refused("ProvisioningFailed"), &["HandlerNotAsked"]);
    }
    assert_eq!(handler.take(), [""; 0]);

    // The silent handler may have created something since, so the record stays until a deploy has named that.
    assert_eq!(world.record("Fails")["resources"], json!({}));
    let warnings = world.result(&world.deploy(of("fine")))["warnings"].to_string();
    assert!(warnings.contains("the handler of `Thing` had not responded to a Create request"), "{warnings}");

    // A handler may have changed something before it failed, so it is asked to change that back.
    handler.take();
    world.try_deploy(of("refuses")).refused("ProvisioningFailed");
    let asked = handler.seen().remove(1);
    assert_eq!(handler.take(), ["Update made", "Update made"]);
    let modes = ["ResourceProperties", "OldResourceProperties"].map(|of| &asked[of]["Mode"]);
    assert_eq!(modes, ["fine", "refuses"]);

    // A delete fails if its handler no longer exists.
    world
        .aws
        .api()
        .query(cdkd_test_support::Query::Sns, "DeleteTopic", &[("TopicArn", &handler.token)])
        .unwrap();
    let run = world.run("cdkd-destroy", &json!({"stacks": ["Fails"]}));
    run.refused("ProvisioningFailed");
    assert_eq!(world.row("Fails", "Thing")["physicalId"], "made");
    forgotten(&world);
}

/// Checks that both stacks have the secret as `***` on record, and that its plaintext is stored nowhere.
#[track_caller]
fn at_rest(world: &World, plain: &str) {
    for (id, name) in [("Confides", "Own"), ("Listens", "Other")] {
        assert!(world.row(id, name)["properties"]["Value"].as_str().unwrap().ends_with("***"));
    }
    assert_eq!(world.find(plain), [""; 0], "it is nowhere at rest");
    forgotten(world);
}

#[test]
fn what_custom_resources_say_in_confidence_is_kept_for_their_stack() {
    let world = world_with_time_limit(TIME_LIMIT);
    let plain = "plain-said-in-confidence";
    let handler = Handler::new(&world, "custom-confides", move |event| {
        let round = event["ResourceProperties"]["Round"].as_str().unwrap();
        let data = json!({"Password": format!("{plain}-{round}"), "User": format!("{plain}-user")});
        Some(success(event, "confidant", &json!({"NoEcho": true, "Data": data})))
    });
    // `around` is a text before the secret, and `tier` is another property.
    let app = |round: u32, around: &str, tier: &str| {
        let made = Stack::new(
            "Confides",
            &json!({
                "Resources": {
                    "Thing": {"Type": "Custom::Secret", "Properties": {"ServiceToken": handler.token, "Round": round}},
                    "Own": {"Type": "AWS::SSM::Parameter", "Properties": {
                        "Type": "String", "Name": "/confides/own", "Description": tier,
                        "Value": {"Fn::Sub": format!("{around}${{Thing.Password}}")},
                    }},
                },
                "Outputs": {"P": {"Value": att("Thing", "Password"), "Export": {"Name": "confides:password"}}},
            }),
        );
        let other =
            Stack::with("Listens", &json!({"Other": shown("/confides/other", &import("confides:password"))}));
        App::from(made).stack(other.after(&["Confides"]))
    };

    world.deploy(app(1, "a:", "first"));
    assert_eq!(given(&world, "/confides/own"), format!("a:{plain}-1"));
    assert_eq!(
        given(&world, "/confides/other"),
        format!("{plain}-1"),
        "the next stack of the run has it too"
    );
    assert_eq!(world.row("Confides", "Thing")["attributes"], json!({"Password": "***", "User": "***"}));
    at_rest(&world, plain);
    assert_eq!(world.deploy(app(1, "a:", "first")).word(), "unchanged");

    // The handler runs again, and all resources that contain its answer are updated.
    world.deploy(app(2, "a:", "first"));
    assert_eq!(given(&world, "/confides/own"), format!("a:{plain}-2"));
    assert_eq!(given(&world, "/confides/other"), format!("{plain}-2"));
    at_rest(&world, plain);

    // The handler does not run, so the secret comes from the attribute store.
    handler.take();
    world.deploy(app(2, "a:", "second"));
    assert_eq!(given(&world, "/confides/own"), format!("a:{plain}-2"));
    world.deploy(app(2, "b:", "second"));
    assert_eq!(given(&world, "/confides/own"), format!("b:{plain}-2"));

    // Another stack gets it only in the execution in which the handler runs.
    let late =
        Stack::with("ListensLate", &json!({"Other": shown("/confides/late", &import("confides:password"))}));
    let cause = world.try_deploy(late).refused("IntrinsicResolutionRefusalError");
    says(&cause, &["Password", "Custom::Secret", "together with the stack that uses the value"]);
    assert_eq!(handler.take(), [""; 0]);
    world.deploy(app(3, "b:", "second"));
    assert_eq!(given(&world, "/confides/own"), format!("b:{plain}-3"));
    at_rest(&world, plain);
    world.destroy_all(&["Confides", "Listens"]);
    assert_eq!(world.find(plain), [""; 0]);
    forgotten(&world);
}

#[test]
fn a_secret_attribute_names_no_secret_until_its_handler_has_answered_again() {
    let world = world();
    let plain = "plain-named-by-a-handler";
    let secret = json!({"Name": "named-by-a-handler", "SecretString": plain});
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let handler = Handler::new(&world, "custom-names", |event| {
        Some(success(event, "namer", &json!({"Data": {"AdminSecret": "named-by-a-handler"}})))
    });
    let app = |round: u32, value: &Value| {
        let thing =
            json!({"Type": "Custom::Thing", "Properties": {"ServiceToken": handler.token, "Round": round}});
        Stack::with("Names", &json!({"Thing": thing, "Used": shown("/names/used", value)}))
    };
    let reference =
        json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", att("Thing", "AdminSecret"), "}}"]]});

    // The name of the attribute suggests a credential, so the record has only a reference to it.
    world.deploy(app(1, &json!("first")));
    let cause = world.try_deploy(app(1, &reference)).refused("IntrinsicResolutionRefusalError");
    says(&cause, &["dynamic reference", "change one of its properties"]);
    assert_eq!(given(&world, "/names/used"), "first");

    world.deploy(app(2, &reference));
    assert_eq!(given(&world, "/names/used"), plain);
    assert_eq!(world.find(plain), [""; 0]);
}

#[test]
fn a_response_with_no_echo_can_have_the_arn_for_a_dynamic_reference() {
    let world = world();
    let (named, beside) = ("plain-named-in-confidence", "plain-beside-the-name");
    let secret = json!({"Name": "named-in-confidence", "SecretString": named});
    let created = world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let handler = Handler::new(&world, "custom-names-quietly", move |event| {
        let data = json!({"SecretArn": created["ARN"], "Secret": beside});
        Some(success(event, "namer", &json!({"NoEcho": true, "Data": data})))
    });
    let app = |round: u32| {
        let thing =
            json!({"Type": "Custom::Thing", "Properties": {"ServiceToken": handler.token, "Round": round}});
        let value = format!("{round}:{{{{resolve:secretsmanager:${{Thing.SecretArn}}}}}}");
        let used = shown("/quiet/used", &json!({ "Fn::Sub": value }));
        let other = shown("/quiet/other", &att("Thing", "Secret"));
        Stack::with("Quiet", &json!({"Thing": thing, "Used": used, "Other": other}))
    };
    let check_live = |round: u32| {
        assert_eq!(given(&world, "/quiet/used"), format!("{round}:{named}"));
        assert_eq!(given(&world, "/quiet/other"), beside);
        assert_eq!(world.find(named), [""; 0]);
        assert_eq!(world.find(beside), [""; 0]);
    };

    world.deploy(app(1));
    check_live(1);
    run(world.aws.api(), &["scrub", "--fail", "Quiet"]).shows("");
    assert_eq!(world.deploy(app(1)).word(), "unchanged");

    // The rollback calls the handler again.
    world.fail("AWS::SSM::Parameter", "UPDATE", "/quiet/used");
    world.try_deploy(app(2)).refused("ProvisioningFailed");
    check_live(1);
    world.deploy(app(1));
    check_live(1);
}

#[test]
fn only_a_run_that_calls_handlers_looks_for_what_they_have_left() {
    let world = world_with_time_limit(TIME_LIMIT);
    let handler = Handler::new(&world, "custom-tidy", |event| Some(success(event, "tidy", &json!({}))));
    let looks = |round: u32, value: &str| {
        let thing =
            json!({"Type": "Custom::Thing", "Properties": {"ServiceToken": handler.token, "Round": round}});
        let mark = world.mark();
        let run =
            world.deploy(Stack::with("Tidy", &json!({"Thing": thing, "P": shown("/tidy", &json!(value))})));
        let folder = format!("/answers/{}/", run.execution.rsplit(':').next().unwrap());
        world
            .since(mark)
            .iter()
            .any(|request| request.operation == "ListObjectsV2" && request.resource.contains(&folder))
    };
    assert_eq!([looks(1, "a"), looks(1, "b"), looks(2, "b")], [true, false, true]);
    world.destroy("Tidy");
}

#[test]
fn a_run_may_die_while_a_handler_works() {
    let world = world_with_time_limit(TIME_LIMIT);
    let held: &'static Mutex<Vec<Value>> = Box::leak(Box::default());
    let handler = Handler::new(&world, "custom-slow", |event| {
        if event["ResourceProperties"]["Slow"] == "true" && event["RequestType"] == "Create" {
            held.lock().unwrap().push(event.clone());
            return None;
        }
        Some(success(event, "slow", &json!({"Data": {"Out": "o"}})))
    });
    let app = |name: &str, slow: bool| {
        Stack::with(
            name,
            &json!({
                "Thing": {"Type": "Custom::Slow", "Properties": {"ServiceToken": handler.token, "Slow": slow}},
                "Out": shown(&format!("/slow/{name}"), &att("Thing", "Out")),
            }),
        )
    };

    // The process dies right after it has sent the event. The next one finds the answer and makes no new
    // request.
    {
        let kill = world.rule(FaultRule::on("sns", "Publish").nth(1).kill_after());
        world.deploy(app("Killed", false));
        assert_eq!(kill.fired(), 1);
    }
    let asked = handler.seen();
    let ids: Vec<&Value> = asked.iter().map(|event| &event["RequestId"]).collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "one request, whoever repeats it: {ids:?}");
    assert_eq!(given(&world, "/slow/Killed"), "o");
    handler.take();

    // The execution is stopped while the handler works. The handler answers meanwhile, and the next run uses
    // this answer.
    let api = world.aws.api();
    let input = json!({"assembly": world.upload(&app("Stopped", true).into())});
    let execution = api.start_execution("cdkd-deploy", &input).unwrap();
    handler.wait(1);
    api.stop_execution(&execution).unwrap();
    api.wait(&execution).unwrap();
    let event = held.lock().unwrap().pop().unwrap();
    respond(&event, &success(&event, "slow", &json!({"Data": {"Out": "late"}})));
    world.deploy(app("Stopped", true));
    assert_eq!(given(&world, "/slow/Stopped"), "late");
    assert_eq!(handler.take(), ["Create"]);
    forgotten(&world);
}

#[test]
fn a_function_of_the_same_stack_is_a_handler() {
    let world = world_with_time_limit(TIME_LIMIT);
    let code = r#"
import json, urllib.request
def handler(event, context):
    data = {"Said": event["RequestType"] + " " + event["ResourceProperties"]["Word"]}
    answer = {"Status": "SUCCESS", "PhysicalResourceId": "of-a-function", "Data": data}
    for field in ("StackId", "RequestId", "LogicalResourceId"):
        answer[field] = event[field]
    request = urllib.request.Request(event["ResponseURL"], json.dumps(answer).encode(), {"Content-Type": ""}, method="PUT")
    urllib.request.urlopen(request).read()
"#;
    let app = |word: &str| {
        Stack::with(
            "OfFunction",
            &json!({
                "Role": {"Type": "AWS::IAM::Role", "Properties": {"AssumeRolePolicyDocument": {
                    "Version": "2012-10-17",
                    "Statement": [{"Effect": "Allow", "Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"}],
                }}},
                "Function": {"Type": "AWS::Lambda::Function", "Properties": {
                    "Runtime": "python3.12", "Handler": "index.handler", "Role": att("Role", "Arn"), "Code": {"ZipFile": code},
                }},
                "Thing": {"Type": "Custom::OfFunction", "Properties": {"ServiceToken": att("Function", "Arn"), "Word": word}},
                "Said": shown("/function/said", &att("Thing", "Said")),
            }),
        )
    };
    world.deploy(app("one"));
    assert_eq!(given(&world, "/function/said"), "Create one");
    world.deploy(app("two"));
    assert_eq!(given(&world, "/function/said"), "Update two");
    world.destroy("OfFunction");
    world.check_not_on_record("OfFunction");
    forgotten(&world);
}

#[test]
fn a_failed_handler_shows_the_end_of_its_log_without_secrets() {
    let world = world_with_time_limit(TIME_LIMIT);
    let api = world.aws.api();
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "logged/word", "SecretString": "plain-in-a-log" }),
    )
    .unwrap();
    let code = r#"
import json, urllib.request
def handler(event, context):
    is_create = event["RequestType"] == "Create"
    if is_create:
        print("PUT", event["ResponseURL"])
        print("logging in with", "-".join(["known", "to", "nobody"]))
        print("the table plain-in-a-log has no index")
    answer = {"Status": "FAILED" if is_create else "SUCCESS", "Reason": "see the log", "PhysicalResourceId": "logged"}
    request = urllib.request.Request(event["ResponseURL"], json.dumps(answer).encode(), {"Content-Type": ""}, method="PUT")
    urllib.request.urlopen(request).read()
"#.replace("plain-in-a-log", r#"" + "-".join(["plain", "in", "a", "log"]) + ""#);
    let trust = json!({"Statement": [{"Effect": "Allow", "Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"}]});
    let logs = ["arn:aws:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"];
    let resources = json!({
        "Role": {"Type": "AWS::IAM::Role", "Properties": {"AssumeRolePolicyDocument": trust, "ManagedPolicyArns": logs}},
        "Function": {"Type": "AWS::Lambda::Function", "Properties": {
            "Runtime": "python3.12", "Handler": "index.handler", "Role": att("Role", "Arn"), "Code": {"ZipFile": code},
        }},
        "Seed": {"Type": "Custom::Seed", "Properties": {"ServiceToken": att("Function", "Arn"), "Word": "{{resolve:secretsmanager:logged/word}}"}},
    });
    let app = folder(&world, "logged", &Stack::with("Logged", &resources).into());
    let said = run(api, &["deploy", text(&app)]).refuses("see the log");
    assert!(
        said.contains("  | the table {{resolve:secretsmanager:logged/word}} has no index")
            && said.contains("?***")
            && !said.contains("X-Amz"),
        "{said}"
    );
    run(api, &["logs"]).shows("  | the table {{resolve:secretsmanager:logged/word}} has no index");
    // A second handler fails in the same run. It reads its secret from the parameter that a property names.
    let secure = json!({ "Name": "/logged/word", "Type": "SecureString", "Value": "plain-in-a-log" });
    api.json(Json::Ssm, "PutParameter", &secure).unwrap();
    let arn = format!("arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/logged/word");
    let mut others = resources.clone();
    others["Seed"]["Properties"]["Word"] = json!(arn);
    let both = [Stack::with("Logged", &resources), Stack::with("LoggedToo", &others)];
    let said = run(api, &["deploy", "--all", text(&folder(&world, "both-logged", &both.into()))])
        .refuses("failed too");
    for masked in ["secretsmanager:logged/word", &format!("ssm-secure:{arn}")] {
        assert_eq!(
            said.matches(&format!("  | the table {{{{resolve:{masked}}}}} has no index")).count(),
            1,
            "{said}"
        );
    }
    let stored = world.find("plain-in-a-log");
    assert!(
        stored.iter().all(|place| place.contains("/aws/lambda/Logged") || place.contains("/logged/word")),
        "{stored:?}"
    );

    let unknown = world.find("known-to-nobody");
    assert!(said.contains("known-to-nobody"), "{said}");
    assert!(unknown.iter().all(|place| place.contains("/aws/lambda/Logged")), "{unknown:?}");

    let _denied =
        world.rule(FaultRule::on("logs", "FilterLogEvents").answer(400, "AccessDeniedException", "no"));
    let mut command = api.cdkdctl().unwrap();
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url());
    let said = Said::by_running(command.arg("deploy").arg(&app)).refuses("see the log");
    assert!(
        said.contains("rolled back") && said.contains("  | the handler logs to /aws/lambda/Logged"),
        "{said}"
    );
}

#[test]
fn a_failed_update_names_its_new_id_and_keeps_the_data_of_the_create() {
    let world = world_with_time_limit(TIME_LIMIT);
    let handler = Handler::new(&world, "custom-terse", |event| {
        Some(match (event["RequestType"].as_str(), event["ResourceProperties"]["Size"].as_str()) {
            (Some("Create"), _) => success(event, "first", &json!({ "Data": { "Out": "made" } })),
            (_, Some("2")) => success(event, "second", &json!({ "Status": "FAILED", "Reason": "too large" })),
            _ => success(event, "first", &json!({})),
        })
    });
    let app = |size: u32| {
        let thing =
            json!({ "Type": "Custom::Thing", "Properties": { "ServiceToken": handler.token, "Size": size } });
        Stack::with("Terse", &json!({ "Thing": thing, "Out": shown("/terse/out", &att("Thing", "Out")) }))
    };
    world.deploy(app(1));
    says(
        &world.try_deploy(app(2)).refused("ProvisioningFailed"),
        &["physical id `second`, and may have left"],
    );
    world.deploy(app(1));
    assert_eq!(given(&world, "/terse/out"), "made");
}
