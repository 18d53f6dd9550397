//! Measures what a function costs before it works: its size, and the time and memory until it asks for its
//! first event. Also measures the memory of `provision` after a deploy, and the size and the start of `cdkdctl`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use cdkd_build::Architecture;
use cdkd_build::workspace::Executable;
use cdkd_test_support::{ACCOUNT, Archive, FUNCTIONS, Options, Package, REGION, workspace};
use serde_json::json;

use super::{Row, local_aws, median};

/// How often each function is started. The median counts.
const STARTS: usize = 20;
/// The bounds: milliseconds of a start, megabytes of the binary, and megabytes resident.
const START: f64 = 15.0;
const BINARY: f64 = 20.0;
const RESIDENT: f64 = 40.0;
/// The bounds for `cdkdctl`: megabytes of the binary, and milliseconds until its first request.
const COMMAND: f64 = 20.0;
const FIRST_REQUEST: f64 = 20.0;
/// How long a function may take to ask for its first event before the bench gives up.
const PATIENCE: Duration = Duration::from_secs(10);

/// Builds the release package, or finds it built, and measures it.
pub fn measure() -> Result<Vec<Row>, String> {
    let package = Package::release(Architecture::OF_HOST)?;
    let mut rows = Vec::new();
    for Executable { name, path: binary, .. } in Architecture::OF_HOST.build(&FUNCTIONS)? {
        let bytes = fs::metadata(&binary).map_err(|error| format!("{}: {error}", binary.display()))?.len();
        rows.push(Row::new(format!("{name}: binary"), megabytes(bytes), "MB").below(BINARY));
        let zip = package.files.get(&format!("cdkd-{name}.zip")).map_or(0, |zip| zip.len() as u64);
        rows.push(Row::new(format!("{name}: zip"), megabytes(zip), "MB"));
        let starts = (0..STARTS).map(|_| start(&binary)).collect::<Result<Vec<_>, _>>()?;
        let times = starts.iter().map(|start| start.time.as_secs_f64() * 1000.0).collect();
        rows.push(Row::new(format!("{name}: start to first poll"), median(times), "ms").below(START));
        let memory = starts.iter().map(|start| megabytes(start.resident)).collect();
        rows.push(Row::new(format!("{name}: resident at first poll"), median(memory), "MB"));
    }
    rows.extend(command()?);
    let memory = after_a_deploy(&package)?;
    rows.push(Row::new("provision: resident after a deploy", megabytes(memory), "MB").below(RESIDENT));
    Ok(rows)
}

/// Builds `cdkdctl` as for a release, and measures it.
fn command() -> Result<[Row; 2], String> {
    let build = ["build", "--profile=command", "--package", "cdkd-client", "--bin", "cdkdctl"];
    let program = workspace::executables(workspace::cargo().args(build))?.pop();
    let binary = program.ok_or("cargo built no `cdkdctl`")?.path;
    let bytes = fs::metadata(&binary).map_err(|error| format!("{}: {error}", binary.display()))?.len();
    let times = (0..STARTS).map(|_| first_request(&binary).map(|time| time.as_secs_f64() * 1000.0));
    let time = median(times.collect::<Result<_, _>>()?);
    Ok([
        Row::new("cdkdctl: binary", megabytes(bytes), "MB").below(COMMAND),
        Row::new("cdkdctl: start to first request", time, "ms").below(FIRST_REQUEST),
    ])
}

/// Starts `cdkdctl`, and returns the time until it sends something to AWS.
fn first_request(binary: &Path) -> Result<Duration, String> {
    let (mut command, listener) = waits_for(binary)?;
    let address = listener.local_addr().map_err(|error| error.to_string())?;
    command.arg("status").env("AWS_ENDPOINT_URL", format!("http://{address}"));
    let began = Instant::now();
    let mut child = command.spawn().map_err(|error| format!("{}: {error}", binary.display()))?;
    let measured = first_line(&listener, began).map(|(time, _, _connection)| time);
    end(&mut child)?;
    measured.map_err(|error| format!("{}: {error}", binary.display()))
}

/// The measurements of one start.
struct Start {
    time: Duration,
    /// The resident bytes when the function asked for its first event.
    resident: u64,
}

/// Starts a function and waits until it asks for an event. This process plays the part of Lambda.
fn start(binary: &Path) -> Result<Start, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", binary.display());
    let (mut command, listener) = waits_for(binary)?;
    let address = listener.local_addr().map_err(failed)?;
    command
        .env("AWS_LAMBDA_RUNTIME_API", address.to_string())
        .env("AWS_LAMBDA_FUNCTION_NAME", "bench")
        .env("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", "512")
        .env("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST")
        .env("AWS_LAMBDA_LOG_STREAM_NAME", "bench")
        .env("AWS_LAMBDA_LOG_GROUP_NAME", "bench")
        .env("CDKD_ACCOUNT", ACCOUNT);
    let began = Instant::now();
    let mut child = command.spawn().map_err(failed)?;
    // The connection has to stay open, because the function ends without Lambda.
    let measured = first_poll(&listener, began)
        .and_then(|(time, _connection)| Ok(Start { time, resident: resident(child.id())? }));
    end(&mut child)?;
    measured.map_err(|error| format!("{}: {error}", binary.display()))
}

