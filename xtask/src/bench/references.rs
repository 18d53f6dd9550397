//! Measures references among many stacks: requests, memory, and time compared with bare calls of the client.

use cdkd_test_support::{LocalAws, Options, workspace};
use serde_json::{Value, json};

use super::{Row, local_aws, median, tool};

/// The numbers of records. Each has about 27 KB with 20 resources and 5 outputs, and a third also have 5 imports.
const SIZES: [u32; 3] = [100, 1_000, 10_000];
/// How many times longer an import or a scan may take than to list all records, to read them and to parse their JSON.
const TIMES: f64 = 1.2;
/// With fewer records, the times are so short that a few milliseconds of noise would decide about that bound.
const SMALLEST_COMPARED: u32 = 1_000;
/// The share of that time which a scan may take at the largest size if `references.json` is current.
const CURRENT: f64 = 0.14;
/// The megabytes that may be resident at the largest size.
const RESIDENT: f64 = 128.0;
/// The seconds that a batch of events may take: half the time limit of `rebuild-index`.
const BATCH_SECONDS: f64 = 30.0;
/// How often imports, scans and bare reads are measured, in turn. The median counts, so this is an odd number.
const ROUNDS: usize = 5;
/// The number of stacks from which others import.
const PRODUCERS: f64 = 10.0;

/// Starts an emulator for each size, and works in it from a process that is built with the profile of the functions.
pub fn measure() -> Result<Vec<Row>, String> {
    super::build_program("references-bench")?;
    let mut rows = Vec::new();
    for records in SIZES {
        rows.extend(measure_size(records)?);
    }
    Ok(rows)
}

/// The numbers of requests to S3.
#[derive(Default)]
struct Requests {
    lists: f64,
    /// Reads of records.
    reads: f64,
    /// Reads of the documents that are derived from records.
    index_reads: f64,
    writes: f64,
    all: f64,
}

struct Size {
    aws: LocalAws,
    records: u32,
}

impl Size {
    /// Runs the steps with direct calls to the emulator.
    fn run(&self, steps: &[&str]) -> Result<Value, String> {
        self.run_at(&self.aws.api().endpoint(), steps)
    }

    fn run_at(&self, endpoint: &str, steps: &[&str]) -> Result<Value, String> {
        let program = workspace::target().join("release/references-bench");
        let task = json!({ "records": self.records, "steps": steps });
        tool(&program, endpoint, "no-runs-here", &task)
    }

    /// Runs a step through the fault proxy and counts its requests. The reads of records that open the
    /// connections are not counted.
    fn requests(&self, step: &str) -> Result<Requests, String> {
        let mark = self.aws.fault_proxy().log(0).last().map_or(0, |entry| entry.seq);
        self.run_at(&self.aws.fault_proxy().url(), &[step])?;
        let warm = usize::try_from(self.records.min(256)).unwrap_or(0);
        let mut found = Requests::default();
        for entry in self
            .aws
            .fault_proxy()
            .log(mark)
            .into_iter()
            .filter(|request| request.service == "s3")
            .skip(1)
            .skip(warm)
        {
            found.all += 1.0;
            let derived = entry.resource.contains("/_index/");
            match entry.operation.as_str() {
                "ListObjectsV2" => found.lists += 1.0,
                "GetObject" if derived => found.index_reads += 1.0,
                "GetObject" => found.reads += 1.0,
                "PutObject" => found.writes += 1.0,
                _ => {}
            }
        }
        Ok(found)
    }
}

