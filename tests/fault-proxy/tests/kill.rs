//! Rules that let the emulator kill the caller.

mod common;

use cdkd_fault_proxy::{FaultProxy, FaultRule, Outcome};
use common::{Upstream, s3, send};

const PUT: &str = "PUT /b/k";
const KILL: &str = "POST /_local/kill/7";

/// Returns a PUT from the process 7 of a function.
fn put_by(function: &str) -> String {
    let token = format!("X-Amz-Security-Token: abc/function={function}/process=7\r\nHost:");
    s3("PUT", "/b/k", "x").replace("Host:", &token)
}

/// Returns the method and the path of each request that the emulator has got.
fn received(upstream: &Upstream) -> Vec<String> {
    let requests = upstream.received().into_iter();
    requests.map(|request| request.head.split(" HTTP/").next().unwrap().to_owned()).collect()
}

#[track_caller]
fn check(rule: FaultRule, expected: &[&str], status: Option<u16>) {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address).unwrap();
    proxy.rule(rule);

    assert!(send(&proxy, put_by("cdkd-provision")).is_none());
    assert_eq!(received(&upstream), expected);
    let entry = proxy.log(0).remove(0);
    assert_eq!((entry.outcome, entry.status, entry.process), (Outcome::Killed, status, Some(7)));
}

#[test]
fn kill_before_the_request_is_forwarded() {
    check(FaultRule::on("s3", "PutObject").kill_before(), &[KILL], None);
}

#[test]
fn kill_after_the_request_has_taken_effect() {
    check(FaultRule::on("s3", "PutObject").kill_after(), &[PUT, KILL], Some(200));
}

#[test]
fn kills_by_function_the_nth_time() {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address).unwrap();
    proxy.rule(FaultRule::on("s3", "PutObject").function("cdkd-resolve").kill_before());
    proxy.rule(FaultRule::on("s3", "PutObject").function("cdkd-provision").nth(2).kill_before());

    for _ in 0..3 {
        send(&proxy, put_by("cdkd-provision"));
    }
    assert_eq!(received(&upstream), [PUT, KILL, PUT]);
    let functions: Vec<_> = proxy.log(0).into_iter().map(|entry| entry.function).collect();
    assert_eq!(functions, vec![Some("cdkd-provision".to_owned()); 3]);
}

#[test]
fn a_caller_that_is_no_function_only_loses_its_connection() {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address).unwrap();
    proxy.rule(FaultRule::on("s3", "PutObject").kill_before());

    assert!(send(&proxy, s3("PUT", "/b/k", "x")).is_none());
    assert!(received(&upstream).is_empty());
    assert_eq!(proxy.log(0)[0].outcome, Outcome::KillRefused);
}

#[test]
fn the_log_says_if_the_emulator_has_not_killed_the_caller() {
    let upstream = Upstream::answering(|_| b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n".to_vec());
    let proxy = FaultProxy::start(0, upstream.address).unwrap();
    proxy.rule(FaultRule::on("s3", "PutObject").kill_before());

    assert!(send(&proxy, put_by("cdkd-provision")).is_none());
    let entry = proxy.log(0).remove(0);
    assert_eq!(entry.outcome, Outcome::KillRefused);
    assert!(entry.note.unwrap().contains("404"));
}
