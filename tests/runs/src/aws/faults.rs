//! Lets requests take time, and lets things go wrong at chosen ones.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_core::arn::execution_name;
use cdkd_core::run::cancellation;
use cdkd_http::Failure;
use serde::{Deserialize, Serialize};

use super::lambda::Caller;
use super::{Account, UPLOADS_BUCKET, account};
use crate::app::is_default;
use crate::runtime;

/// The kinds of requests. Each is counted by itself, so that faults meet the rare ones too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    /// It changes a resource.
    #[default]
    Resource,
    /// It writes or deletes the record of a stack.
    Record,
    /// It changes a stack of CloudFormation.
    Stack,
    /// It changes anything else.
    Write,
    Read,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Mishap {
    /// The request is refused for good, and has no effect.
    #[default]
    Refused,
    /// The service is unavailable, and the request has no effect.
    Unavailable,
    /// The request takes effect, and its response is lost.
    Unanswered,
    /// The handler of a request fails, and has changed nothing.
    FailsEarly,
    /// The handler fails after a part of the effect.
    FailsMidway,
    /// The request takes effect, and Cloud Control then reports that it has failed. The response of another service is lost.
    FailsLate,
    /// The service asks for fewer requests, and this one has no effect.
    Throttled,
    /// The function dies after the request.
    Dies,
    /// Somebody stops the execution. Its functions work on.
    Stopped,
    /// The execution is stopped, and the function dies too.
    Killed,
    /// Somebody cancels the run after the request.
    Cancelled,
}

/// The code with which a handler fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerError {
    #[default]
    GeneralServiceException,
    AccessDenied,
    InvalidRequest,
    NotUpdatable,
    Throttling,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTiming {
    Early,
    Midway,
    Late,
}

/// How the handler of a request is to fail.
#[derive(Clone, Copy, Debug)]
pub struct Failing {
    pub timing: FaultTiming,
    error: HandlerError,
}

impl Failing {
    /// Only an update of Cloud Control can fail with `NotUpdatable`.
    pub const fn code(self, is_update: bool) -> &'static str {
        match self.error {
            HandlerError::GeneralServiceException => "GeneralServiceException",
            HandlerError::AccessDenied => "AccessDenied",
            HandlerError::NotUpdatable if is_update => "NotUpdatable",
            HandlerError::NotUpdatable | HandlerError::InvalidRequest => "InvalidRequest",
            HandlerError::Throttling => "Throttling",
        }
    }
}

/// What goes wrong at the request of a kind that has this number, counted from 0 in each step of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fault {
    pub on: Target,
    pub at: u32,
    pub mishap: Mishap,
    #[serde(skip_serializing_if = "is_default")]
    pub code: HandlerError,
}

/// What AWS says of a request that a fault has hit.
pub const MESSAGE: &str = "a fault of the history";

/// A fault that has happened.
#[derive(Clone, Debug)]
pub struct Incident {
    pub target: Target,
    pub mishap: Mishap,
    /// The action of the request, and what it was about.
    pub request: String,
}

impl Incident {
    /// Whether the request is not worth another try.
    pub fn is_lasting(&self) -> bool {
        match self.mishap {
            Mishap::Refused => self.target != Target::Read,
            Mishap::FailsEarly | Mishap::FailsMidway | Mishap::FailsLate => true,
            _ => false,
        }
    }

    pub fn is_cancellation(&self) -> bool {
        self.mishap == Mishap::Cancelled
    }

    pub fn is_delete(&self) -> bool {
        self.request.to_lowercase().starts_with("delete")
    }
}

#[derive(Default)]
pub struct Faults {
    planned: Vec<Fault>,
    counts: BTreeMap<Target, u32>,
    pub happened: Vec<Incident>,
    /// How the current request is to fail. The service that reports this takes it.
    pub failing: Option<Failing>,
    /// Whether the current request is the one that takes so long that somebody cancels the run.
    pub is_hanging: bool,
}

