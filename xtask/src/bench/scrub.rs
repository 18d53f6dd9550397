//! Measures a search for secrets in many records: requests, memory, and time compared with bare reads by the same client.

use std::collections::BTreeMap;

use cdkd_test_support::{Json, Options, workspace};
use serde_json::{Value, json};

use super::{Row, local_aws, median, tool};

/// The number of records. Each has about 27 KB, and every tenth refers to a secret.
const RECORDS: u32 = 10_000;
/// The number of secrets to which the records refer.
const SECRETS: u32 = 20;
/// How many times longer the first search may take than to list all records, to read them and to parse their JSON.
const TIMES: f64 = 1.3;
/// The megabytes that may be resident.
const RESIDENT: f64 = 128.0;
/// How often the first search and bare reads are measured, in turn. The median counts, so this is an odd number.
const ROUNDS: usize = 5;
/// The bucket for the documents of the searches.
const RUNS: &str = "cdkd-bench-runs";

/// The kinds of requests.
const GETS: &str = "GET of records";
const LISTS: &str = "LIST of versions";
const LOOK_UPS: &str = "versions of secrets";
const VALUES: &str = "values of secrets";
const OTHERS: &str = "all others";

pub fn measure() -> Result<Vec<Row>, String> {
    super::build_program("scrub-bench")?;
    let options = Options { bare: true, ..Options::default() }.fault_proxy();
    let aws = local_aws(&options)?;
    let state = format!("cdkd-state-{}", cdkd_test_support::ACCOUNT);
    for bucket in [&state, RUNS] {
        aws.api().create_bucket(bucket)?;
    }
    aws.api().rest_ok("s3", http::Method::PUT, &format!("/{state}?versioning="), &[], VERSIONED)?;
    for secret in 0..SECRETS {
        let request =
            json!({"Name": format!("bench/{secret}"), "SecretString": format!("value-of-secret-{secret}")});
        aws.api().json(Json::SecretsManager, "CreateSecret", &request)?;
    }
    let run = |endpoint: &str, steps: &[&str]| {
        let program = workspace::target().join("release/scrub-bench");
        tool(&program, endpoint, RUNS, &json!({ "records": RECORDS, "steps": steps }))
    };
    let direct = aws.api().endpoint();
    run(&direct, &["write"])?;

    let mut rows = Vec::new();
    let mut requests = |name: &str, records: f64, lists: f64, look_ups: f64| -> Result<(), String> {
        let mark = aws.fault_proxy().last();
        run(&aws.fault_proxy().url(), &["search"])?;
        let mut counts: BTreeMap<&str, f64> = BTreeMap::new();
        for entry in aws.fault_proxy().log(mark) {
            let kind = match (entry.service.as_str(), entry.operation.as_str()) {
                ("s3", "GetObject") if entry.resource.ends_with("/state.json") => GETS,
                ("s3", "ListObjectVersions") => LISTS,
                ("secretsmanager", "GetSecretValue") => VALUES,
                ("secretsmanager", _) => LOOK_UPS,
                _ => OTHERS,
            };
            *counts.entry(kind).or_default() += 1.0;
        }
        // The reads that open the connections are not counted.
        *counts.entry(GETS).or_default() -= 256.0;
        for (kind, bound) in [
            (GETS, records),
            (LISTS, lists),
            (LOOK_UPS, look_ups),
            (VALUES, f64::from(SECRETS)),
            (OTHERS, 25.0),
        ] {
            let count = counts.get(kind).copied().unwrap_or_default();
            rows.push(Row::new(format!("{name}: {kind}"), count, "requests").below(bound + 1.0));
        }
        Ok(())
    };
    // Beside the pages of the records, templates, journals, marks of drift, and the index of the region are listed.
    let pages = f64::from(RECORDS.div_ceil(1000)) + 4.0;
    let secrets = f64::from(SECRETS);
    requests("first search", f64::from(RECORDS), pages, secrets)?;
    run(&direct, &["change"])?;
    // The new versions begin another page, and a search deletes the earlier version of what it remembers.
    let pages = pages + 2.0;
    // One of the changed records refers to a secret.
    requests("10 records changed", 10.0, pages, secrets + 1.0)?;
    requests("nothing changed", 0.0, pages, secrets)?;

    let found = run(&direct, &["forget", "bare", "search"].repeat(ROUNDS))?;
    let seconds = |step: &str| {
        median(found["steps"][step].as_array().into_iter().flatten().filter_map(Value::as_f64).collect())
    };
    rows.push(Row::new("the records listed, read and parsed", seconds("bare"), "s"));
    rows.push(Row::new("first search / that", seconds("search") / seconds("bare"), "times").below(TIMES));
    let resident = run(&direct, &["forget", "search"])?["resident"].as_f64().unwrap_or(f64::MAX) / 1e6;
    rows.push(Row::new("first search: resident", resident, "MB").below(RESIDENT));
    Ok(rows)
}

const VERSIONED: &[u8] = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
