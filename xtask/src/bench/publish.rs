//! Measures how much longer publishing takes than the calls that it needs, and the memory for a large folder.

use cdkd_test_support::{Archive, LocalAws, Options, workspace};
use serde_json::{Value, json};

use super::{Row, local_aws, median, tool};

/// The files of one run, and the bytes of each.
const FILES: usize = 500;
const SIZE: usize = 100_000;
/// How many times longer than the bare calls publishing may take.
const TIMES: f64 = 1.3;
/// The number of runs. The median counts, so this is an odd number.
const ROUNDS: usize = 5;
/// The large folder: the number of files, the bytes of each, and the megabytes that may be resident meanwhile.
const LARGE_FILES: usize = 64;
const LARGE_SIZE: usize = 16 << 20;
const RESIDENT: f64 = 200.0;

/// Starts an emulator and publishes in it from a separate process.
pub fn measure() -> Result<Vec<Row>, String> {
    super::build_program("publish-bench")?;
    let aws = local_aws(&Options::default())?;
    let mut rows = many(&aws)?;
    rows.push(large(&aws)?);
    Ok(rows)
}

/// Publishes many small files from a zip.
fn many(aws: &LocalAws) -> Result<Vec<Row>, String> {
    let mut archive = Archive::default().file("manifest.json", b"{}".to_vec());
    for number in 0..FILES {
        archive = archive.file(&format!("asset.{number}"), noise(number as u64, SIZE));
    }
    let assembly = aws.upload_zip(&archive.zip(1)?)?;
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let assets = format!("bench-assets-{round}");
        let bare = format!("bench-bare-{round}");
        aws.api().create_bucket(&assets)?;
        aws.api().create_bucket(&bare)?;
        let files: Vec<Value> =
            (0..FILES).map(|number| file(&format!("asset.{number}"), "file", &assets, number)).collect();
        let payload = payload(aws, &format!("many-{round}"), &assembly, &files)?;
        let bare = json!({"bucket": bare, "count": FILES, "assembly": assembly});
        rounds.push(run(aws, &json!({"payload": payload, "bare": bare}))?);
    }
    let seconds = |name: &str| rounds.iter().filter_map(|round| round[name].as_f64()).collect::<Vec<_>>();
    let times = |one: &str, other: &str| {
        median(seconds(one).into_iter().zip(seconds(other)).map(|(one, other)| one / other).collect())
    };
    Ok(vec![
        Row::new("500 files of 100 KB read, inflated and put", median(seconds("puts")), "s"),
        Row::new("500 files of 100 KB, none there", median(seconds("none")), "s"),
        Row::new("none there / that", times("none", "puts"), "times").below(TIMES),
        Row::new("500 bare HEADs", median(seconds("heads")), "s"),
        Row::new("500 files of 100 KB, all there", median(seconds("all")), "s"),
        Row::new("all there / bare HEADs", times("all", "heads"), "times").below(TIMES),
    ])
}

/// Publishes a folder of a gigabyte from a prefix.
#[expect(clippy::cast_precision_loss, reason = "sizes are far below 2^52")]
fn large(aws: &LocalAws) -> Result<Row, String> {
    let api = aws.api();
    let prefix = "bench-large/";
    api.create_bucket("bench-large")?;
    for number in 0..LARGE_FILES {
        // Only half of the content can be compressed.
        let mut content = noise(number as u64, LARGE_SIZE / 2);
        content.resize(LARGE_SIZE, b'-');
        api.put_object(aws.uploads_bucket(), &format!("{prefix}asset.large/{number}"), &content)?;
    }
    let assembly = format!("s3://{}/{prefix}", aws.uploads_bucket());
    let payload = payload(aws, "large", &assembly, &[file("asset.large", "zip", "bench-large", 0)])?;
    let resident = run(aws, &json!({ "payload": payload }))?["resident"].as_f64().unwrap_or(f64::MAX);
    let published = api.get_object("bench-large", &key(0))?.map_or(0, |object| object.len());
    if published < LARGE_FILES * LARGE_SIZE / 2 {
        return Err(format!("an archive of {published} bytes cannot hold them all"));
    }
    let megabytes = (LARGE_FILES * LARGE_SIZE) as f64 / 1e6;
    Ok(Row::new(format!("a folder of {megabytes:.0} MB from a prefix: resident"), resident / 1e6, "MB")
        .below(RESIDENT))
}

fn key(number: usize) -> String {
    format!("{number:064x}")
}

fn file(path: &str, packaging: &str, bucket: &str, number: usize) -> Value {
    json!({
        "id": key(number), "name": path, "path": path, "packaging": packaging, "bucket": bucket, "key": key(number),
    })
}

/// Writes the document with the assets as a run does. Returns the payload for the function.
fn payload(aws: &LocalAws, name: &str, assembly: &str, files: &[Value]) -> Result<Value, String> {
    let run = json!({"execution": name, "name": name, "operation": "deploy", "dryRun": false});
    let stack = aws.write_assets_document(&run, "Bench", assembly, &json!({ "files": files }))?;
    Ok(json!({"run": run, "stacks": [stack], "publishOnly": true}))
}

/// Runs the function in a process of its own, with this emulator.
fn run(aws: &LocalAws, task: &Value) -> Result<Value, String> {
    let program = workspace::target().join("release/publish-bench");
    tool(&program, &aws.api().endpoint(), aws.runs_bucket(), task)
}

/// Returns bytes that cannot be compressed (Knuth's MMIX generator).
pub(super) fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed;
    let words = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let [a, b, c, d, ..] = state.to_be_bytes();
        [a, b, c, d]
    });
    words.flatten().take(len).collect()
}
