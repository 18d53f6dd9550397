//! Measures `publish-assets` outside of Lambda, and bare calls of the client that it uses.
//!
//! The only argument is a document `{payload, bare?: {bucket, count, assembly}}`. With `bare` the program prints
//! `{puts, none, heads, all}`, which are seconds:
//!
//! - `puts` for reading the assembly, inflating its `count` files and writing them to the bucket;
//! - `none` for publishing when no asset is there yet;
//! - `heads` for a HEAD request for each object, and `all` for publishing again when all assets are there.
//!
//! Without `bare` it only publishes, and prints `{resident}`, the largest number of bytes that it has had in memory.

use std::time::Instant;

use cdkd_aws::Invocation;
use cdkd_aws::edge::StartupError;
use cdkd_bench::{resident, told};
use cdkd_core::assembly::source::{Source as _, ZipBytes};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};

/// The number of concurrent requests, as in the function.
const AT_ONCE: usize = 32;

fn main() -> Result<(), StartupError> {
    cdkd_bench::run(work)
}

async fn work(task: Value, invocation: Invocation) -> Result<Value, StartupError> {
    let publish = async || {
        let answer = publish_assets::handle(task["payload"].clone(), invocation.clone())
            .await
            .map_err(|error| told(&error))?;
        if answer["done"] == true { Ok::<_, StartupError>(answer) } else { Err(answer.to_string().into()) }
    };
    let Some(bare) = task.get("bare") else {
        publish().await?;
        return Ok(json!({ "resident": resident()? }));
    };
    let store = &invocation.aws.store;
    let bucket = bare["bucket"].as_str().unwrap_or_default();
    let keys: Vec<String> =
        (0..bare["count"].as_u64().unwrap_or_default()).map(|n| format!("{n:064x}")).collect();
    // The connections are opened before anything is measured.
    let _ = stream::iter(&keys).map(|key| store.etag_of(bucket, key)).buffer_unordered(AT_ONCE).count().await;

    let began = Instant::now();
    let done = unpack_and_put(&invocation, bare, &keys).await?;
    let puts = began.elapsed();

    let began = Instant::now();
    let none_there = publish().await?;
    let none = began.elapsed();

    let began = Instant::now();
    let heads = keys.iter().map(|key| store.etag_of(bucket, key));
    let seen = stream::iter(heads)
        .buffer_unordered(AT_ONCE)
        .filter(|head| std::future::ready(matches!(head, Ok(Some(_)))))
        .count();
    let seen = seen.await;
    let heads = began.elapsed();

    let began = Instant::now();
    let all_there = publish().await?;
    let all = began.elapsed();
    if (done, seen) != (keys.len(), keys.len())
        || none_there["published"] != keys.len()
        || all_there["skipped"] != keys.len()
    {
        return Err(format!("{done} written, {seen} seen, {none_there}, {all_there}").into());
    }
    let [puts, none, heads, all] = [puts, none, heads, all].map(|time| time.as_secs_f64());
    Ok(json!({ "puts": puts, "none": none, "heads": heads, "all": all }))
}

/// Does what any publisher has to do with the files of a zip. Returns how many it has written.
async fn unpack_and_put(
    invocation: &Invocation,
    bare: &Value,
    keys: &[String],
) -> Result<usize, StartupError> {
    let store = &invocation.aws.store;
    let bucket = bare["bucket"].as_str().unwrap_or_default();
    let address = bare["assembly"].as_str().unwrap_or_default().trim_start_matches("s3://");
    let (uploads, place) = address.split_once('/').ok_or("the assembly has no key")?;

    let zip = store.get(uploads, place).await.map_err(|error| told(&error))?.ok_or("there is no assembly")?;
    let zip = &ZipBytes::new(&zip.body).map_err(|error| told(&error))?;

    let puts = keys.iter().enumerate().map(|(number, key)| async move {
        let content = zip.document(&format!("asset.{number}")).ok()??;
        store.write(bucket, key, "application/octet-stream", content).await.ok()
    });
    let written = stream::iter(puts).buffer_unordered(AT_ONCE).filter_map(std::future::ready);
    Ok(written.count().await)
}
