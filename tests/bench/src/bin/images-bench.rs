//! Measures how container images are published, outside of Lambda, and bare calls of the client that it uses.
//!
//! The only argument is a document `{steps: [step]}`. A step is one of these:
//!
//! - `{publish: payload}` invokes `publish-assets` with the payload.
//! - `{upload: {repository, layers, size}}` uploads layers of this size in bytes.
//! - `{look: {repository, tags}}` looks up each image with a request of its own.
//!
//! The program prints `{seconds, resident}`: how long each step took, and the largest number of bytes that the process has had
//! in memory.

use std::time::Instant;

use cdkd_aws::Invocation;
use cdkd_aws::assets::images::ImageRegistry;
use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::edge::StartupError;
use cdkd_bench::{records, resident, told};
use serde_json::{Value, json};

/// The numbers of layers that are uploaded, and of images that are looked up, at the same time.
const UPLOADS: usize = 2;
const LOOKS: usize = 32;
/// How many bytes are passed to an upload at once.
const PIECE: usize = 4 << 20;

fn main() -> Result<(), StartupError> {
    cdkd_bench::run(work)
}

async fn work(task: Value, invocation: Invocation) -> Result<Value, StartupError> {
    let settings = &invocation.settings;
    let registry = &ImageRegistry::new(&invocation, &settings.region, settings.account.as_str());
    let mut seconds = Vec::new();
    for step in task["steps"].as_array().into_iter().flatten() {
        let began = Instant::now();
        if let Some(payload) = step.get("publish") {
            let answer = publish_assets::handle(payload.clone(), invocation.clone()).await;
            let answer = answer.map_err(|error| told(&error))?;
            if answer["done"] != true {
                return Err(answer.to_string().into());
            }
        } else if let Some(upload) = step.get("upload") {
            let repository = upload["repository"].as_str().unwrap_or_default();
            let size = usize::try_from(upload["size"].as_u64().unwrap_or_default())?;
            let layers = (0..upload["layers"].as_u64().unwrap_or_default()).map(|layer| async move {
                // Each layer needs another content.
                let piece = vec![u8::try_from(layer)?; PIECE];
                let mut upload = registry.begin_upload(repository, size as u64).await.map_err(refused)?;
                for _ in 0..size / PIECE {
                    upload.write(&piece).await.map_err(refused)?;
                }
                upload.finish().await.map(drop).map_err(refused)
            });
            records::each(layers, UPLOADS).await?;
        } else if let Some(look) = step.get("look") {
            let repository = look["repository"].as_str().unwrap_or_default();
            let tags = look["tags"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let looks = tags.map(|tag| async move {
                let found = registry.manifests(repository, &[tag]).await.map_err(refused)?;
                if found.is_empty() { Err(format!("there is no image `{tag}`").into()) } else { Ok(()) }
            });
            records::each(looks, LOOKS).await?;
        }
        seconds.push(began.elapsed().as_secs_f64());
    }
    Ok(json!({ "seconds": seconds, "resident": resident()? }))
}

fn refused(refusal: Refusal) -> StartupError {
    match refusal {
        Refusal::Other(error) => told(&error),
        other => format!("{other:?}").into(),
    }
}
