//! Measures the rewrite and the audit of large templates.
//!
//! With the argument `speed` it prints `{parse, none, some, all, one, five, functions}` in gigabytes per second. `parse` only
//! parses the JSON. The template has 10 MB and 20,000 strings:
//!
//! - for `none`, `some` and `all`, none, one in a hundred, or all of them name the bucket;
//! - for `one` and `five`, one in a hundred does, and there are one or five qualifiers;
//! - for `functions`, one in a hundred does, and a fifth of the strings are `Fn::Sub` and `Fn::Join`.
//!
//! With `memory` it parses, rewrites, audits and writes a template of 50 MB. It prints the size in `bytes`,
//! and in `resident` the largest number of bytes that the process has had in memory.

#![allow(clippy::print_stdout, reason = "it is what it is for")]

use std::error::Error;
use std::time::Instant;

use cdkd_bench::resident;
use cdkd_core::assembly::manifests::asset_manifest::AssetManifest;
use cdkd_core::assets::rewrite::Constants;
use cdkd_core::assets::table::{AssetRedirections, DeployTarget, Storage, keys};
use serde_json::{Map, Value, json};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const ACCOUNT: &str = "123456789012";
const REGION: &str = "us-east-1";
/// The number of strings in a template of 10 MB, and in one resource.
const STRINGS: usize = 20_000;
const OF_ONE: usize = 20;
/// The length of a string in bytes.
const LENGTH: usize = 500;
/// How often each template is measured. The median counts, so this is an odd number.
const ROUNDS: usize = 21;

fn main() -> Result<()> {
    let answer = match std::env::args().nth(1).as_deref() {
        Some("speed") => speed()?,
        Some("memory") => memory()?,
        _ => return Err("`speed` or `memory`?".into()),
    };
    println!("{answer}");
    Ok(())
}

fn speed() -> Result<Value> {
    let one = table(1)?;
    let five = table(5)?;
    let measure =
        |table: &AssetRedirections, every: Option<usize>| median(table, &template(STRINGS, every, false));
    let mut pairs = Vec::new();
    // The two are measured in turn, so that other work on the machine slows both.
    for _ in 0..5 {
        pairs.push((measure(&one, Some(100)), measure(&five, Some(100))));
    }
    pairs.sort_by(|a, b| (a.1 / a.0).total_cmp(&(b.1 / b.0)));
    let (with_one, with_five) = pairs[pairs.len() / 2];
    Ok(json!({
        "parse": speed_of_parsing(&template(STRINGS, None, false))?,
        "none": measure(&one, None),
        "some": measure(&one, Some(100)),
        "all": measure(&one, Some(1)),
        "one": with_one,
        "five": with_five,
        "functions": median(&one, &template(STRINGS, Some(100), true)),
    }))
}

/// Returns the speed of rewrite and audit in gigabytes per second.
#[expect(clippy::cast_precision_loss, reason = "sizes are far below 2^52")]
fn median(table: &AssetRedirections, template: &Value) -> f64 {
    let bytes = STRINGS * LENGTH;
    let mut speeds: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let mut table = table.clone();
            let mut template = template.clone();
            let start = Instant::now();
            table.rewrite(&mut template, &constants());
            let left = audit(&table, &template);
            let seconds = start.elapsed().as_secs_f64();
            assert_eq!(left, 0, "something was not rewritten");
            bytes as f64 / seconds / 1e9
        })
        .collect();
    speeds.sort_by(f64::total_cmp);
    speeds[ROUNDS / 2]
}

/// Returns the gigabytes per second in which the JSON of a template is parsed.
#[expect(clippy::cast_precision_loss, reason = "sizes are far below 2^52")]
fn speed_of_parsing(template: &Value) -> Result<f64> {
    let text = serde_json::to_vec(template)?;

    let mut speeds = Vec::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        let parsed: Value = serde_json::from_slice(&text)?;
        speeds.push((STRINGS * LENGTH) as f64 / start.elapsed().as_secs_f64() / 1e9);
        drop(parsed);
    }
    speeds.sort_by(f64::total_cmp);
    Ok(speeds[ROUNDS / 2])
}

