//! Gets the templates that an assembly lacks. Each is got once, so that the deploy of a plan has the very ones that the plan has shown.

use cdkd_core::assembly::templates::template_url::TemplateUrl;
use cdkd_core::digest::Digest;
use cdkd_core::json::to_utf8;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::{Code, Error, Kind, Result};
use serde::{Deserialize, Serialize};

use crate::clients::failure::Failure;
use crate::{Invocation, clients};

/// How many bytes a template in S3 may have (AWS CloudFormation User Guide, "Quotas").
const LONGEST: i64 = 1 << 20;

/// A template in the runs bucket. `cdkd-scrub` may remove a secret from it, and the digest no longer fits then.
#[derive(Serialize, Deserialize)]
struct Kept {
    digest: Digest,
    template: String,
}

/// Returns the template at a place of the runs bucket, or else the one that `get` returns.
pub(super) async fn once(
    invocation: &Invocation,
    object_key: &str,
    get: Pending<'_, Result<Vec<u8>>>,
) -> Result<Vec<u8>> {
    let kept = invocation.aws.store.get(&invocation.settings.runs_bucket, object_key).await?;
    let kept = kept.and_then(|object| serde_json::from_slice::<Kept>(&object.body).ok());
    let template = match kept.filter(|kept| Digest::compute(kept.template.as_bytes()) == kept.digest) {
        Some(kept) => kept.template,
        None => String::from_utf8_lossy(&to_utf8(get.await?)).into_owned(),
    };
    // Each use lets the result stay as long as the documents of a run do.
    let kept = Kept { digest: Digest::compute(template.as_bytes()), template };
    invocation.runs.write_json(object_key, &kept).await?;
    Ok(kept.template.into_bytes())
}

/// Returns a nested template or an included file of `key` from S3. `first` is this run, or the one that has made its plan.
///
/// # Errors
/// Returns `InvalidTemplate` if the object cannot be read.
pub async fn download(
    invocation: &Invocation,
    first: &str,
    key: &RecordKey,
    url: &TemplateUrl,
) -> Result<Vec<u8>> {
    let version = url.version.as_deref().unwrap_or_default();
    let digest = Digest::compute(format!("{first} {url} {version}").as_bytes());
    let object_key = format!("runs/~{digest}/{}/{}/nested.json", key.stack, key.region);
    let region = url.region.clone().unwrap_or_else(|| key.region.clone());
    once(invocation, &object_key, Box::pin(read(invocation, url, region))).await
}

/// The bucket may belong to anybody, as those of AWS's solutions do.
async fn read(invocation: &Invocation, url: &TemplateUrl, region: Region) -> Result<Vec<u8>> {
    let get = async |region: &Region| {
        let client = aws_sdk_s3::Client::new(&clients::retrying(&invocation.aws.config, region));
        client.get_object().bucket(&url.bucket).key(&url.key).set_version_id(url.version.clone()).send().await
    };
    let mut response = get(&region).await;
    let refusal = response.as_ref().err().and_then(|error| error.raw_response());
    let actual = refusal.and_then(|raw| raw.headers().get("x-amz-bucket-region")?.parse::<Region>().ok());
    if let Some(actual) = actual.filter(|actual| *actual != region) {
        response = get(&actual).await;
    }
    let doing = format!("read the template `{url}`");
    let object = response.map_err(|error| {
        let error = Failure::from_sdk(&error).into_error(&doing);
        if error.kind() == Kind::Retryable {
            return error;
        }
        error.with_code(Code::InvalidTemplate).hint(
            "check the URL, and that the bucket allows the role of the Lambda function `cdkd-read-assembly` to read the template",
        )
    })?;
    if object.content_length.is_some_and(|length| length > LONGEST) {
        return Err(Error::new(Code::InvalidTemplate, format!("the template `{url}` is longer than 1 MB"))
            .hint(
                "split the template \
            into several nested stacks; CloudFormation has the same limit",
            ));
    }
    let body = object.body.collect().await;
    let body = body.map_err(|_| {
        Error::new(Code::ServiceUnavailable, format!("could not {doing}: the download was interrupted"))
    })?;
    Ok(body.to_vec())
}
