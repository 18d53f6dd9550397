//! Compares the code of a Lambda function with the code that was deployed, for the drift check.
//!
//! Cloud Control does not return code, and recording its hash would cost each deploy a request. So the check derives
//! the expected code from the source in the state record: an asset, an image or inline code. It never reports a hash,
//! because code may contain a secret.
//!
//! `functions/drift/src/code.rs` reads the function and the archives, and picks the comparison for the `CodeSource`.

use base64::Engine as _;
use cdkd_archive::Archive;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::assets::published::is_content_addressed;
use crate::direct_calls::LAMBDA_FUNCTION;
use crate::secrets::pattern::Pattern;
use crate::stack_plan::live::compare::Difference;
use crate::state::ResourceState;

/// The property of a function that has its code.
pub const CODE: &str = "Code";

/// No archive of inline code is larger, because CloudFormation limits that code to 4 MB.
const MAX_INLINE_ARCHIVE_BYTES: u64 = 5 << 20;

/// The SHA-256 of a zip archive in Base64, as Lambda returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CodeHash(String);

impl From<Sha256> for CodeHash {
    fn from(hash: Sha256) -> Self {
        Self(base64::engine::general_purpose::STANDARD.encode(hash.finalize()))
    }
}

/// What `GetFunction` says about the code of a function.
#[derive(Default)]
pub struct LiveCode {
    pub hash: Option<CodeHash>,
    /// The size of the archive in bytes.
    size: u64,
    /// The presigned URL of the archive.
    pub download_url: Option<String>,
    /// The URI of the image, if the function runs a container image.
    image: Option<String>,
}

impl LiveCode {
    pub fn from_response(response: &Value) -> Self {
        let configuration = &response["Configuration"];
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Self {
            hash: text(&configuration["CodeSha256"]).map(CodeHash),
            size: configuration["CodeSize"].as_u64().unwrap_or_default(),
            download_url: text(&response["Code"]["Location"]),
            image: text(&response["Code"]["ImageUri"]),
        }
    }

    /// Whether the archive is small enough to be inline code. A larger one differs from it, and is not downloaded.
    pub const fn may_be_inline(&self) -> bool {
        self.size <= MAX_INLINE_ARCHIVE_BYTES
    }

    /// Compares the image of the function with the one that was deployed.
    pub fn compare_image(&self, deployed_image: &str) -> CodeComparison {
        let Some(live_image) = &self.image else {
            return CodeComparison::Unknown("Lambda does not return the image of the function");
        };
        // The recorded URI may contain a secret, which a `Pattern` lets match any text.
        if !Pattern::new(deployed_image).matches(live_image) {
            return CodeComparison::Differs;
        }

        // Equal URIs prove that the image is the same only if they end with a hash of its content, as a digest or the
        // tag of an asset does. Any other tag may have named another image at the time of the deploy.
        let tag_or_digest = deployed_image.rsplit(':').next().unwrap_or_default();
        if is_content_addressed(tag_or_digest) {
            CodeComparison::Same(None)
        } else {
            CodeComparison::Unknown("cdkd does not know the hash of an image whose tag can move")
        }
    }

    /// Compares the hash of the function with that of the asset which was deployed.
    pub fn compare_hash(&self, deployed_hash: CodeHash) -> CodeComparison {
        match &self.hash {
            None => CodeComparison::Unknown("Lambda returns no hash of the code"),
            Some(live_hash) if *live_hash == deployed_hash => CodeComparison::Same(Some(deployed_hash)),
            Some(_) => CodeComparison::Differs,
        }
    }

    /// Compares the function's `archive` with the recorded inline code, in which a secret matches any text. Hashes
    /// cannot be compared, because CloudFormation builds a different archive from the same code each time.
    pub fn compare_inline(&self, deployed_code: &str, archive: &[u8]) -> CodeComparison {
        let Ok(archive) = Archive::from_zip(archive) else {
            return CodeComparison::Unknown("the zip of its code cannot be read");
        };

        let files: Vec<_> = archive.files().filter(|(name, _)| !is_response_module(name)).collect();
        // Inline code is a single file.
        let [(_, content)] = files[..] else { return CodeComparison::Differs };

        let pattern = Pattern::new(deployed_code.trim());
        if !pattern.matches(String::from_utf8_lossy(content).trim()) {
            return CodeComparison::Differs;
        }

        // The pattern has a gap for each secret. Whoever knows the rest of the code could guess a secret from the hash.
        let has_secret = pattern.gap_count() > 0;
        CodeComparison::Same(if has_secret { None } else { self.hash.clone() })
    }
}

/// Whether a file is the module that CloudFormation adds to inline code for custom resources (AWS CloudFormation User
/// Guide, "cfn-response module").
fn is_response_module(file_name: &str) -> bool {
    file_name.replace('-', "").contains("cfnresponse")
}

/// Whether a function still has the code that was deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CodeComparison {
    /// The code is unchanged. The hash is included if it may be stored, so that the next check downloads nothing.
    Same(Option<CodeHash>),
    Differs,
    /// The code cannot be compared, for this reason.
    Unknown(&'static str),
}