impl Faults {
    pub fn new(planned: &[Fault]) -> Self {
        Self { planned: planned.to_vec(), ..Self::default() }
    }

    fn next(&mut self, on: Target) -> Option<Fault> {
        let count = self.counts.entry(on).or_default();
        let at = std::mem::replace(count, *count + 1);
        self.planned.iter().find(|fault| (fault.on, fault.at) == (on, at)).copied()
    }
}

pub fn failure(status: u16, code: &str, message: &str) -> Failure {
    Failure::new(status, code, message)
}

fn cancel(account: &Account, execution: &str) {
    let marker = cancellation::marker_key(execution_name(execution));
    account.s3.borrow_mut().write(UPLOADS_BUCKET, &marker, Vec::new(), None);
}

/// Cancels a run whose handler does not answer.
pub fn cancel_for_silence(account: &Account, execution: &str) {
    account.tell(|| "    a handler stays silent, and somebody cancels the run".to_owned());
    let request = "the update of a silent handler".to_owned();
    let incident = Incident { target: Target::Resource, mishap: Mishap::Cancelled, request };

    account.faults.borrow_mut().happened.push(incident);
    cancel(account, execution);
}

/// Lets a request arrive, and carries it out unless a fault prevents that. Only the requests of functions have faults.
pub async fn serve<T>(
    caller: Option<&Caller>,
    target: Target,
    what: impl Fn() -> String,
    effect: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    // Now and then a request is slow, so that others overtake it.
    let latency = if fastrand::u8(..) < 3 { fastrand::u64(..1500) } else { fastrand::u64(5..40) };
    runtime::sleep(Duration::from_millis(latency)).await;
    let account = account();
    let found = caller.and_then(|caller| Some((caller, account.faults.borrow_mut().next(target)?)));
    let Some((caller, Fault { mishap, code, .. })) = found else { return effect() };
    account.tell(|| format!("    FAULT {mishap:?} {code:?}: {}", what()));
    account.faults.borrow_mut().happened.push(Incident { target, mishap, request: what() });

    let unavailable = || failure(503, "ServiceUnavailable", MESSAGE);
    match mishap {
        // Without the permission to read, cdkd takes some things for missing, as its documentation says.
        Mishap::Refused if target != Target::Read => {
            return Err(failure(403, "AccessDenied", MESSAGE));
        }
        Mishap::Refused | Mishap::Unavailable => return Err(unavailable()),
        Mishap::Throttled => return Err(failure(400, "ThrottlingException", "Rate exceeded")),
        _ => {}
    }
    let timing = match mishap {
        Mishap::FailsEarly => Some(FaultTiming::Early),
        Mishap::FailsMidway => Some(FaultTiming::Midway),
        Mishap::FailsLate => Some(FaultTiming::Late),
        _ => None,
    };
    account.faults.borrow_mut().failing = timing.map(|timing| Failing { timing, error: code });
    account.faults.borrow_mut().is_hanging = mishap == Mishap::Cancelled;
    let done = effect();
    account.faults.borrow_mut().is_hanging = false;
    if account.faults.borrow_mut().failing.take().is_some() {
        return Err(unavailable());
    }
    if let (Mishap::Stopped | Mishap::Killed, Some(execution)) = (mishap, &caller.execution) {
        account.executions.borrow().stop(execution);
    }
    if let (Mishap::Cancelled, Some(execution)) = (mishap, &caller.execution) {
        cancel(&account, execution);
        // People cancel because something takes long.
        runtime::sleep(Duration::from_millis(fastrand::u64(..6000))).await;
    }
    match mishap {
        Mishap::Unanswered => Err(unavailable()),
        Mishap::Dies | Mishap::Killed => {
            caller.process.abort();
            // The function must not see the response.
            runtime::sleep(Duration::from_millis(1)).await;
            Err(unavailable())
        }
        _ => done,
    }
}
