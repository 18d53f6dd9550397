//! Rules that kill the caller, and the processes that they must not kill.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on stops here")]

mod common;

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use cdkd_fault_proxy::{FaultProxy, FaultRule, Outcome};
use common::{TIMEOUT, Upstream, s3, send};

/// Sends a PUT and prints the status or `closed`. A process that was killed prints nothing.
const CALLER: &str = r"
import http.client, sys
connection = http.client.HTTPConnection('127.0.0.1', int(sys.argv[1]))
scope = 'AKID/20260101/us-east-1/s3/aws4_request'
try:
    connection.request('PUT', '/b/k', b'x', {'Authorization': 'AWS4-HMAC-SHA256 Credential=' + scope + ', Signature=0'})
    print(connection.getresponse().status)
except (OSError, http.client.HTTPException):
    print('closed')
";

/// A calling process, which ends with the test.
struct Caller(Child);

impl Caller {
    fn start(proxy: &FaultProxy) -> Self {
        let mut command = Command::new("python3");
        command
            .args(["-c", CALLER, &proxy.port().to_string()])
            .env("AWS_LAMBDA_FUNCTION_NAME", "cdkd-provision");
        Self(command.stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Waits until the process ends. Returns what it has printed, or the signal that has killed it.
    fn wait(mut self) -> Result<String, i32> {
        let started = Instant::now();
        while self.0.try_wait().unwrap().is_none() {
            assert!(started.elapsed() < TIMEOUT, "the caller does not end");
            thread::sleep(Duration::from_millis(5));
        }
        if let Some(signal) = self.0.wait().unwrap().signal() {
            return Err(signal);
        }
        let output = std::io::read_to_string(self.0.stdout.take().unwrap()).unwrap();
        Ok(output.trim().to_owned())
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let _ended_already = self.0.kill();
        let _reaped = self.0.wait();
    }
}

#[track_caller]
fn check(rule: FaultRule, forwarded_requests: usize) {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address, Some(std::process::id())).unwrap();
    proxy.rule(rule);
    let caller = Caller::start(&proxy);
    let pid = caller.0.id();
    assert_eq!(caller.wait(), Err(9));
    assert_eq!(upstream.received().len(), forwarded_requests);
    // The caller is gone a moment before the log says so.
    let started = Instant::now();
    let finished = || Some(proxy.log(0).remove(0)).filter(|entry| entry.outcome != Outcome::Open);
    let entry = loop {
        match finished() {
            Some(entry) => break entry,
            None => assert!(started.elapsed() < TIMEOUT, "the log does not say how the request ended"),
        }
    };
    assert_eq!((entry.outcome, entry.status), (Outcome::Killed, (forwarded_requests == 1).then_some(200)));
    assert_eq!(entry.pid, Some(pid));
}

#[test]
fn kill_before_the_request_is_forwarded() {
    check(FaultRule::on("s3", "PutObject").kill_before(), 0);
}

#[test]
fn kill_after_the_request_has_taken_effect() {
    check(FaultRule::on("s3", "PutObject").kill_after(), 1);
}

#[test]
fn kills_by_function_the_nth_time() {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address, None).unwrap();
    proxy.set_emulator_pid(std::process::id());
    proxy.rule(FaultRule::on("s3", "PutObject").function("cdkd-resolve").kill_before());
    proxy.rule(FaultRule::on("s3", "PutObject").function("cdkd-provision").nth(2).kill_before());
    assert_eq!(Caller::start(&proxy).wait(), Ok("200".to_owned()));
    assert_eq!(Caller::start(&proxy).wait(), Err(9));
    assert_eq!(Caller::start(&proxy).wait(), Ok("200".to_owned()));
    let functions: Vec<_> = proxy.log(0).into_iter().map(|entry| entry.function).collect();
    assert_eq!(functions, vec![Some("cdkd-provision".to_owned()); 3]);
}

/// Starts a process that has no children.
fn start_childless_process() -> Child {
    Command::new("sleep").arg("60").spawn().unwrap()
}

#[test]
fn processes_that_do_not_descend_from_the_emulator_are_not_killed() {
    let upstream = Upstream::start();
    let mut emulator = start_childless_process();
    let proxy = FaultProxy::start(0, upstream.address, None).unwrap();
    proxy.rule(FaultRule::on("s3", "PutObject").kill_before());
    // No process is killed before the process id of the emulator is set. Afterwards only its descendants are.
    assert_eq!(Caller::start(&proxy).wait(), Ok("closed".to_owned()));
    proxy.set_emulator_pid(emulator.id());
    assert_eq!(Caller::start(&proxy).wait(), Ok("closed".to_owned()));
    for entry in proxy.log(0) {
        assert_eq!(entry.outcome, Outcome::KillRefused);
        assert!(entry.note.unwrap().contains("emulator"));
    }
    assert_eq!(upstream.received().len(), 0);
    emulator.kill().unwrap();
    emulator.wait().unwrap();
}

#[test]
fn the_emulator_itself_is_not_killed() {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address, Some(std::process::id())).unwrap();
    proxy.rule(FaultRule::on("s3", "PutObject").kill_before());
    assert!(send(&proxy, s3("PUT", "/b/k", "x")).is_none());
    assert_eq!(proxy.log(0)[0].outcome, Outcome::KillRefused);
}
