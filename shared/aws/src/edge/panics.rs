//! Reports a panic to Lambda as an `InternalError` of the current invocation, so that the user gets a message and a hint.
//!
//! Functions are built without unwinding, which makes them smaller and quicker to build. So the panic hook itself sends the error to
//! Lambda's runtime API, and ends the process. Lambda starts another process for the next event.
//!
//! Source: AWS Lambda Developer Guide, "Using the Lambda runtime API for custom runtimes".

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{panic, process};

use cdkd_core::{Code, Error};

use super::diagnostic;
use crate::settings;

/// The exit code of a Rust program after a panic.
const PANICKED: i32 = 101;
/// How long the process waits until Lambda has the error.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The id of the latest invocation.
static REQUEST: Mutex<Option<String>> = Mutex::new(None);

pub(super) fn install_hook() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        let message = panic.payload_as_str().unwrap_or("a panic");
        let error = Error::new(Code::InternalError, format!("cdkd stopped unexpectedly: {message}"))
            .hint("start the run again; completed changes are saved in the state. Please report this");
        // If the report fails, Lambda fails the invocation with `Runtime.ExitError` instead.
        let _ = report(&error);
        // Without this exit the process would abort, which could write a core dump with the secrets that are in memory.
        process::exit(PANICKED);
    }));
}

/// Notes which invocation is under way, so that a panic is reported as its error.
pub(super) fn set_invocation(request_id: &str) {
    *REQUEST.lock().unwrap_or_else(PoisonError::into_inner) = Some(request_id.to_owned());
}

/// Sends the error without the async runtime, whose only thread is the one that has panicked.
fn report(error: &Error) -> io::Result<()> {
    let request = REQUEST.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Some(request) = request else { return Ok(()) };
    let Some(api) = settings::variable("AWS_LAMBDA_RUNTIME_API") else { return Ok(()) };

    let body = serde_json::to_string(&diagnostic(error))?;
    let mut lambda = TcpStream::connect(&api)?;
    lambda.set_read_timeout(Some(REPORT_TIMEOUT))?;
    let message = format!(
        "POST /2018-06-01/runtime/invocation/{request}/error HTTP/1.1\r\nhost: {api}\r\nconnection: close\r\n\
         lambda-runtime-function-error-type: unhandled\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    lambda.write_all(message.as_bytes())?;
    // The first byte of the response shows that Lambda has received the error.
    lambda.read_exact(&mut [0])
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::{Ipv4Addr, TcpListener};
    use std::process::{Command, Stdio};

    use serde_json::Value;

    use super::*;

    /// Accepts a request and responds to it. Returns its first line and its body.
    fn respond(lambda: &TcpListener, response: &str) -> (String, Vec<u8>) {
        let mut connection = BufReader::new(lambda.accept().unwrap().0);
        let lines = connection.by_ref().lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        connection.read_exact(&mut body).unwrap();
        connection.get_mut().write_all(response.as_bytes()).unwrap();
        (head[0].clone(), body)
    }

    #[test]
    fn f5_a_panic_fails_its_invocation_and_ends_the_process() {
        // The test starts itself once more, as the function.
        if settings::variable("AWS_LAMBDA_FUNCTION_NAME").as_deref() == Some("panics") {
            crate::edge::run(async |_, _| panic!("größer")).unwrap();
            return;
        }
        let lambda = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut function = Command::new(std::env::current_exe().unwrap())
            .arg("a_panic_fails_its_invocation")
            .env_clear()
            .env("AWS_LAMBDA_RUNTIME_API", lambda.local_addr().unwrap().to_string())
            .envs([("AWS_LAMBDA_FUNCTION_NAME", "panics"), ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", "512")])
            .envs([("AWS_LAMBDA_FUNCTION_VERSION", "1"), ("AWS_REGION", "us-east-1")])
            .env("CDKD_ACCOUNT", "123456789012")
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let event = "HTTP/1.1 200 OK\r\nconnection: close\r\nlambda-runtime-aws-request-id: r1\r\n\
                     lambda-runtime-deadline-ms: 1\r\ncontent-length: 2\r\n\r\n{}";
        respond(&lambda, event);
        let (line, body) = respond(&lambda, "HTTP/1.1 202 Accepted\r\ncontent-length: 0\r\n\r\n");
        assert_eq!(line, "POST /2018-06-01/runtime/invocation/r1/error HTTP/1.1");
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["errorType"], "InternalError");
        let cause: Value = body["errorMessage"].as_str().unwrap().parse().unwrap();
        assert_eq!(cause["message"], "cdkd stopped unexpectedly: größer");
        assert_eq!(function.wait().unwrap().code(), Some(PANICKED));
    }
}
