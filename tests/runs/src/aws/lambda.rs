//! Invokes the handlers of the real functions, with the settings and time limits of `infra/template.yaml`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use cdkd_aws::edge::CaughtError;
use cdkd_aws::settings::Settings;
use cdkd_aws::{Aws, Invocation, system};
use cdkd_core::lifecycle::Pending;
use cdkd_core::run::guards::rules::Rules;
use cdkd_core::run::queue::waves::STACKS_PER_WAVE;
use cdkd_core::run::steps::finish;
use cdkd_core::timestamp::Timestamp;
use futures::channel::oneshot;
use futures::future::{AbortHandle, Abortable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cloud::{Actor, text};
use super::{ACCOUNT, REGION, RUNS_BUCKET, SECRET, STATE_BUCKET, account, http, parsed, role_arn, s3};
use crate::app::is_default;
use crate::runtime;

/// The role with which resources are changed, unless their stack has its own.
pub const EXEC_ROLE: &str = "cdkd-exec";
/// How many revisions a stack keeps.
pub const KEPT_REVISIONS: usize = 4;

/// The invocation that makes a request.
pub struct Caller {
    pub execution: Option<String>,
    stack: String,
    recovers: bool,
    pub process: AbortHandle,
}

impl Caller {
    pub fn actor(&self) -> Actor {
        let Self { execution, stack, recovers, .. } = self;
        Actor { stack: stack.clone(), execution: execution.clone(), recovers: *recovers, ..Actor::default() }
    }
}

type Clients = (Rc<Aws>, Rc<Settings>);

/// How the installation differs from the default one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Tuning {
    /// Whether Cloud Control makes all changes.
    #[serde(skip_serializing_if = "is_default")]
    pub no_service_calls: bool,
    /// Whether `provision` has less time than the requests of a stack take.
    #[serde(skip_serializing_if = "is_default")]
    pub has_short_slices: bool,
}

#[derive(Default)]
pub struct Lambda {
    /// The clients of each function that has been invoked.
    processes: RefCell<BTreeMap<String, Clients>>,
    /// The invocation whose code runs at this moment.
    caller: RefCell<Option<Rc<Caller>>>,
    invocations: Cell<u64>,
    running: Cell<usize>,
    /// See [`crate::History::stacks_per_wave`].
    pub stacks_per_wave: Cell<Option<usize>>,
    rules: RefCell<Rules>,
    tuning: Cell<Tuning>,
}

impl Lambda {
    pub fn caller(&self) -> Option<Rc<Caller>> {
        self.caller.borrow().clone()
    }

    /// Updates the installation, which gives the functions new processes.
    pub fn set_rules(&self, rules: Rules) {
        self.rules.replace(rules);
        self.processes.take();
    }

    pub const fn tuning(&self) -> Tuning {
        self.tuning.get()
    }

    pub fn tune(&self, tuning: Tuning) {
        if self.tuning.replace(tuning).no_service_calls != tuning.no_service_calls {
            self.processes.take();
        }
    }

    /// Waits until no function is at work.
    pub async fn idle(&self) {
        while self.running.get() > 0 {
            runtime::sleep(Duration::from_secs(1)).await;
        }
    }

    fn clients(&self, function: &str) -> Clients {
        let start = || {
            let settings = Settings {
                account: parsed(ACCOUNT),
                region: parsed(REGION),
                state_bucket: STATE_BUCKET.to_owned(),
                prefix: "cdkd".to_owned(),
                runs_bucket: RUNS_BUCKET.to_owned(),
                other_buckets: Vec::new(),
                exec_role: ["drift", "provision", "resolve"].contains(&function).then(|| role_arn(EXEC_ROLE)),
                macros: Vec::new(),
                include_buckets: Vec::new(),
                stack_roles: Vec::from_iter(
                    ["provision", "read-assembly"].contains(&function).then(|| role_arn("team-*")),
                ),
                service_calls: !self.tuning().no_service_calls,
                permission_delay: Duration::from_secs(10),
                image_builder: None,
                own_asset_storage: Vec::new(),
                notice_topic: None,
                kept_revisions: KEPT_REVISIONS,
                rules: self.rules.borrow().clone(),
                state_key: None,
                stacks_per_wave: self.stacks_per_wave.get().unwrap_or(STACKS_PER_WAVE),
            };
            (Rc::new(Aws::new(http::config(), &settings, Some(Rc::new(s3::Api)))), Rc::new(settings))
        };
        self.processes.borrow_mut().entry(function.to_owned()).or_insert_with(start).clone()
    }
}

