//! Interprets the definitions in `statemachine/`, so that the steps of a run have the order that they have in an account.
//!
//! Source: the specification of the Amazon States Language, and "Transforming data with JSONata" in the AWS Step Functions
//! Developer Guide.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use cdkd_aws::edge::CaughtError;
use cdkd_aws::{settings, system};
use cdkd_core::lifecycle::Pending;
use cdkd_http::Failure;
use futures::channel::oneshot;
use futures::future::{AbortHandle, Abortable};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jsonata_core::ast::AstNode;
use jsonata_core::evaluator::{Context, Evaluator, EvaluatorError};
use jsonata_core::value::JValue;
use serde_json::{Value, json};

use super::cloud::text;
use super::faults::failure;
use super::services::unknown;
use super::{ACCOUNT, REGION, account, lambda};
use crate::runtime;

static DEFINITIONS: LazyLock<BTreeMap<&str, Value>> = LazyLock::new(|| {
    let texts = [
        ("deploy", include_str!("../../../../statemachine/deploy.asl.json")),
        ("destroy", include_str!("../../../../statemachine/destroy.asl.json")),
        ("drift", include_str!("../../../../statemachine/drift.asl.json")),
        ("plan", include_str!("../../../../statemachine/plan.asl.json")),
        ("scrub", include_str!("../../../../statemachine/scrub.asl.json")),
    ];
    texts.map(|(name, text)| (name, serde_json::from_str(text).unwrap_or_default())).into()
});

thread_local! {
    static EXPRESSIONS: RefCell<BTreeMap<&'static str, Rc<Expression>>> = RefCell::default();
}

/// An expression of JSONata that has been parsed.
struct Expression {
    tree: AstNode,
    /// The names of the variables and functions in it.
    names: BTreeSet<&'static str>,
}

impl Expression {
    fn parse(text: &'static str) -> Rc<Self> {
        let tree = jsonata_core::parser::parse(text).unwrap_or_else(|why| panic!("{text}: {why}"));
        let names =
            text.split('$').filter_map(|rest| rest.split(|letter: char| !letter.is_alphanumeric()).next());
        Rc::new(Self { tree, names: names.collect() })
    }
}

/// How many states an execution may pass. AWS allows 25,000 events.
const MOST_STATES: u32 = 5000;

struct Execution {
    status: &'static str,
    stop: AbortHandle,
}

#[derive(Default)]
pub struct Executions {
    by_arn: BTreeMap<String, Execution>,
    /// The tasks that wait, by their tokens.
    tokens: BTreeMap<String, oneshot::Sender<Value>>,
    /// The inputs of the executions that functions have started and that have yet to be played, by their names.
    pub started: BTreeMap<String, Value>,
}

impl Executions {
    pub fn stop(&self, arn: &str) {
        self.by_arn[arn].stop.abort();
    }

    /// Whether a document has the ARN of an execution that was stopped.
    pub fn names_stopped(&self, document: &[u8]) -> bool {
        let mut texts = std::str::from_utf8(document).unwrap_or_default().split('"');
        texts.any(|text| self.by_arn.get(text).is_some_and(|execution| execution.status == "ABORTED"))
    }

    /// Answers a request of a function.
    pub fn answer(&mut self, action: &str, input: &Value) -> Result<Value, Failure> {
        match action {
            "DescribeExecution" => match self.by_arn.get(text(input, "executionArn")) {
                Some(execution) => Ok(json!({ "status": execution.status })),
                None => Err(failure(400, "ExecutionDoesNotExist", "Execution Does Not Exist")),
            },
            "StartExecution" => {
                let name = text(input, "name");
                if self.by_arn.keys().any(|arn| arn.ends_with(name)) {
                    return Err(failure(400, "ExecutionAlreadyExists", "Execution Already Exists"));
                }
                self.started
                    .insert(name.to_owned(), serde_json::from_str(text(input, "input")).unwrap_or_default());
                Ok(json!({}))
            }
            "SendTaskSuccess" => {
                let output = serde_json::from_str(text(input, "output")).unwrap_or_default();
                let sent =
                    self.tokens.remove(text(input, "taskToken")).and_then(|task| task.send(output).ok());
                sent.map(|()| json!({})).ok_or_else(|| failure(400, "TaskTimedOut", "Task Timed Out"))
            }
            _ => unknown(action),
        }
    }
}