/// Where the code of a function has come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeSource<'s> {
    Asset {
        bucket: &'s str,
        key: &'s str,
    },
    Inline(&'s str),
    Image(&'s str),
    /// Any other source, such as an S3 object whose key is no hash of its content, or a specific version of an object.
    /// The deployed code cannot be derived from it here.
    OtherObject,
}

impl<'s> CodeSource<'s> {
    /// Returns `None` if the resource is no function, or if the next deploy sends its code anyway.
    pub fn from_state(state: &'s ResourceState) -> Option<Self> {
        if state.type_name() != LAMBDA_FUNCTION {
            return None;
        }
        // `changed_by_hand` names the properties that an earlier check has marked, so that a deploy sends them again.
        let is_marked_for_revert = state.changed_by_hand().any(|name| name == CODE);
        if is_marked_for_revert {
            return None;
        }

        let code = &state.properties()[CODE];
        if let Some(text) = code["ZipFile"].as_str() {
            return Some(Self::Inline(text));
        }
        if let Some(uri) = code["ImageUri"].as_str() {
            return Some(Self::Image(uri));
        }
        match (code["S3Bucket"].as_str(), code["S3Key"].as_str()) {
            (Some(bucket), Some(key)) if is_content_addressed(key) && code["S3ObjectVersion"].is_null() => {
                Some(Self::Asset { bucket, key })
            }
            _ => Some(Self::OtherObject),
        }
    }
}

/// Returns how a report names code that differs.
pub fn code_difference() -> Difference {
    Difference {
        property: CODE.to_owned(),
        before: Some("what was deployed".into()),
        now: Some("other code".into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::CodeComparison::{Differs, Same, Unknown};
    use super::*;
    use crate::stack_plan::changes::snapshots::follows_code;

    fn live(code: &Value) -> LiveCode {
        let hash = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
        LiveCode::from_response(&json!({ "Configuration": { "CodeSha256": hash }, "Code": code }))
    }

    #[test]
    fn an_asset_is_compared_by_the_hash_that_lambda_returns() {
        let live = live(&json!({}));
        assert_eq!(live.compare_hash(Sha256::new().into()), Same(live.hash.clone()));
        assert_eq!(live.compare_hash(Sha256::new_with_prefix("other").into()), Differs);
    }

    #[test]
    fn inline_code_is_compared_by_its_text_and_no_hash_of_a_secret_is_kept() {
        let live = live(&json!({}));
        let with_secret = "key = '{{resolve:secretsmanager:s}}'";
        for (deployed, files, expected) in [
            ("pass\n", vec![("index.py", "pass")], Same(live.hash.clone())),
            ("pass", vec![("index.py", "pass"), ("cfnresponse.py", "")], Same(live.hash.clone())),
            ("pass", vec![("index.py", "fail")], Differs),
            ("pass", vec![("index.py", "pass"), ("json.py", "")], Differs),
            (with_secret, vec![("index.py", "key = '1234'")], Same(None)),
            (with_secret, vec![("index.py", "pass")], Differs),
        ] {
            let mut archive = Archive::default();
            for (name, content) in &files {
                archive = archive.file(name, content.as_bytes().to_vec());
            }
            assert_eq!(live.compare_inline(deployed, &archive.zip(1).unwrap()), expected, "{files:?}");
        }
    }

    #[test]
    fn only_a_hash_says_which_image_or_object_was_deployed() {
        let hash = "a".repeat(64);
        let compare =
            |deployed: &str, found: &str| live(&json!({ "ImageUri": found })).compare_image(deployed);
        for image in [format!("host/app:{hash}"), format!("host/app@sha256:{hash}")] {
            assert_eq!(compare(&image, &image), Same(None));
            assert_eq!(compare(&image, "host/app:hotfix"), Differs);
        }
        assert!(matches!(compare("host/app:latest", "host/app:latest"), Unknown(_)));

        let mut state = ResourceState::new(LAMBDA_FUNCTION, "f");
        state.set_properties(json!({ "Code": { "S3Bucket": "b", "S3Key": "latest.zip" } }));
        assert_eq!(CodeSource::from_state(&state), Some(CodeSource::OtherObject));

        let key = format!("{hash}.zip");
        state.set_properties(json!({ "Code": { "S3Bucket": "b", "S3Key": key } }));
        assert_eq!(CodeSource::from_state(&state), Some(CodeSource::Asset { bucket: "b", key: &key }));

        state.add_changed_by_hand([CODE]);
        assert_eq!(CodeSource::from_state(&state), None);
    }

    #[test]
    fn only_a_version_that_follows_its_function_has_to_have_its_code() {
        let mut version = ResourceState::new("AWS::Lambda::Version", "f:1");
        let of_cdk = "CurrentVersion0123456789abcdef0123456789abcdef";
        assert!(follows_code(&of_cdk.into(), &version));
        assert!(!follows_code(&"Stable".into(), &version));

        version.change_cdkd_metadata(|own| own.source_digest.set(Some("digest".to_owned())));
        assert!(follows_code(&"Stable".into(), &version));
    }
}
