//! The state machines on an emulator, with a stub in the place of every function.

use std::collections::{BTreeMap, HashMap};

use cdkd_test_support::{Api, Archive, Json, LocalAws, Options, Outcome, Query, Result};
use http::Method;
use serde_json::{Value, json};

const ROLE: &str = "arn:aws:iam::123456789012:role/stub";

/// The states with which runs and stacks take turns. A route leaves them out, and [`Run::turns`] shows what they did.
const TURNS: &str = "Is waiting allowed?, Any earlier stacks?, Any early creates?, Any early producers waiting?, \
    Wait for earlier stacks, Did earlier stacks succeed?, Are its consumers gone?, \
    Any stacks waiting?, Signal waiting stacks, Stack ended, Wait for consumers, Are its consumers cleaned up?, \
    Any clean-ups waiting?, Signal producers, Clean-up ended";

/// All state machines on an emulator of their own.
pub struct Machines {
    pub aws: LocalAws,
}

impl Machines {
    pub fn start() -> Result<Self> {
        let aws = LocalAws::start(&Options { bare: true, ..Options::default() })?;
        let api = aws.api();
        // Step Functions waits only a hundredth of the time before a retry.
        let faster = json!({"stepfunctions._SFN_WAIT_SCALE": 0.01}).to_string();
        api.plain(Method::POST, "/_ministack/config", faster.as_bytes())?;
        // The role of the state machines can be used at once.
        aws.change_settings(&json!({"iam_delay": 0}))?;
        let services = json!({"Service": ["states.amazonaws.com", "lambda.amazonaws.com"]});
        let trust = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Principal": services, "Action": "sts:AssumeRole"}
        ]});
        let permissions = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": ["lambda:InvokeFunction", "states:StartExecution", "states:SendTaskSuccess"], "Resource": "*"},
            {"Effect": "Allow", "Action": "states:DescribeExecution", "Resource": "*"}
        ]});
        let trust = trust.to_string();
        let permissions = permissions.to_string();
        api.query(Query::Iam, "CreateRole", &[("RoleName", "stub"), ("AssumeRolePolicyDocument", &trust)])?;
        let policy = [("RoleName", "stub"), ("PolicyName", "invoke"), ("PolicyDocument", &permissions)];
        api.query(Query::Iam, "PutRolePolicy", &policy)?;
        for (name, definition) in [
            ("deploy", include_str!("../../../../statemachine/deploy.asl.json")),
            ("destroy", include_str!("../../../../statemachine/destroy.asl.json")),
            ("drift", include_str!("../../../../statemachine/drift.asl.json")),
            ("scrub", include_str!("../../../../statemachine/scrub.asl.json")),
        ] {
            let definition = [
                ("Adopt", "adopt"),
                ("ReadAssembly", "read-assembly"),
                ("RewriteTemplate", "rewrite-template"),
                ("PublishAssets", "publish-assets"),
                ("SaveState", "save-state"),
                ("Resolve", "resolve"),
                ("Provision", "provision"),
                ("StrongRefScan", "strong-ref-scan"),
                ("Drift", "drift"),
                ("Scrub", "scrub"),
            ]
            .into_iter()
            .fold(definition.replace("${Partition}", "aws"), |text, (placeholder, function)| {
                text.replace(&format!("${{{placeholder}Function}}"), &format!("stub-{function}"))
            });
            let request = json!({"name": format!("cdkd-{name}"), "definition": definition, "roleArn": ROLE});
            api.json(Json::StepFunctions, "CreateStateMachine", &request)?;
        }
        let code = Archive::default().executable("bootstrap", include_bytes!("stub.py").to_vec()).zip(6)?;
        for function in [
            "adopt",
            "read-assembly",
            "rewrite-template",
            "publish-assets",
            "save-state",
            "resolve",
            "provision",
            "strong-ref-scan",
            "drift",
            "scrub",
        ] {
            create_function(api, &format!("stub-{function}"), &code)?;
        }
        Ok(Self { aws })
    }

    /// Runs a machine to its end.
    #[track_caller]
    pub fn run(&self, machine: &str, input: &Value) -> Run {
        let api = self.aws.api();
        self.wait(api.start_execution(machine, input).unwrap())
    }

    /// Waits for the end of an execution.
    #[track_caller]
    pub fn wait(&self, execution: String) -> Run {
        let api = self.aws.api();
        let outcome = api.wait(&execution).unwrap();
        Run { outcome, history: api.history(&execution).unwrap(), execution }
    }

    /// Runs a machine and checks its route. Returns the run.
    #[track_caller]
    pub fn check(&self, machine: &str, input: &Value, route: &str) -> Run {
        let run = self.run(machine, input);
        assert_eq!(run.route(), route, "{}", run.outcome);
        run
    }
}

