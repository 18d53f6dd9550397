//! Checks whether the code of a Lambda function, or of its published version, is still the code that was deployed.
//! Cloud Control does not return code, so `reading` calls this in addition to comparing the properties.

use cdkd_aws::providers::function_code::{AssetHash, FunctionCode};
use cdkd_core::drift::code::{CODE, CodeComparison, CodeHash, CodeSource, LiveCode, code_difference};
use cdkd_core::stack_plan::changes::snapshots::{follows_code, has_original_digests};
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::ResourceState;
use cdkd_core::{Code, Result};

use crate::findings::Findings;
use crate::reading::{PublishedVersion, StackReading};

impl StackReading<'_> {
    /// If the resource is a Lambda function, compares its code and adds the result to `findings`. Code that is already
    /// marked as changed by hand is not compared, because the next deploy sends it anyway.
    pub async fn compare_code(&self, resource: &Resource, state: &ResourceState, findings: &mut Findings) {
        let Some(deployed_source) = CodeSource::from_state(state) else { return };
        let comparison =
            self.compare_with_source(resource, deployed_source, self.baseline.code_hash(resource)).await;

        findings.is_code_compared =
            matches!(comparison, Ok(CodeComparison::Same(_) | CodeComparison::Differs));
        match comparison {
            Ok(CodeComparison::Same(hash)) => findings.code_hash = hash,
            // `deployed` lists the properties that the template sets, but that have another value in AWS.
            Ok(CodeComparison::Differs) => findings.differences.deployed.push(code_difference()),
            Ok(CodeComparison::Unknown(reason)) => findings.add_not_compared(resource, CODE, reason),
            Err(error) => findings.add_not_compared_after_error(resource, CODE, &error),
        }
    }

    /// Compares the code of a function's current version. A deploy that changes only a setting publishes whatever code
    /// the function has, including a patch made by hand. Returns `None` if there is nothing to compare.
    pub async fn compare_code_of_version(&self, published: &PublishedVersion<'_>) -> Option<Findings> {
        let version = published.version;
        let deployed_source = CodeSource::from_state(published.function_state)?;

        // There are no findings if the function is deleted or could not be read.
        let function_findings = published.function_findings?;
        if !function_findings.is_code_compared {
            // The report already says why the function's own code was not compared.
            return None;
        }
        let state = self.record.view(&version.address)?;
        let may_be_pinned_to_earlier_code = !follows_code(&version.address, state);
        if may_be_pinned_to_earlier_code {
            return None;
        }

        // This check has a hash only if it has found the function's code unchanged. Otherwise an earlier check's hash
        // serves.
        let deployed_hash =
            function_findings.code_hash.as_ref().or_else(|| self.baseline.code_hash(published.function));
        let mut version_findings = Findings::default();
        match self.compare_with_source(version, deployed_source, deployed_hash).await {
            Ok(CodeComparison::Same(_)) => {}
            // The archives of CDK and of cdkd differ for the same files.
            Ok(CodeComparison::Differs)
                if matches!(deployed_source, CodeSource::Asset { .. }) && !has_original_digests(state) =>
            {
                let reason = "cdkd has not published this version, and does not know its archive";
                version_findings.add_not_compared(version, CODE, reason);
            }
            // The version was published while its function had code that was patched by hand.
            Ok(CodeComparison::Differs) => version_findings.has_frozen_patch = true,
            Ok(CodeComparison::Unknown(reason)) => version_findings.add_not_compared(version, CODE, reason),
            Err(error) => version_findings.add_not_compared_after_error(version, CODE, &error),
        }
        Some(version_findings)
    }

    /// Returns the client that reads the code of Lambda functions.
    pub fn function_code_client(&self) -> FunctionCode<'_> {
        FunctionCode { aws: &self.checker.invocation.aws, region: &self.checker.key.region }
    }

    /// Compares the live code with `deployed_source`. `deployed_hash` is the hash that Lambda returned when the code
    /// was last found unchanged, if there is one. If the live hash equals it, nothing is downloaded.
    async fn compare_with_source(
        &self,
        resource: &Resource,
        deployed_source: CodeSource<'_>,
        deployed_hash: Option<&CodeHash>,
    ) -> Result<CodeComparison> {
        let code_client = self.function_code_client();
        let live_code = LiveCode::from_response(&code_client.describe(&resource.identifier).await?);
        if live_code.hash.is_some() && live_code.hash.as_ref() == deployed_hash {
            return Ok(CodeComparison::Same(live_code.hash));
        }

        Ok(match deployed_source {
            CodeSource::Image(uri) => live_code.compare_image(uri),
            // The live archive is too large to come from inline code, so it need not be downloaded.
            CodeSource::Inline(_) if !live_code.may_be_inline() => CodeComparison::Differs,
            CodeSource::Inline(inline_code) => match &live_code.download_url {
                Some(location) => {
                    live_code.compare_inline(inline_code, &code_client.download(location).await?)
                }
                None => CodeComparison::Unknown("Lambda does not return the code"),
            },
            CodeSource::Asset { bucket, key } => {
                match code_client.hash_asset(bucket, key, self.downloads_until).await {
                    Ok(AssetHash::Known(asset_hash)) => live_code.compare_hash(asset_hash),
                    Ok(AssetHash::OutOfTime) => CodeComparison::Unknown(
                        "there was no time to download its asset; the next drift check continues with it",
                    ),
                    // Constructs of other vendors have their assets in buckets of other accounts.
                    Err(error) if error.code() == Code::BucketUnavailable => {
                        CodeComparison::Unknown("cdkd cannot read its asset in S3 to compare the code with")
                    }
                    Ok(AssetHash::Missing) => CodeComparison::Unknown(
                        "its asset is gone from S3, so there is nothing to compare the code with",
                    ),
                    Err(error) => return Err(error),
                }
            }
            CodeSource::OtherObject => CodeComparison::Unknown(
                "the code comes from an S3 object that is not a CDK asset, so cdkd cannot tell what was deployed",
            ),
        })
    }
}
