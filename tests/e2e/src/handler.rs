//! A handler for custom resources. It consists of an SNS topic and a thread that answers as a test wants.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cdkd_test_support::{Api, Json, Query};
use serde_json::{Value, json};

use crate::references::PATIENCE;
use crate::world::World;

/// A handler that answers each request with what a closure of the test returns. If this is `None`, there is no
/// answer.
pub struct Handler {
    /// The value for the property `ServiceToken`.
    pub token: String,
    seen: Arc<Mutex<Vec<Value>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Handler {
    pub fn new(world: &World, name: &str, answer: impl Fn(&Value) -> Option<Value> + Send + 'static) -> Self {
        Self::at(world.aws.api(), name, answer)
    }

    /// Creates a handler in the account and the region of a client.
    pub fn at(api: &Api, name: &str, answer: impl Fn(&Value) -> Option<Value> + Send + 'static) -> Self {
        static HANDLERS: AtomicUsize = AtomicUsize::new(0);
        // A world keeps the resources of earlier tests. A queue of theirs would lack the policy, and get no request.
        let name = &format!("{name}-handler-{}", HANDLERS.fetch_add(1, Ordering::Relaxed));
        let policy = json!({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Principal": {"Service": "sns.amazonaws.com"}, "Action": "sqs:SendMessage", "Resource": "*",
        }]});
        let request = json!({"QueueName": name, "Attributes": {"Policy": policy.to_string()}});
        let queue = api.json(Json::Sqs, "CreateQueue", &request).unwrap();
        let url = queue["QueueUrl"].as_str().unwrap().to_owned();
        let arn = format!("arn:aws:sqs:{}:{}:{name}", api.region(), api.account());
        let topic = api.query(Query::Sns, "CreateTopic", &[("Name", name)]).unwrap();
        let token = topic.get("TopicArn").unwrap().to_owned();
        let subscription = [("TopicArn", token.as_str()), ("Protocol", "sqs"), ("Endpoint", arn.as_str())];
        api.query(Query::Sns, "Subscribe", &subscription).unwrap();

        let seen = Arc::new(Mutex::new(Vec::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let api = api.clone();
        let events = Arc::clone(&seen);
        let over = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            // A queue can deliver a message twice, which counts once. A request that cdkd sends twice counts twice.
            let mut known = BTreeSet::new();
            while !over.load(Ordering::Relaxed) {
                for body in api.receive_messages(&url).unwrap_or_default() {
                    let envelope: Value = serde_json::from_str(&body).unwrap();
                    if !known.insert(envelope["MessageId"].as_str().unwrap().to_owned()) {
                        continue;
                    }
                    let event: Value = serde_json::from_str(envelope["Message"].as_str().unwrap()).unwrap();
                    let answered = answer(&event);
                    events.lock().unwrap().push(event.clone());
                    if let Some(document) = answered {
                        respond(&event, &document);
                    }
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        Self { token, seen, stop, thread: Some(thread) }
    }

    /// Returns the requests since the last [`take`](Self::take).
    pub fn seen(&self) -> Vec<Value> {
        self.seen.lock().unwrap().clone()
    }

    /// Returns the type and the physical id of each request in order, and forgets the requests.
    pub fn take(&self) -> Vec<String> {
        let of = |event: Value| {
            let id = event["PhysicalResourceId"].as_str().unwrap_or_default();
            format!("{} {id}", event["RequestType"].as_str().unwrap()).trim().to_owned()
        };
        self.seen.lock().unwrap().drain(..).map(of).collect()
    }

    /// Waits until the handler has got this number of requests.
    #[track_caller]
    pub fn wait(&self, count: usize) {
        let began = Instant::now();
        while self.seen.lock().unwrap().len() < count {
            assert!(began.elapsed() < PATIENCE, "asked {:?}", self.seen());
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Returns the answer of a handler that has succeeded. The fields in `more` are added, or replace others.
pub fn success(event: &Value, physical_id: &str, more: &Value) -> Value {
    let mut answer = json!({
        "Status": "SUCCESS", "PhysicalResourceId": physical_id, "StackId": event["StackId"],
        "RequestId": event["RequestId"], "LogicalResourceId": event["LogicalResourceId"],
    });
    answer.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    answer
}

/// Sends an answer to the `ResponseURL` of an event. Like a real handler, it needs nothing but this address.
pub fn respond(event: &Value, answer: &Value) {
    let url = event["ResponseURL"].as_str().unwrap();
    let (host, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let body = answer.to_string();
    let mut stream = TcpStream::connect(host).unwrap();
    write!(
        stream,
        "PUT /{path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let mut told = String::new();
    stream.read_to_string(&mut told).unwrap();
    assert!(told.starts_with("HTTP/1.1 200"), "{told}");
}