/// An execution that has ended.
pub struct Run {
    pub execution: String,
    pub outcome: Outcome,
    pub history: Vec<Value>,
}

impl Run {
    /// Returns the states that were entered, in order. After a Map state follow, in brackets, the states of
    /// each iteration with the name of its stack.
    pub fn route(&self) -> String {
        // The iteration of a Map to which each event belongs, if any.
        let mut places: HashMap<u64, Option<u64>> = HashMap::from([(0, None)]);
        let mut routes: BTreeMap<Option<u64>, Vec<String>> = BTreeMap::new();
        let mut order: BTreeMap<(u64, u64), u64> = BTreeMap::new();
        let mut maps: HashMap<String, u64> = HashMap::new();
        for event in &self.history {
            let id = event["id"].as_u64().unwrap();
            let mut place = places[&event["previousEventId"].as_u64().unwrap()];
            if let Some(name) = event["stateEnteredEventDetails"]["name"].as_str() {
                let route = routes.entry(place).or_default();
                if place.is_some() && route.is_empty() {
                    let input: Value =
                        serde_json::from_str(event["stateEnteredEventDetails"]["input"].as_str().unwrap())
                            .unwrap();
                    route.push(format!("{}:", input["ref"]["stack"].as_str().unwrap()));
                }
                route.extend(TURNS.split(", ").all(|turn| turn != name).then(|| name.to_owned()));
                if event["type"] == "MapStateEntered" {
                    maps.insert(name.to_owned(), id);
                }
            }
            if event["type"] == "MapIterationStarted" {
                let details = &event["mapIterationStartedEventDetails"];
                let map = maps[details["name"].as_str().unwrap()];
                order.insert((map, details["index"].as_u64().unwrap()), id);
                place = Some(id);
            }
            places.insert(id, place);
        }
        let mut route = Vec::new();
        let mut entered = self.history.iter().filter(|event| {
            let name = event["stateEnteredEventDetails"]["name"].as_str();
            name.is_some_and(|name| TURNS.split(", ").all(|turn| turn != name))
                && places[&event["id"].as_u64().unwrap()].is_none()
        });
        for name in routes.remove(&None).unwrap() {
            let id = entered.next().unwrap()["id"].as_u64().unwrap();
            let iterations: Vec<String> = order
                .range((id, 0)..(id + 1, 0))
                // An iteration may have been ended before it did anything.
                .filter_map(|(_, iteration)| routes.get(&Some(*iteration)).filter(|route| route.len() > 1))
                .map(|route| route.join(", ").replacen(":,", ":", 1))
                .collect();
            route.push(if iterations.is_empty() {
                name
            } else {
                format!("{name} [{}]", iterations.join("; "))
            });
        }
        route.join(", ")
    }

    /// Returns the payloads of a function's calls for an action, in order, without the digests of documents.
    pub fn payloads(&self, function: &str, action: &str) -> Vec<Value> {
        let mut payloads = self.whole_payloads(function, action);
        for payload in &mut payloads {
            let several = payload["stacks"].as_array_mut().into_iter().flatten();
            several.for_each(forget_documents);
            forget_documents(&mut payload["stack"]);
        }
        payloads
    }

