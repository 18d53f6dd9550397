//! The effects of all rules on the caller and on the emulator.

mod common;

use std::time::{Duration, Instant};

use cdkd_fault_proxy::{FaultProxy, FaultRule, Outcome, When};
use common::{Client, TIMEOUT, Upstream, json, s3, send, signed};

fn start() -> (Upstream, FaultProxy) {
    let upstream = Upstream::start();
    let proxy = FaultProxy::start(0, upstream.address).unwrap();
    (upstream, proxy)
}

fn outcomes(proxy: &FaultProxy) -> Vec<Outcome> {
    proxy.log(0).into_iter().map(|entry| entry.outcome).collect()
}

#[test]
fn requests_and_answers_are_delayed() {
    let (upstream, proxy) = start();
    let delay = Duration::from_millis(200);
    let before = proxy.rule(FaultRule::on("s3", "PutObject").delay_before(delay));
    let mut client = Client::connect(&proxy);
    let started = Instant::now();
    client.write(s3("PUT", "/b/k", "x"));
    // On a busy machine, the delay may be over before the test looks.
    let is_waiting = !client.receives_anything() && upstream.received().is_empty();
    assert!(is_waiting || started.elapsed() >= delay);
    assert_eq!(client.read().unwrap().text(), "ok");
    assert!(started.elapsed() >= delay);

    proxy.remove_rule(before);
    let after = proxy.rule(FaultRule::on("s3", "PutObject").delay_after(delay));
    let started = Instant::now();
    client.write(s3("PUT", "/b/k", "x"));
    assert!(!client.receives_anything() || started.elapsed() >= delay);
    assert_eq!(client.read().unwrap().text(), "ok");
    assert!(started.elapsed() >= delay);

    // The request itself does not wait for the delay of its answer.
    proxy.remove_rule(after);
    proxy.rule(FaultRule::on("s3", "PutObject").delay_after(Duration::from_hours(1)));
    client.write(s3("PUT", "/b/k", "x"));
    assert_eq!(upstream.wait_for(3).len(), 3);
    assert!(!client.receives_anything());
}

#[test]
fn requests_are_held() {
    let (upstream, proxy) = start();
    let hold = proxy.hold(FaultRule::on("s3", "PutObject").resource("state.json"), When::Before);
    let mut client = Client::connect(&proxy);
    client.write(s3("PUT", "/b/a/state.json", "x"));
    let waiting = hold.wait_until_held(TIMEOUT).unwrap();
    assert_eq!((waiting.seq, waiting.when), (1, When::Before));
    assert_eq!(proxy.held(), [waiting]);
    assert!(!client.receives_anything());
    assert_eq!(upstream.received().len(), 0);
    // Other requests are not held.
    assert_eq!(send(&proxy, s3("PUT", "/b/a/lock.json", "x")).unwrap().text(), "ok");

    hold.resume();
    assert_eq!(client.read().unwrap().text(), "ok");
    assert_eq!(upstream.received().len(), 2);
    assert_eq!(proxy.held(), []);
    // The gate stays open.
    assert_eq!(client.send(s3("PUT", "/b/a/state.json", "x")).unwrap().text(), "ok");
}

#[test]
fn answers_are_held() {
    let (upstream, proxy) = start();
    let hold = proxy.hold(FaultRule::on("s3", "PutObject"), When::After);
    let mut client = Client::connect(&proxy);
    client.write(s3("PUT", "/b/k", "x"));
    hold.wait_until_held(TIMEOUT).unwrap();
    assert_eq!(upstream.received().len(), 1);
    assert!(!client.receives_anything());
    drop(hold);
    assert_eq!(client.read().unwrap().text(), "ok");
    assert_eq!(upstream.received().len(), 1);
}

