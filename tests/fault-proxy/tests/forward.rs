//! Requests and responses are forwarded without changes.

mod common;

use std::time::{Duration, Instant};

use cdkd_fault_proxy::{FaultProxy, Outcome};
use common::{Client, Upstream, s3, send, signed};

fn start(upstream: &Upstream) -> FaultProxy {
    FaultProxy::start(0, upstream.address).unwrap()
}

#[test]
fn heads_and_bodies_pass_unchanged() {
    let answer = "HTTP/1.1 299 Odd\r\nX-CamelCase: 1\r\nx-twice: a\r\nx-twice: b\r\nETag: \"e\"\r\ncontent-length: 3\r\n\r\nyes";
    let upstream = Upstream::answering(|_| answer.into());
    let proxy = start(&upstream);
    let head = format!(
        "PUT /b/a%2Fb%20c+d/e%C3%A9//f?x-id=PutObject&q=%2B HTTP/1.1\r\nHost: elsewhere.example:99\r\n{}\
         X-Amz-Meta-Ünusual: no\r\nx-amz-meta-twice: 1\r\nX-AMZ-Content-SHA256: UNSIGNED-PAYLOAD\r\n\
         Content-Length: 4\r\n\r\n",
        signed("s3")
    )
    .replace('Ü', "U");
    let response = send(&proxy, head.clone() + "\0\r\n\u{7f}").unwrap();
    let received = upstream.received();
    assert_eq!(received[0].head, head);
    assert_eq!(received[0].body, b"\0\r\n\x7f");
    assert_eq!(response.head + std::str::from_utf8(&response.body).unwrap(), answer);
}

#[test]
fn chunked_bodies_stay_chunked() {
    let upstream = Upstream::answering(|_| {
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n".to_vec()
    });
    let proxy = start(&upstream);
    let head = format!("PUT /b/k HTTP/1.1\r\nHost: h\r\n{}Transfer-Encoding: chunked\r\n\r\n", signed("s3"));
    let mut client = Client::connect(&proxy);
    client.write(&head);
    client.write("4\r\nwxyz\r\n");
    assert!(!client.receives_anything());
    client.write("1\r\n!\r\n0\r\n\r\n");
    let response = client.read().unwrap();
    assert_eq!(upstream.received()[0].head, head);
    assert_eq!(unchunk(&upstream.received()[0].body), "wxyz!");
    assert!(response.head.contains("transfer-encoding: chunked"));
    assert_eq!(unchunk(&response.body), "abcde");
}

/// Joins the chunks of a body.
fn unchunk(body: &[u8]) -> String {
    let lines: Vec<&str> = std::str::from_utf8(body).unwrap().split("\r\n").collect();
    lines.chunks(2).filter_map(|pair| pair.get(1).copied()).collect()
}

#[test]
fn responses_without_a_body_are_forwarded() {
    let upstream = Upstream::answering(|request| match &request.head[..4] {
        "HEAD" => b"HTTP/1.1 200 OK\r\ncontent-length: 1234567\r\n\r\n".to_vec(),
        _ => b"HTTP/1.1 304 Not Modified\r\nETag: \"e\"\r\n\r\n".to_vec(),
    });
    let proxy = start(&upstream);
    let mut client = Client::connect(&proxy);
    client.write(s3("HEAD", "/b/k", ""));
    assert!(client.read_head().unwrap().contains("content-length: 1234567\r\n"));
    client.write(s3("GET", "/b/k", ""));
    assert_eq!(client.read_head().unwrap(), "HTTP/1.1 304 Not Modified\r\nETag: \"e\"\r\n\r\n");
}

#[test]
fn each_connection_of_a_caller_has_its_own_connection_to_the_emulator() {
    let upstream = Upstream::start();
    let proxy = start(&upstream);
    let mut client = Client::connect(&proxy);
    for _ in 0..3 {
        assert_eq!(client.send(s3("GET", "/b/k", "")).unwrap().text(), "ok");
    }
    send(&proxy, s3("GET", "/b/k", "")).unwrap();
    let connections: Vec<usize> = upstream.received().iter().map(|request| request.connection).collect();
    assert_eq!(connections, [0, 0, 0, 1]);
}

