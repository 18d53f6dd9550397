//! Measures what a change of one line costs beside large assets that have not changed.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use cdkd_test_support::{LocalAws, Options, Xml};
use serde_json::json;

use crate::bench::app::{App, asset_folder, deploy_command, time};
use crate::bench::{Row, local_aws, start};

/// The numbers of the large assets, and the megabytes of each.
const ASSETS: [u32; 5] = [101, 102, 103, 104, 105];
const EACH: usize = 200;
const MEMORY: f64 = 100.0;

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default().fault_proxy())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    let write =
        |version| App::default().function("Api", &[], json!({}), version, &ASSETS).write(&aws, "large");
    let folder = write(1)?;
    for asset in ASSETS {
        write_noise(&folder.join(asset_folder(asset)), asset).map_err(|error| error.to_string())?;
    }
    let first = time(&mut deploy_command(&aws, &folder)?)?;
    let before = stored(&aws)?;
    let proxy = aws.fault_proxy();
    let mark = proxy.log(0).last().map_or(0, |entry| entry.seq);
    let second = time(deploy_command(&aws, &write(2)?)?.env("AWS_ENDPOINT_URL", proxy.url()))?;
    let sent = proxy.log(mark).iter().map(|entry| entry.request_bytes).sum();
    Ok(vec![
        Row::new("1 GB of assets: memory of cdkdctl at first", first.memory, "MB").below(MEMORY),
        Row::new("one line changed beside them", second.seconds, "s"),
        Row::new("  memory of cdkdctl", second.memory, "MB").below(MEMORY),
        Row::new("  sent by cdkdctl and the functions", start::megabytes(sent), "MB").below(1.0),
        Row::new("  stored in all buckets", start::megabytes(stored(&aws)?.saturating_sub(before)), "MB")
            .below(1.0),
    ])
}

/// Writes a file that cannot be compressed. DEFLATE looks back only 32 KB, so it does not notice that the megabytes are equal.
fn write_noise(folder: &Path, seed: u32) -> std::io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut file = fs::File::create(folder.join("noise"))?;
    let numbers = std::iter::successors(Some(seed), |last| {
        Some(last.wrapping_mul(1_664_525).wrapping_add(1_013_904_223))
    });
    let noise: Vec<u8> = numbers.map(|number| number.to_be_bytes()[0]).take(1_000_000).collect();
    (0..EACH).try_for_each(|_| file.write_all(&noise))
}

/// Returns the bytes of all versions of all objects. No bucket has more than one page of them here.
fn stored(aws: &LocalAws) -> Result<u64, String> {
    let get = |path: &str| {
        Ok::<_, String>(Xml::parse(&aws.api().rest_ok("s3", http::Method::GET, path, &[], &[])?.text())?)
    };
    let mut bytes = 0;
    for bucket in get("/")?.all("Buckets/Bucket/Name") {
        let versions = get(&format!("/{}?versions", bucket.text))?;
        bytes +=
            versions.all("Version/Size").iter().filter_map(|size| size.text.parse::<u64>().ok()).sum::<u64>();
    }
    Ok(bytes)
}