/// How an execution has ended.
#[derive(Clone, Debug)]
pub enum End {
    Succeeded(Value),
    Failed(CaughtError),
    Stopped,
}

/// Runs an execution to its end, and returns that with its ARN.
pub async fn execute(machine: &str, name: Option<String>, input: &Value) -> (String, End) {
    let account = account();
    let name = name.unwrap_or_else(|| format!("run-{}", account.executions.borrow().by_arn.len() + 1));
    let arn = format!("arn:aws:states:{REGION}:{ACCOUNT}:execution:cdkd-{machine}:{name}");
    account.tell(|| format!("{name} of cdkd-{machine}: {input}"));
    let (stop, stopped) = AbortHandle::new_pair();
    account.executions.borrow_mut().by_arn.insert(arn.clone(), Execution { status: "RUNNING", stop });
    let context = json!({ "Id": arn, "Name": name, "Input": input, "StartTime": settings::timestamp() });
    let scope = Scope { arn: &arn, execution: context.into(), variables: BTreeMap::new() };
    let work = scope.run(&DEFINITIONS[machine], input.clone().into());
    let (status, end) = match Abortable::new(work, stopped).await {
        Ok(Ok(output)) => ("SUCCEEDED", End::Succeeded(plain(&output))),
        Ok(Err(error)) => ("FAILED", End::Failed(error)),
        Err(_) => ("ABORTED", End::Stopped),
    };
    account
        .executions
        .borrow_mut()
        .by_arn
        .entry(arn.clone())
        .and_modify(|execution| execution.status = status);
    (arn, end)
}

/// Converts a value of JSONata, all of whose numbers have a fraction.
fn plain(value: &JValue) -> Value {
    match value {
        JValue::Array(items) => items.iter().map(plain).collect(),
        JValue::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), plain(value))).collect(),
        other => other.as_i64().map_or_else(|| other.into(), Value::from),
    }
}