fn handle(
    function: &str,
    payload: Value,
    invocation: Invocation,
) -> Pending<'static, cdkd_core::Result<Value>> {
    match function {
        "adopt" => Box::pin(adopt::handle(payload, invocation)),
        "collect-garbage" => Box::pin(collect_garbage::handle(payload, invocation)),
        "drift" => Box::pin(drift::handle(payload, invocation)),
        "provision" => Box::pin(provision::handle(payload, invocation)),
        "publish-assets" => Box::pin(publish_assets::handle(payload, invocation)),
        "read-assembly" => Box::pin(read_assembly::handle(payload, invocation)),
        "rebuild-index" => Box::pin(rebuild_index::handle(payload, invocation)),
        "resolve" => Box::pin(resolve::handle(payload, invocation)),
        "rewrite-template" => Box::pin(rewrite_template::handle(payload, invocation)),
        "save-state" => Box::pin(save_state::handle(payload, invocation)),
        "scrub" => Box::pin(scrub::handle(payload, invocation)),
        "strong-ref-scan" => Box::pin(strong_ref_scan::handle(payload, invocation)),
        _ => panic!("the simulation does not know the function `{function}`"),
    }
}

fn time_limit(function: &str, tuning: Tuning) -> u16 {
    match function {
        "provision" if tuning.has_short_slices => 10,
        "read-assembly" | "rebuild-index" | "resolve" | "rewrite-template" | "save-state"
        | "strong-ref-scan" => 60,
        _ => 300,
    }
}

fn failed(error: &str, message: &str) -> CaughtError {
    CaughtError {
        error: error.to_owned(),
        cause: json!({ "errorType": error, "errorMessage": message }).to_string(),
    }
}

/// Invokes a function. It works on if nobody waits for it any more.
pub async fn invoke(function: &str, payload: Value, execution: Option<&str>) -> Result<Value, CaughtError> {
    let account = account();
    let lambda = &account.lambda;
    let (process, death) = AbortHandle::new_pair();
    let stack = text(&payload["stack"], "stack").to_owned();
    let label = format!("{function} {} {stack}", text(&payload, "action"));
    let caller = Caller {
        execution: execution.map(str::to_owned),
        stack,
        recovers: payload["action"] == "recover",
        process,
    };
    lambda.invocations.set(lambda.invocations.get() + 1);
    lambda.running.set(lambda.running.get() + 1);
    let limit = time_limit(function, lambda.tuning());
    let deadline = runtime::now() + i64::from(limit) * 1000;
    let (aws, settings) = lambda.clients(function);
    let invocation = Invocation::new(
        aws,
        settings,
        Timestamp::from_millis(deadline),
        lambda.invocations.get().to_string(),
    );
    let mut handler = handle(function, payload, invocation);
    let caller = Rc::new(caller);
    let (sender, receiver) = oneshot::channel();
    runtime::spawn(async move {
        account.tell(|| format!("  {label}"));
        let work = poll_fn(|context| {
            account.lambda.caller.replace(Some(Rc::clone(&caller)));
            let polled = handler.as_mut().poll(context);
            account.lambda.caller.take();
            polled
        });
        let end = match system::timeout(Duration::from_secs(limit.into()), Abortable::new(work, death)).await
        {
            Ok(Ok(Ok(answer))) => Ok(answer),
            Ok(Ok(Err(error))) => Err(failed(error.code().name(), &finish::cause(&error, &[], 16_000))),
            Ok(Err(_)) => Err(failed("Runtime.ExitError", "the process has ended")),
            Err(_) => Err(failed("Sandbox.Timedout", "the task has timed out")),
        };
        // Step Functions keeps what functions return in the history of the execution.
        let said = end.as_ref().map_or_else(|error| error.cause.clone(), Value::to_string);
        account.look_for(&[SECRET], said.as_bytes(), || format!("the response of {label}"));
        if let Err(error) = &end {
            account.tell(|| format!("  {label} fails with {}: {}", error.error, error.to_error().message()));
        }
        account.lambda.running.set(account.lambda.running.get() - 1);
        drop(sender.send(end));
    });
    receiver.await.unwrap_or_else(|_| Err(failed("Lambda.Unknown", "the invocation is lost")))
}