fn measure_size(records: u32) -> Result<Vec<Row>, String> {
    let options = Options { bare: true, ..Options::default() }.fault_proxy();
    let size = Size { aws: local_aws(&options)?, records };
    let account = cdkd_test_support::ACCOUNT;
    size.aws.api().create_bucket(&format!("cdkd-state-{account}"))?;
    size.run(&["write"])?;
    // A list has the keys of the records and of the two documents that are derived from them.
    let count = f64::from(records);
    let pages = f64::from((records + 2).div_ceil(1000));
    let mut rows = Vec::new();
    let mut exact = |name: &str, value: f64, bound: f64| {
        rows.push(Row::new(format!("{records}: {name}"), value, "requests").below(bound + 1.0));
    };

    // An import is measured without an index, then with one.
    size.run(&["forget"])?;
    let absent = size.requests("import")?;
    // A listing confirms of each of the two documents that it is missing (requirement L17). A scan asks only for one.
    let pages_without = f64::from(records.div_ceil(1000));
    exact("import, no index: LIST", absent.lists, pages_without + 2.0);
    exact("import, no index: GET of records", absent.reads, count);
    exact("import, no index: PUT", absent.writes, 1.0);
    let present = size.requests("import")?;
    exact("50 imports of 10, index: all", present.all, 1.0 + PRODUCERS);

    // A scan is measured when nothing is known about the records, when all is, and when all but ten are known.
    size.run(&["forget"])?;
    let nothing = size.requests("scan")?;
    exact("scan, nothing known: LIST", nothing.lists, pages_without + 1.0);
    exact("scan, nothing known: GET of records", nothing.reads, count);
    exact("scan, nothing known: PUT", nothing.writes, 1.0);
    let current = size.requests("scan")?;
    exact("scan, current: LIST", current.lists, pages);
    exact("scan, current: all others", current.all - current.lists, 1.0);
    size.run(&["change"])?;
    let changed = size.requests("scan")?;
    exact("scan, 10 changed: GET of records", changed.reads, 10.0);

    // The first batch of events finds no index of exports, and fills it with a second read and write.
    let repair = size.requests("follow")?;
    exact("1,000 events, no index: GET of documents", repair.index_reads, 3.0);
    exact("1,000 events, no index: PUT", repair.writes, 3.0);
    size.run(&["change"])?;
    let batch = size.requests("follow")?;
    exact("1,000 events: GET of documents", batch.index_reads, 2.0);
    exact("1,000 events: PUT", batch.writes, 2.0);

    // The time is compared with that of bare calls in the same process.
    let steps = ["forget", "gets", "bare", "import", "forget", "scan"];
    let without = size.run(&steps.repeat(ROUNDS))?;
    let with = size.run(&["lists", "scan"].repeat(ROUNDS))?;
    let seconds = |found: &Value, step: &str| {
        median(found["steps"][step].as_array().into_iter().flatten().filter_map(Value::as_f64).collect())
    };
    let bare = seconds(&without, "bare");
    let known = seconds(&with, "scan");
    let last = records == SIZES.into_iter().max().unwrap_or_default();
    rows.push(Row::new(format!("{records}: bare GETs"), seconds(&without, "gets"), "s"));
    rows.push(Row::new(format!("{records}: bare LISTs"), seconds(&with, "lists"), "s"));
    rows.push(Row::new(format!("{records}: both, and the JSON parsed"), bare, "s"));
    for (name, step) in [("import, no index", "import"), ("scan, nothing known", "scan")] {
        let times = seconds(&without, step) / bare;
        let row = Row::new(format!("{records}: {name} / that"), times, "times");
        rows.push(if records >= SMALLEST_COMPARED { row.below(TIMES) } else { row });
    }
    let known = Row::new(format!("{records}: scan, current / that"), known / bare, "times");
    rows.push(if last { known.below(CURRENT) } else { known });
    for (name, steps) in [
        ("scan, nothing known", &["forget", "scan"][..]),
        ("scan, current", &["scan"]),
        ("1,000 events, no index", &["change", "follow"]),
        ("1,000 events", &["change", "follow"]),
    ] {
        let found = size.run(steps)?;
        if steps.contains(&"follow") {
            rows.push(
                Row::new(format!("{records}: {name}"), seconds(&found, "follow"), "s").below(BATCH_SECONDS),
            );
        }
        let resident = found["resident"].as_f64().unwrap_or(f64::MAX) / 1e6;
        let row = Row::new(format!("{records}: {name}: resident"), resident, "MB");
        rows.push(if last { row.below(RESIDENT) } else { row });
    }
    Ok(rows)
}
