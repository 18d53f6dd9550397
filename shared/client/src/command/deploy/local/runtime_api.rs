//! A minimal Lambda Runtime API on the loopback address, for `local invoke`. The function fetches its one event from this HTTP server, and
//! posts its response or error back, as it would in Lambda.
//!
//! Source: AWS Lambda Developer Guide, "Using the Lambda runtime API for custom runtimes".

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What the function has done.
pub enum Progress {
    TookEvent,
    /// It has posted this response.
    Responded(Vec<u8>),
    /// It has posted this error, either for the invocation or for its own start.
    Failed(Vec<u8>),
}

struct Invocation {
    /// The event, until the function has taken it.
    event: Mutex<Option<Vec<u8>>>,
    arn: String,
    function_timeout: Duration,
}

/// An HTTP response to the function, and the progress that its request has shown.
struct Reply {
    status: &'static str,
    /// The headers of the Runtime API, each of which ends with CR LF.
    headers: String,
    body: Vec<u8>,
    progress: Option<Progress>,
}

impl Reply {
    /// Acknowledges the response or the error that the function has posted.
    fn accepted(progress: Progress) -> Self {
        Self {
            status: "202 Accepted",
            headers: String::new(),
            body: b"{}".to_vec(),
            progress: Some(progress),
        }
    }
}

/// Starts the server, which runs until the command ends. Returns its address, and a channel that reports the function's progress.
pub fn serve(
    event: Vec<u8>,
    arn: String,
    function_timeout: Duration,
) -> io::Result<(SocketAddr, Receiver<Progress>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (sender, receiver) = channel();
    let address = listener.local_addr()?;
    let invocation = Arc::new(Invocation { event: Mutex::new(Some(event)), arn, function_timeout });
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let invocation = Arc::clone(&invocation);
            let sender = sender.clone();
            thread::spawn(move || invocation.serve_connection(stream, &sender));
        }
    });
    Ok((address, receiver))
}

impl Invocation {
    /// Answers the requests on one connection.
    fn serve_connection(&self, stream: TcpStream, progress_sender: &Sender<Progress>) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let (path, request_body) = read_request(&mut stream)?;
            let Some(Reply { status, headers, body, progress }) = self.reply_to(&path, request_body) else {
                continue;
            };
            if let Some(progress) = progress {
                progress_sender.send(progress).map_err(io::Error::other)?;
            }

            let head = format!(
                "HTTP/1.1 {status}\r\n{headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            stream.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
        }
    }

    /// Returns the reply to a request. A request for a second event gets none, so the function waits until it is ended.
    fn reply_to(&self, path: &str, request_body: Vec<u8>) -> Option<Reply> {
        let reply = match path.rsplit_once('/').unwrap_or_default() {
            ("/2018-06-01/runtime/invocation", "next") => {
                let event = self.event.lock().ok()?.take()?;
                Reply {
                    status: "200 OK",
                    headers: self.headers(),
                    body: event,
                    progress: Some(Progress::TookEvent),
                }
            }
            (_, "response") => Reply::accepted(Progress::Responded(request_body)),
            (_, "error") => Reply::accepted(Progress::Failed(request_body)),
            _ => Reply { status: "404 Not Found", headers: String::new(), body: Vec::new(), progress: None },
        };
        Some(reply)
    }

    /// Returns the headers that Lambda sends with an event.
    fn headers(&self) -> String {
        let deadline = (SystemTime::now() + self.function_timeout)
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis();
        format!(
            "Lambda-Runtime-Aws-Request-Id: {}\r\nLambda-Runtime-Deadline-Ms: {deadline}\r\nLambda-Runtime-Invoked-Function-Arn: {}\r\n",
            uuid::Uuid::new_v4(),
            self.arn,
        )
    }
}

/// Returns the path and the body of the next request.
fn read_request(stream: &mut BufReader<TcpStream>) -> io::Result<(String, Vec<u8>)> {
    let mut head = Vec::new();
    read_through_empty_line(stream, &mut head)?;
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut request = httparse::Request::new(&mut headers);
    request.parse(&head).map_err(io::Error::other)?;
    let header_value = |name: &str| {
        let found = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        str::from_utf8(found.value).ok()
    };

    let mut body = Vec::new();
    if header_value("transfer-encoding").is_some() {
        read_chunks(stream, &mut body)?;
    } else {
        let content_length =
            header_value("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        stream.take(content_length).read_to_end(&mut body)?;
    }
    Ok((request.path.unwrap_or_default().to_owned(), body))
}

/// Reads a body in the chunked transfer encoding, and appends its content to `body`.
fn read_chunks(stream: &mut BufReader<TcpStream>, body: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let mut line = Vec::new();
        read_line(stream, &mut line)?;
        let Ok(httparse::Status::Complete((_, chunk_size))) = httparse::parse_chunk_size(&line) else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        stream.take(chunk_size).read_to_end(body)?;

        // This skips the CR LF that ends the chunk. After the last chunk, trailers may come before it.
        read_through_empty_line(stream, &mut line)?;
        if chunk_size == 0 {
            return Ok(());
        }
    }
}

/// Appends lines to `buffer`, up to and including the first empty one.
fn read_through_empty_line(stream: &mut BufReader<TcpStream>, buffer: &mut Vec<u8>) -> io::Result<()> {
    // An empty line has only the two bytes CR LF.
    while read_line(stream, buffer)? > 2 {}
    Ok(())
}

/// Appends a line to `buffer`, and returns its length. Fails at the end of the stream.
fn read_line(stream: &mut BufReader<TcpStream>, buffer: &mut Vec<u8>) -> io::Result<usize> {
    match stream.read_until(b'\n', buffer)? {
        0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        length => Ok(length),
    }
}