fn audit(table: &AssetRedirections, template: &Value) -> usize {
    let resources = template["Resources"].as_object().into_iter().flatten();
    resources.map(|(_, resource)| table.audit(&resource["Properties"]).len()).sum()
}

fn memory() -> Result<Value> {
    let bytes = serde_json::to_vec(&template(5 * STRINGS, Some(100), true))?;
    let before = bytes.len();
    let mut table = table(1)?;
    let mut document: Value = serde_json::from_slice(&bytes)?;
    table.rewrite(&mut document, &constants());
    let left = audit(&table, &document);
    let written = serde_json::to_vec(&document)?;
    Ok(json!({ "bytes": before, "written": written.len(), "left": left, "resident": resident()? }))
}

fn constants() -> Constants {
    let values = [("AWS::AccountId", ACCOUNT), ("AWS::Region", REGION), ("AWS::Partition", "aws")];
    Constants { values: values.map(|(name, value)| (name.to_owned(), value.to_owned())).into() }
}

fn table(qualifiers: usize) -> Result<AssetRedirections> {
    let files: Map<String, Value> = (0..qualifiers)
        .map(|n| {
            let bucket = format!("cdk-quali{n}-assets-${{AWS::AccountId}}-${{AWS::Region}}");
            let destination = json!({ "bucketName": bucket, "objectKey": "k.zip" });
            (n.to_string(), json!({"source": {"path": "a"}, "destinations": {"d": destination}}))
        })
        .collect();
    let manifest = json!({"version": "36.0.0", "files": files}).to_string();
    let told = |error: cdkd_core::Error| error.cause().to_string();
    let manifest = AssetManifest::parse(manifest.as_bytes(), "S.assets.json").map_err(told)?;
    let account = ACCOUNT.parse().map_err(told)?;
    let region = REGION.parse().map_err(told)?;
    let storage =
        Storage { bucket: "cdkd-assets-123456789012-us-east-1".into(), repository: "cdkd-images".into() };
    let here = DeployTarget { account: &account, region: &region };
    Ok(AssetRedirections::new(
        std::slice::from_ref(&manifest),
        &keys([&manifest], here),
        here,
        Some(&storage),
    ))
}

/// Returns a template with this number of strings. One in `every` names the bucket, or none if this is `None`.
/// With `functions`, one in ten is an `Fn::Sub` and one in ten an `Fn::Join`.
fn template(strings: usize, every: Option<usize>, functions: bool) -> Value {
    let mut resources = Map::new();
    for first in (0..strings).step_by(OF_ONE) {
        let properties: Map<String, Value> = (first..(first + OF_ONE).min(strings))
            .map(|n| {
                (format!("Property{n}"), string(n, every.is_some_and(|every| n % every == 0), functions))
            })
            .collect();
        resources
            .insert(format!("R{first}"), json!({"Type": "AWS::SSM::Parameter", "Properties": properties}));
    }
    json!({ "Resources": resources })
}

fn string(n: usize, hit: bool, functions: bool) -> Value {
    let filler = "a text such as templates have, with s3:// and arn:aws:iam::123456789012:role/x in it; ";
    let mut text = filler.repeat(LENGTH / filler.len() + 1);
    text.truncate(LENGTH);
    if hit {
        text.replace_range(200..256, " s3://cdk-quali0-assets-123456789012-us-east-1/k.zip and");
    }
    let (before, behind) = text.split_at(300);
    match n % 10 {
        3 if functions => json!({ "Fn::Sub": format!("{before}${{AWS::Region}}{behind}") }),
        7 if functions => json!({ "Fn::Join": ["", [before, {"Ref": "AWS::Region"}, behind]] }),
        _ => json!(text),
    }
}