    pub fn whole_payloads(&self, function: &str, action: &str) -> Vec<Value> {
        let parameters = self.history.iter().filter_map(|event| {
            let text = event["taskScheduledEventDetails"]["parameters"].as_str()?;
            serde_json::from_str::<Value>(text).ok()
        });
        parameters
            .filter(|parameter| {
                parameter["FunctionName"] == format!("stub-{function}")
                    && parameter["Payload"]["action"] == action
            })
            .map(|mut parameter| parameter["Payload"].take())
            .collect()
    }

    pub fn payload(&self, function: &str, action: &str) -> Value {
        let mut payloads = self.payloads(function, action);
        assert_eq!(payloads.len(), 1, "{function} {action}");
        payloads.remove(0)
    }

    /// Returns the size in bytes of the largest input or output of a state or a function, and its event.
    pub fn largest_payload(&self) -> (usize, String) {
        let mut largest = (0, String::new());
        // The history does not show the joined output of the iterations of a Map, so their sizes are added up.
        let mut together = 0;
        for event in &self.history {
            if event["type"] == "MapStateStarted" {
                together = 0;
            }
            if event["type"] == "MapIterationSucceeded" {
                let last = usize::try_from(event["previousEventId"].as_u64().unwrap()).unwrap();
                let output = &self.history[last - 1]["stateExitedEventDetails"]["output"];
                together += output.as_str().unwrap().len() + 1;
            }
            let details = event.as_object().unwrap().values().filter_map(Value::as_object);
            let texts = details.flat_map(|details| {
                ["input", "output", "parameters"].into_iter().filter_map(|field| details.get(field)?.as_str())
            });
            let bytes = texts.map(str::len).chain([together]).max().unwrap();
            if bytes > largest.0 {
                largest = (bytes, format!("event {}, {}", event["id"], event["type"].as_str().unwrap()));
            }
        }
        largest
    }

    /// Returns the stacks that have waited in a phase, each with those for which it has waited: `"Jobs Db, Web Db"`.
    pub fn turns(&self, phase: &str) -> String {
        let waits =
            self.payloads("save-state", "wait").into_iter().filter(|payload| payload["phase"] == phase);
        let mut turns: Vec<String> = waits
            .map(|wait| {
                let ids = wait["after"].as_array().unwrap().iter().chain([&wait["stack"]["stack"]]);
                let mut names: Vec<_> =
                    ids.map(|id| id.as_str().unwrap().split('/').next().unwrap()).collect();
                names.rotate_right(1);
                names.join(" ")
            })
            .collect();
        turns.sort();
        turns.join(", ")
    }

    /// Returns the outcome of each stack that `save-state` learns at the end.
    pub fn outcomes(&self) -> String {
        let rows = self.payload("save-state", "finish")["rows"].take();
        let rows = rows.as_array().unwrap().iter();
        rows.map(|row| format!("{} {}", row["stack"].as_str().unwrap(), row["outcome"].as_str().unwrap()))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

fn create_function(api: &Api, name: &str, code: &[u8]) -> Result<()> {
    use base64::Engine as _;
    let request = json!({
        "FunctionName": name,
        "Runtime": "provided.al2023",
        "Handler": "stub",
        "Role": ROLE,
        "Timeout": 10,
        "Code": {"ZipFile": base64::prelude::BASE64_STANDARD.encode(code)},
    });
    let body = request.to_string();
    let answer = api.rest("lambda", Method::POST, "/2015-03-31/functions", &[], body.as_bytes())?;
    assert!(answer.status.is_success(), "{}", answer.text());
    Ok(())
}

fn forget_documents(stack: &mut Value) {
    if let Some(stack) = stack.as_object_mut() {
        stack.shift_remove("documents");
    }
}