#[test]
fn waiting_for_a_held_request_times_out() {
    let (_upstream, proxy) = start();
    let hold = proxy.hold(FaultRule::on("s3", "*"), When::Before);
    let error = hold.wait_until_held(Duration::from_millis(10)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}

#[test]
fn a_held_request_is_forwarded_even_if_its_caller_has_died() {
    let (upstream, proxy) = start();
    let hold = proxy.hold(FaultRule::on("s3", "PutObject"), When::Before);
    let mut client = Client::connect(&proxy);
    client.write(s3("PUT", "/b/k", "late"));
    hold.wait_until_held(TIMEOUT).unwrap();
    drop(client);
    std::thread::sleep(common::SHORT_WAIT);
    assert_eq!(upstream.received().len(), 0);
    hold.resume();
    assert_eq!(upstream.wait_for(1)[0].body, b"late");
}

#[test]
fn removing_a_rule_resumes_the_requests_that_it_holds() {
    let (_upstream, proxy) = start();
    let hold = proxy.hold(FaultRule::on("s3", "*"), When::Before);
    let mut client = Client::connect(&proxy);
    client.write(s3("GET", "/b/k", ""));
    hold.wait_until_held(TIMEOUT).unwrap();
    assert!(proxy.remove_rule(hold.rule()));
    assert!(!proxy.remove_rule(hold.rule()));
    assert_eq!(client.read().unwrap().text(), "ok");
}

#[test]
fn connections_are_dropped_before_and_after_forwarding() {
    let (upstream, proxy) = start();
    let before = proxy.rule(FaultRule::on("s3", "PutObject").drop_before());
    assert!(send(&proxy, s3("PUT", "/b/k", "x")).is_none());
    assert_eq!(upstream.received().len(), 0);
    proxy.remove_rule(before);

    proxy.rule(FaultRule::on("s3", "PutObject").drop_after());
    assert!(send(&proxy, s3("PUT", "/b/k", "x")).is_none());
    assert_eq!(upstream.received().len(), 1);

    assert_eq!(outcomes(&proxy), [Outcome::Dropped, Outcome::Dropped]);
    let statuses: Vec<_> = proxy.log(0).into_iter().map(|entry| entry.status).collect();
    assert_eq!(statuses, [None, Some(200)]);
}

#[test]
fn error_answers_have_the_form_of_the_protocol() {
    let (upstream, proxy) = start();
    proxy.rule(FaultRule::on("s3", "PutObject").conditional_conflict());
    proxy.rule(FaultRule::on("s3", "HeadObject").answer(404, "NotFound", ""));
    proxy.rule(FaultRule::on("s3", "GetObject").answer(400, "X", "<&>"));
    proxy.rule(FaultRule::on("cloudcontrol", "*").throttle());
    proxy.rule(FaultRule::on("sqs", "*").answer(400, "AWS.SimpleQueueService.NonExistentQueue", "none"));
    proxy.rule(FaultRule::on("sts", "*").answer(503, "ServiceUnavailable", "a < b"));
    proxy.rule(FaultRule::on("ec2", "*").answer(503, "RequestLimitExceeded", "wait"));
    proxy.rule(FaultRule::on("lambda", "*").answer(429, "TooManyRequestsException", "Rate Exceeded."));
    proxy.rule(FaultRule::on("cloudwatch", "*").answer(500, "InternalServiceFault", "no"));
    proxy.rule(FaultRule::on("registry", "*").answer(404, "MANIFEST_UNKNOWN", "no"));
    let mut client = Client::connect(&proxy);

    let response = client.send(s3("PUT", "/b/k", "x")).unwrap();
    assert_eq!(response.status(), 409);
    assert_eq!(
        response.text(),
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>ConditionalRequestConflict</Code>\
         <Message>A conflicting operation occurred, retry the request.</Message>\
         <RequestId>fault-proxy-1</RequestId></Error>"
    );
    assert_eq!(response.header("content-type"), Some("application/xml"));

    client.write(s3("HEAD", "/b/k", ""));
    assert!(client.read_head().unwrap().starts_with("HTTP/1.1 404 "));
    assert!(client.send(s3("GET", "/b/k", "")).unwrap().text().contains("<Message>&lt;&amp;&gt;</Message>"));

    let response = client.send(json("cloudcontrolapi", "CloudApiService.GetResource", "{}")).unwrap();
    assert_eq!(response.status(), 400);
    assert_eq!(response.text(), r#"{"__type":"ThrottlingException","message":"Rate exceeded"}"#);
    assert_eq!(response.header("content-type"), Some("application/x-amz-json-1.0"));

    let request = json("sqs", "AmazonSQS.GetQueueUrl", "{}");
    let request = request.replace("X-Amz-Target", "x-amzn-query-mode: true\r\nX-Amz-Target");
    let response = client.send(request).unwrap();
    assert_eq!(response.header("x-amzn-query-error"), Some("AWS.SimpleQueueService.NonExistentQueue;Sender"));

    let form = |service: &str, form: &str| {
        format!(
            "POST / HTTP/1.1\r\nHost: h\r\nContent-Type: application/x-www-form-urlencoded\r\n{}\
             Content-Length: {}\r\n\r\n{form}",
            signed(service),
            form.len()
        )
    };
    let response = client.send(form("sts", "Action=AssumeRole")).unwrap();
    assert_eq!(response.status(), 503);
    assert_eq!(
        response.text(),
        "<ErrorResponse><Error><Type>Receiver</Type><Code>ServiceUnavailable</Code>\
         <Message>a &lt; b</Message></Error><RequestId>fault-proxy-6</RequestId></ErrorResponse>"
    );
    let response = client.send(form("ec2", "Action=DescribeVpcs")).unwrap();
    assert!(response.text().starts_with("<Response><Errors><Error><Code>RequestLimitExceeded</Code>"));

    let invoke = "POST /2015-03-31/functions/f/invocations HTTP/1.1\r\nHost: h\r\n";
    let response = client.send(format!("{invoke}{}\r\n", signed("lambda"))).unwrap();
    assert_eq!(
        (response.status(), response.header("x-amzn-errortype")),
        (429, Some("TooManyRequestsException"))
    );
    assert_eq!(response.text(), r#"{"Type":"User","message":"Rate Exceeded."}"#);

    let rpc =
        "POST /service/S/operation/PutMetricData HTTP/1.1\r\nHost: h\r\nsmithy-protocol: rpc-v2-cbor\r\n";
    let response = client.send(format!("{rpc}{}Content-Length: 0\r\n\r\n", signed("monitoring"))).unwrap();
    assert_eq!((response.status(), response.header("smithy-protocol")), (500, Some("rpc-v2-cbor")));
    assert_eq!(response.body, b"\xa2\x66__type\x74InternalServiceFault\x67message\x62no");

    let response = client.send("GET /v2/r/manifests/latest HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
    assert_eq!(response.text(), r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"no"}]}"#);

    assert_eq!(upstream.received().len(), 0);
    assert!(outcomes(&proxy).iter().all(|outcome| *outcome == Outcome::Answered));
}

#[test]
fn a_caller_that_is_still_sending_gets_the_error_answer() {
    let (upstream, proxy) = start();
    proxy.rule(FaultRule::on("s3", "PutObject").slow_down());
    let body = "x".repeat(8 * 1024 * 1024);
    let mut client = Client::connect(&proxy);
    assert_eq!(client.send(s3("PUT", "/b/k", &body)).unwrap().status(), 503);
    assert_eq!(client.send(s3("PUT", "/b/k", "x")).unwrap().status(), 503);

    // A caller that waits for permission to send the body gets the answer immediately.
    client.write(format!(
        "PUT /b/k HTTP/1.1\r\nHost: h\r\n{}Expect: 100-continue\r\nContent-Length: 4\r\n\r\n",
        signed("s3")
    ));
    assert!(client.read_head().unwrap().starts_with("HTTP/1.1 503 "));
    assert_eq!(upstream.received().len(), 0);
}

#[test]
fn an_error_answer_can_follow_a_request_that_took_effect() {
    let (upstream, proxy) = start();
    proxy.rule(FaultRule::on("s3", "PutObject").answer_after(500, "InternalError", "?"));
    assert_eq!(send(&proxy, s3("PUT", "/b/k", "x")).unwrap().status(), 500);
    assert_eq!(upstream.received().len(), 1);
}

#[test]
fn rules_act_on_the_nth_request_and_a_number_of_times() {
    let (_upstream, proxy) = start();
    let statuses = |proxy: &FaultProxy, count: usize| {
        let mut client = Client::connect(proxy);
        let mut status = || client.send(s3("PUT", "/b/k", "x")).unwrap().status();
        (0..count).map(|_| status()).collect::<Vec<_>>()
    };
    let rule = proxy.rule(FaultRule::on("s3", "PutObject").nth(3).slow_down());
    assert_eq!(statuses(&proxy, 4), [200, 200, 503, 200]);
    assert_eq!(proxy.fired(rule), 1);
    assert_eq!(proxy.rules()[0].matched, 4);
    proxy.clear_rules();
    // Counting begins when the rule is added.
    proxy.rule(FaultRule::on("s3", "PutObject").nth(2).times(2).slow_down());
    assert_eq!(statuses(&proxy, 4), [200, 503, 503, 200]);
    proxy.clear_rules();
    proxy.rule(FaultRule::on("s3", "PutObject").times(1).slow_down());
    assert_eq!(statuses(&proxy, 2), [503, 200]);
    // Requests that do not match are not counted.
    proxy.clear_rules();
    proxy.rule(FaultRule::on("s3", "PutObject").resource("*/k").nth(2).slow_down());
    send(&proxy, s3("PUT", "/b/kk", "x")).unwrap();
    send(&proxy, s3("GET", "/b/k", "")).unwrap();
    assert_eq!(statuses(&proxy, 2), [200, 503]);
}

#[test]
fn rules_match_text_in_the_body() {
    let (upstream, proxy) = start();
    proxy.rule(FaultRule::on("s3", "PutObject").body("needle").slow_down());
    proxy.rule(FaultRule::on("cloudcontrol", "CreateResource").body("MyQueue").slow_down());
    assert_eq!(send(&proxy, s3("PUT", "/b/k", "hay needle hay")).unwrap().status(), 503);
    assert_eq!(send(&proxy, s3("PUT", "/b/k", "hay")).unwrap().status(), 200);
    let create = |name: &str| {
        let body =
            format!(r#"{{"TypeName": "AWS::SQS::Queue", "DesiredState": "{{\"QueueName\": \"{name}\"}}"}}"#);
        send(&proxy, json("cloudcontrolapi", "CloudApiService.CreateResource", &body)).unwrap().status()
    };
    assert_eq!(create("MyQueue"), 503);
    assert_eq!(create("Other"), 200);
    assert_eq!(upstream.received()[0].body, b"hay");

    // Only the beginning of the body is searched, but the whole body is forwarded.
    let long = "x".repeat(cdkd_fault_proxy::PEEK_LIMIT * 3) + "needle";
    assert_eq!(send(&proxy, s3("PUT", "/b/k", &long)).unwrap().status(), 200);
    assert!(upstream.received()[2].body == long.as_bytes(), "the body changed");
}

#[test]
fn several_rules_act_on_the_same_request_in_order() {
    let (upstream, proxy) = start();
    let delay = Duration::from_millis(100);
    let rules = [
        proxy.rule(FaultRule::on("s3", "*").delay_before(delay)),
        proxy.rule(FaultRule::on("s3", "*").delay_after(delay)),
        proxy.rule(FaultRule::on("s3", "*").drop_after()),
    ];
    let started = Instant::now();
    assert!(send(&proxy, s3("PUT", "/b/k", "x")).is_none());
    assert!(started.elapsed() >= 2 * delay);
    assert_eq!(upstream.received().len(), 1);
    assert_eq!(proxy.log(0)[0].rules, rules);
}