#[test]
fn an_upstream_that_closes_its_idle_connection_is_reached_again() {
    let upstream = Upstream::answering(|_| {
        b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nx-note: connection: close\r\n\r\n".to_vec()
    });
    let proxy = start(&upstream);
    let mut client = Client::connect(&proxy);
    for count in 1..=3 {
        assert_eq!(client.send(s3("PUT", "/b/k", "x")).unwrap().status(), 200);
        // A request that is sent while the server closes the connection is lost for every client. So this
        // waits until the connection is closed.
        upstream.wait_for_closed(count);
    }
    assert_eq!(upstream.received().len(), 3);
}

#[test]
fn a_caller_can_wait_for_100_continue() {
    let upstream = Upstream::start();
    let proxy = start(&upstream);
    let mut client = Client::connect(&proxy);
    client.write(format!(
        "PUT /b/k HTTP/1.1\r\nHost: h\r\n{}Expect: 100-continue\r\nContent-Length: 4\r\n\r\n",
        signed("s3")
    ));
    assert_eq!(client.read_head().unwrap(), "HTTP/1.1 100 Continue\r\n\r\n");
    assert_eq!(client.send("body").unwrap().text(), "ok");
    assert!(upstream.received()[0].head.contains("Expect: 100-continue\r\n"));
    assert_eq!(upstream.received()[0].body, b"body");
}

#[test]
fn large_bodies_are_streamed_in_both_directions() {
    const SIZE: usize = 32 * 1024 * 1024;
    let upstream = Upstream::answering(|request| {
        let mut answer =
            format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", request.body.len()).into_bytes();
        answer.extend(&request.body);
        answer
    });
    let proxy = start(&upstream);
    let mut client = Client::connect(&proxy);
    let body: Vec<u8> = (0..=u8::MAX).cycle().take(SIZE).collect();
    let head = format!("PUT /b/k HTTP/1.1\r\nHost: h\r\n{}Content-Length: {SIZE}\r\n\r\n", signed("s3"));
    client.write(head);
    client.write(&body);
    assert!(client.read().unwrap().body == body, "the body changed");
    let entry = proxy.log(0).remove(0);
    assert_eq!((entry.request_bytes, entry.response_bytes), (SIZE as u64, SIZE as u64));
}

#[test]
fn the_connection_is_closed_if_the_emulator_does_not_answer() {
    let upstream = Upstream::answering(|_| Vec::new());
    let proxy = start(&upstream);
    assert!(send(&proxy, s3("GET", "/b/k", "")).is_none());
    proxy.set_upstream(([127, 0, 0, 1], 1).into());
    assert!(send(&proxy, s3("GET", "/b/k", "")).is_none());
    let outcomes: Vec<_> =
        proxy.log(0).into_iter().map(|entry| (entry.outcome, entry.note.is_some())).collect();
    assert_eq!(outcomes, [(Outcome::Failed, true), (Outcome::Failed, true)]);

    let alive = Upstream::start();
    proxy.set_upstream(alive.address);
    assert_eq!(send(&proxy, s3("GET", "/b/k", "")).unwrap().text(), "ok");
}

#[test]
fn requests_that_are_not_aws_calls_are_forwarded_without_rules_and_counts() {
    let upstream = Upstream::answering(|_| {
        std::thread::sleep(Duration::from_millis(300));
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok".to_vec()
    });
    let proxy = start(&upstream);
    proxy.rule(cdkd_fault_proxy::FaultRule::on_any().drop_before());
    let started = Instant::now();
    for path in ["/2018-06-01/runtime/invocation/next", "/_ministack/health"] {
        let response = send(&proxy, format!("GET {path} HTTP/1.1\r\nHost: h\r\n\r\n")).unwrap();
        assert_eq!(response.text(), "ok", "{path}");
    }
    assert!(started.elapsed() >= Duration::from_millis(600));
    assert_eq!(proxy.counts().total, 0);
    assert_eq!(upstream.received().len(), 2);
}