fn object<const N: usize>(fields: [(&str, JValue); N]) -> JValue {
    JValue::object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn caught(error: &str, cause: String) -> CaughtError {
    CaughtError { error: error.to_owned(), cause }
}

fn matches(clause: &Value, error: &CaughtError) -> bool {
    clause["ErrorEquals"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|name| *name == error.error || name == "States.ALL")
}

fn items(list: &'static Value) -> impl Iterator<Item = &'static Value> {
    list.as_array().into_iter().flatten()
}

/// The variables of an execution, or of one item of a `Map`.
#[derive(Clone)]
struct Scope<'a> {
    arn: &'a str,
    execution: JValue,
    variables: BTreeMap<&'static str, JValue>,
}

type Outcome<T = JValue> = Result<T, CaughtError>;

impl<'a> Scope<'a> {
    /// Returns the variable `$states`. `context` is what the context has besides the execution, and `result` what a state has got.
    fn states(&self, input: &JValue, context: (&str, JValue), result: (&str, JValue)) -> JValue {
        let context = object([("Execution", self.execution.clone()), context]);
        object([("input", input.clone()), ("context", context), result])
    }

    /// Evaluates all expressions in a field.
    fn evaluate(&self, field: &'static Value, states: &JValue) -> Outcome {
        match field {
            Value::Object(fields) => {
                let fields =
                    fields.iter().map(|(name, value)| Ok((name.clone(), self.evaluate(value, states)?)));
                fields.collect::<Outcome<_>>().map(JValue::object)
            }
            Value::Array(all) => {
                all.iter().map(|item| self.evaluate(item, states)).collect::<Outcome<_>>().map(JValue::array)
            }
            Value::String(text) if text.starts_with("{%") => self
                .expression(&text[2..text.len() - 2], states)
                .map_err(|why| caught("States.QueryEvaluationError", format!("{text}: {why}"))),
            other => Ok(other.clone().into()),
        }
    }

    fn expression(&self, text: &'static str, states: &JValue) -> Result<JValue, EvaluatorError> {
        let parsed = EXPRESSIONS
            .with_borrow_mut(|known| Rc::clone(known.entry(text).or_insert_with(|| Expression::parse(text))));
        let mut context = Context::new();
        context.bind("states".to_owned(), states.clone());
        for (name, value) in self.variables.iter().filter(|(name, _)| parsed.names.contains(**name)) {
            context.bind((*name).to_owned(), value.clone());
        }
        let mut evaluator = Evaluator::with_context(context);
        if parsed.names.contains("parse") {
            evaluator.register_fn("parse", |arguments: &[JValue]| {
                let parsed = serde_json::from_str::<Value>(arguments[0].as_str().unwrap_or_default());
                parsed.map(JValue::from).map_err(|why| EvaluatorError::EvaluationError(why.to_string()))
            })?;
        }
        match evaluator.evaluate(&parsed.tree, &JValue::Undefined)? {
            JValue::Undefined => Err(EvaluatorError::EvaluationError("it has no value".to_owned())),
            // What is stored as JSON no longer knows whether it was a sequence.
            value => Ok(plain(&value).into()),
        }
    }

    /// Passes through the states of a machine, or of a `Map`.
    fn run(mut self, machine: &'static Value, mut input: JValue) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let mut name = text(machine, "StartAt");
            for _ in 0..MOST_STATES {
                let state = &machine["States"][name];
                let passed = match self.work(state, &input).await {
                    Ok((clause, result)) => {
                        self.leave(clause, &input, ("result", result)).map(|output| (clause, output))
                    }
                    Err(error) => Err(error),
                };
                let (clause, output) = match passed {
                    Ok(passed) => passed,
                    Err(error) => {
                        let Some(clause) = items(&state["Catch"]).find(|clause| matches(clause, &error))
                        else {
                            return Err(error);
                        };
                        (clause, self.leave(clause, &input, ("errorOutput", json!(error).into()))?)
                    }
                };
                let Some(next) = clause["Next"].as_str().or(clause["Default"].as_str()) else {
                    return Ok(output);
                };
                name = next;
                input = output;
            }
            Err(caught("States.Runtime", "the execution has too many events".to_owned()))
        })
    }

    /// Assigns the variables of a state or of a clause, and returns its output. Both see the values from before.
    fn leave(&mut self, clause: &'static Value, input: &JValue, result: (&str, JValue)) -> Outcome {
        let default = result.1.clone();
        let states = self.states(input, ("State", JValue::Null), result);
        let output = clause.get("Output").map_or(Ok(default), |output| self.evaluate(output, &states))?;
        let assigned = clause["Assign"].as_object().into_iter().flatten();
        let assigned = assigned.map(|(name, value)| Ok((name.as_str(), self.evaluate(value, &states)?)));
        let assigned: Vec<_> = assigned.collect::<Outcome<_>>()?;
        self.variables.extend(assigned);
        Ok(output)
    }

    /// Does the work of a state. Returns its result, with the state itself or with the clause that it has chosen.
    async fn work(&self, state: &'static Value, input: &JValue) -> Outcome<(&'static Value, JValue)> {
        let states = self.states(input, ("State", JValue::Null), ("result", JValue::Null));
        let field = |name: &str| self.evaluate(&state[name], &states).map(|value| plain(&value));
        let result = match text(state, "Type") {
            "Pass" | "Succeed" => input.clone(),
            "Fail" => {
                let error = field("Error")?;
                let cause = field("Cause")?;
                return Err(caught(
                    error.as_str().unwrap_or_default(),
                    cause.as_str().unwrap_or_default().into(),
                ));
            }
            "Choice" => {
                for clause in items(&state["Choices"]) {
                    if self.evaluate(&clause["Condition"], &states)?.as_bool() == Some(true) {
                        return Ok((clause, input.clone()));
                    }
                }
                state.get("Default").ok_or_else(|| caught("States.NoChoiceMatched", String::new()))?;
                input.clone()
            }
            "Wait" => {
                runtime::sleep(Duration::from_secs(field("Seconds")?.as_u64().unwrap_or_default())).await;
                input.clone()
            }
            "Task" => self.task(state, input).await?,
            "Map" => {
                let limit = field("MaxConcurrency")?.as_u64().and_then(|number| usize::try_from(number).ok());
                self.map(state, input, &self.evaluate(&state["Items"], &states)?, limit).await?
            }
            other => unknown(other),
        };
        Ok((state, result))
    }

    async fn map(
        &self,
        state: &'static Value,
        input: &JValue,
        all: &JValue,
        limit: Option<usize>,
    ) -> Outcome {
        let all =
            all.as_array().ok_or_else(|| caught("States.QueryEvaluationError", "no list".to_owned()))?;
        let runs = all.iter().enumerate().map(|(index, item)| async move {
            let context =
                ("Map", object([("Item", object([("Index", index.into()), ("Value", item.clone())]))]));
            let states = self.states(input, context, ("result", JValue::Null));
            let input = state
                .get("ItemSelector")
                .map_or(Ok(item.clone()), |selector| self.evaluate(selector, &states))?;
            let mut scope = self.clone();
            let processor = &state["ItemProcessor"];
            if processor["ProcessorConfig"]["Mode"] == "DISTRIBUTED" {
                scope.variables.clear();
                scope.execution = object([("Input", input.clone())]);
            }
            Outcome::Ok((index, scope.run(processor, input).await?))
        });
        let outputs: BTreeMap<usize, JValue> =
            stream::iter(runs).buffer_unordered(limit.unwrap_or(40)).try_collect().await?;
        Ok(JValue::array(outputs.into_values().collect()))
    }

    async fn task(&self, state: &'static Value, input: &JValue) -> Outcome {
        let mut attempts: BTreeMap<usize, i32> = BTreeMap::new();
        loop {
            let limit = Duration::from_secs(state["TimeoutSeconds"].as_u64().unwrap_or(u64::MAX));
            let error = match system::timeout(limit, self.attempt(state, input)).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) => error,
                Err(_) => caught("States.Timeout", String::new()),
            };
            let Some((number, clause)) =
                items(&state["Retry"]).enumerate().find(|(_, retrier)| matches(retrier, &error))
            else {
                return Err(error);
            };
            let count = attempts.entry(number).or_default();
            let field = |name: &str| clause[name].as_f64();
            if f64::from(*count) >= field("MaxAttempts").unwrap_or(3.0) {
                return Err(error);
            }
            let pause =
                field("IntervalSeconds").unwrap_or(1.0) * field("BackoffRate").unwrap_or(2.0).powi(*count);
            let jitter = if clause["JitterStrategy"] == "FULL" { fastrand::f64() } else { 1.0 };
            *count += 1;
            runtime::sleep(Duration::from_secs_f64(
                pause.min(field("MaxDelaySeconds").unwrap_or(pause)) * jitter,
            ))
            .await;
        }
    }

    async fn attempt(&self, state: &'static Value, input: &JValue) -> Outcome {
        let token = format!("token-{}", fastrand::u64(..));
        let context = ("Task", object([("Token", token.as_str().into())]));
        let states = self.states(input, context, ("result", JValue::Null));
        let payload = plain(&self.evaluate(&state["Arguments"]["Payload"], &states)?);
        let function = function_of(text(&state["Arguments"], "FunctionName"));
        runtime::sleep(Duration::from_millis(fastrand::u64(10..80))).await;
        if !text(state, "Resource").ends_with(".waitForTaskToken") {
            let answer = lambda::invoke(&function, payload, Some(self.arn)).await?;
            return Ok(object([("Payload", answer.into())]));
        }
        let (sender, output) = oneshot::channel();
        account().executions.borrow_mut().tokens.insert(token, sender);
        lambda::invoke(&function, payload, Some(self.arn)).await?;
        Ok(output.await.unwrap_or_default().into())
    }
}

/// Returns the name of the function for which a placeholder such as `${SaveStateFunction}` stands.
fn function_of(placeholder: &str) -> String {
    let mut name = String::new();
    for letter in placeholder.trim_start_matches("${").trim_end_matches("Function}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