/// Returns a command with credentials and nothing else in its environment, and a listener for its requests.
fn waits_for(binary: &Path) -> Result<(Command, TcpListener), String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(|error| error.to_string())?;
    listener.set_nonblocking(true).map_err(|error| error.to_string())?;
    let mut command = Command::new(binary);
    command
        .env_clear()
        .env("AWS_REGION", REGION)
        .env("AWS_ACCESS_KEY_ID", "bench")
        .env("AWS_SECRET_ACCESS_KEY", "bench")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Ok((command, listener))
}

/// Returns the time from `began` to the first request for an event, and the connection that waits for the answer.
fn first_poll(listener: &TcpListener, began: Instant) -> Result<(Duration, TcpStream), String> {
    let (time, line, stream) = first_line(listener, began)?;
    if line.starts_with("GET ") && line.contains("/invocation/next") {
        Ok((time, stream))
    } else {
        Err(format!("its first request is `{}`", line.trim_end()))
    }
}

/// Returns the time from `began` to the first line of the first request, this line, and the connection.
fn first_line(listener: &TcpListener, began: Instant) -> Result<(Duration, String, TcpStream), String> {
    let (stream, _) = loop {
        match listener.accept() {
            Ok(accepted) => break accepted,
            Err(_) if began.elapsed() < PATIENCE => std::thread::sleep(Duration::from_micros(50)),
            Err(error) => return Err(format!("sent no request: {error}")),
        }
    };
    stream.set_nonblocking(false).map_err(|error| error.to_string())?;
    stream.set_read_timeout(Some(PATIENCE)).map_err(|error| error.to_string())?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line).map_err(|error| error.to_string())?;
    Ok((began.elapsed(), line, stream))
}

fn end(child: &mut Child) -> Result<(), String> {
    child.kill().and_then(|()| child.wait()).map(drop).map_err(|error| error.to_string())
}

/// Deploys the sample application with these very binaries and returns the bytes that `provision` holds afterwards.
fn after_a_deploy(package: &Package) -> Result<u64, String> {
    let options = Options { bare: true, ..Options::default() };
    let aws = local_aws(&options)?;
    let api = aws.api();
    let installation = api.install(package, &options.parameters())?;
    let assembly = Archive::from_folder(&workspace::root().join("tests/apps/webapp/cdk.out"))?.zip(6)?;
    api.put_object(installation.uploads_bucket(), "webapp.zip", &assembly)?;
    let assembly = format!("s3://{}/webapp.zip", installation.uploads_bucket());
    let outcome = aws.deploy(&json!({"assembly": assembly, "stacks": ["WebApp"]}))?;
    if !outcome.succeeded() {
        return Err(outcome.to_string());
    }
    let provision = processes_of("cdkd-provision", aws.folder());
    let sizes = provision.into_iter().map(resident).collect::<Result<Vec<_>, _>>()?;
    sizes
        .into_iter()
        .max()
        .ok_or_else(|| "no process of `cdkd-provision` is left after the deploy".to_owned())
}

/// Returns the processes of a function that belong to the emulator with this data folder.
pub(super) fn processes_of(function: &str, folder: &Path) -> Vec<u32> {
    let name = format!("AWS_LAMBDA_FUNCTION_NAME={function}");
    let folder = folder.as_os_str().as_encoded_bytes();
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| {
        // The process has ended or belongs to another user.
        let Ok(environment) = fs::read(format!("/proc/{pid}/environ")) else { return false };
        let has = |text: &[u8]| environment.split(|byte| *byte == 0).any(|variable| variable == text);
        has(name.as_bytes()) && environment.windows(folder.len()).any(|window| window == folder)
    })
    .collect()
}

/// Returns the resident memory of a process in bytes.
fn resident(pid: u32) -> Result<u64, String> {
    memory(pid, "VmRSS:")
}

/// Returns the largest resident memory that a process has had, in bytes.
pub(super) fn peak(pid: u32) -> Result<u64, String> {
    memory(pid, "VmHWM:")
}

fn memory(pid: u32, field: &str) -> Result<u64, String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))
        .map_err(|error| format!("process {pid}: {error}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kilobytes.map(|kilobytes| kilobytes * 1024).ok_or_else(|| format!("process {pid} has no resident memory"))
}

/// Returns how long a process has used a processor, in milliseconds. Linux counts this in hundredths of a second.
pub(super) fn processor_time(pid: u32) -> Result<f64, String> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"));
    let text = text.map_err(|error| format!("process {pid}: {error}"))?;
    // The name of the process may contain spaces. `utime` and `stime` are the fields 14 and 15 (proc_pid_stat(5)).
    let fields = text.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
    Ok(fields.filter_map(|field| field.parse::<f64>().ok()).sum::<f64>() * 10.0)
}

#[expect(clippy::cast_precision_loss, reason = "sizes are far below 2^52")]
pub(super) fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
