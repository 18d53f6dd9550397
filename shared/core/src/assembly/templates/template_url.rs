//! The address of a template in S3, as the `TemplateURL` of a nested stack or the `Location` of `AWS::Include` has it.
//!
//! Source: Amazon S3 User Guide, "Virtual hosting of general purpose buckets".

use percent_encoding::percent_decode_str;

use crate::assembly::stacks::glob::glob_matches;
use crate::error::{Code, Error, Result};
use crate::name::Region;

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{url}")]
pub struct TemplateUrl {
    /// The address for messages. That of a `TemplateURL` lacks its query, which may be a credential.
    url: String,
    pub bucket: String,
    pub key: String,
    pub version: Option<String>,
    /// The region, if the host names it.
    pub region: Option<Region>,
}

impl TemplateUrl {
    /// Parses the `TemplateURL` of a nested stack.
    ///
    /// # Errors
    /// Returns `InvalidTemplate` for a URL that names no object in S3. CloudFormation refuses it too.
    pub fn parse(url: &str) -> Result<Self> {
        Self::from_http_url(url).ok_or_else(|| {
            // The query of a signed URL is a credential.
            let address = url.split('?').next().unwrap_or_default();
            Error::new(Code::InvalidTemplate, format!("the `TemplateURL` `{address}` is not an S3 URL"))
                .hint("write `https://BUCKET.s3.REGION.amazonaws.com/KEY`, or use the class `NestedStack` of the CDK")
        })
    }

    /// Parses `s3://BUCKET/KEY`, the `Location` of `AWS::Include`. Fails with `InvalidTemplate` for anything else.
    pub(super) fn from_s3_uri(uri: &str) -> Result<Self> {
        let parts = uri.strip_prefix("s3://").and_then(|rest| rest.split_once('/'));
        let Some((bucket, key)) = parts.filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty()) else {
            // The query of a signed URL is a credential.
            let address = uri.split('?').next().unwrap_or_default();
            let message = format!("the `Location` `{address}` of `AWS::Include` is not an S3 URI");
            return Err(Error::new(Code::InvalidTemplate, message).hint("write `s3://BUCKET/KEY`"));
        };

        Ok(Self {
            url: uri.to_owned(),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            version: None,
            region: None,
        })
    }

    /// Checks that a template may include this file. `buckets` is the installation's parameter `IncludeBuckets`.
    ///
    /// # Errors
    /// Returns `UnsupportedIntrinsic` if no pattern matches the bucket.
    pub fn check_may_be_included(&self, buckets: &[String]) -> Result<()> {
        if buckets.iter().any(|pattern| glob_matches(pattern.trim(), &self.bucket)) {
            return Ok(());
        }
        let message =
            format!("the template includes `{self}`, and cdkd's installation does not allow that bucket");
        let with_this_bucket = [buckets, std::slice::from_ref(&self.bucket)].concat().join(",");
        Err(Error::new(Code::UnsupportedIntrinsic, message).hint(format!(
            "make the file an asset of the app. Or, if all who may plan may read that bucket, let an administrator set the \
             installation's parameter `IncludeBuckets` to `{with_this_bucket}`"
        )))
    }

    /// Parses `https://BUCKET.s3.REGION.amazonaws.com/KEY` and `https://s3.REGION.amazonaws.com/BUCKET/KEY`. The region may also be
    /// missing, or follow `s3-`.
    fn from_http_url(url: &str) -> Option<Self> {
        let (address, query) = url.split_once('?').unwrap_or((url, ""));
        let rest = address.strip_prefix("https://").or_else(|| address.strip_prefix("http://"))?;
        let (host, path) = rest.split_once('/')?;

        // The last label `s3` begins the endpoint, because the name of a bucket may have such a label too.
        let labels: Vec<&str> = host.split('.').collect();
        let endpoint_start = labels.iter().rposition(|label| *label == "s3" || label.starts_with("s3-"))?;
        let (bucket_labels, endpoint_labels) = labels.split_at(endpoint_start);
        let region = region_of_endpoint(endpoint_labels);
        let suffix = region.as_ref().map_or("amazonaws.com", |region| region.partition().url_suffix);
        if !host.ends_with(&format!(".{suffix}")) {
            return None;
        }

        // If the host has no bucket, the path begins with it.
        let (bucket, key) = if bucket_labels.is_empty() {
            let (bucket, key) = path.split_once('/')?;
            (bucket.to_owned(), key)
        } else {
            (bucket_labels.join("."), path)
        };
        let version = query.split('&').find_map(|pair| pair.strip_prefix("versionId=")).map(percent_decoded);
        // S3 reads a `+` in the path as a space. A real plus sign is `%2B`, so it is decoded afterwards.
        let key = percent_decoded(&key.replace('+', " "));
        if bucket.is_empty() || key.is_empty() {
            return None;
        }
        Some(Self { url: address.to_owned(), bucket, key, version, region })
    }
}

/// Returns the region in the labels of an endpoint such as `s3.dualstack.eu-west-1.amazonaws.com` or `s3-eu-west-1.amazonaws.com`.
fn region_of_endpoint(labels: &[&str]) -> Option<Region> {
    for label in labels {
        let name = label.strip_prefix("s3-").unwrap_or(label);
        let looks_like_region = name.matches('-').count() >= 2;
        if looks_like_region {
            return name.parse().ok();
        }
    }
    None
}

fn percent_decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_addresses_are_read() {
        for (url, expected) in [
            ("https://s3.amazonaws.com/b/a/t.json", Some(("b", "a/t.json", None))),
            ("https://b.s3.amazonaws.com/t%3D1+2.yaml", Some(("b", "t=1 2.yaml", None))),
            ("https://my.s3.b.s3.eu-west-1.amazonaws.com/t", Some(("my.s3.b", "t", Some("eu-west-1")))),
            ("https://s3-eu-west-1.amazonaws.com/b/t", Some(("b", "t", Some("eu-west-1")))),
            ("https://b.s3.dualstack.us-east-2.amazonaws.com/t", Some(("b", "t", Some("us-east-2")))),
            ("https://s3.cn-north-1.amazonaws.com.cn/b/t", Some(("b", "t", Some("cn-north-1")))),
            ("https://s3.example.com/b/t", None),
            ("https://s3.amazonaws.com/b", None),
            ("template.json", None),
        ] {
            let found = TemplateUrl::parse(url).ok();
            let parts = found
                .as_ref()
                .map(|url| (url.bucket.as_str(), url.key.as_str(), url.region.as_ref().map(Region::as_str)));
            assert_eq!(parts, expected, "{url}");
        }
        let versioned = TemplateUrl::parse("https://b.s3.amazonaws.com/t?versionId=a%2Bb").unwrap();
        assert_eq!(versioned.version.as_deref(), Some("a+b"));
    }
}
