//! Reads the cloud assembly that the client has uploaded to S3. The upload is either a zip, whose assets may be in
//! further zips (*parts*), or plain objects below a prefix. Only the manifests and templates that the core asks for are
//! fetched, and the version of the upload is recorded, so that later steps notice if it was replaced.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::assets::uploaded_zip::UploadedZip;
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::SelectedStack;
use cdkd_core::assembly::archive::parts::Parts;
use cdkd_core::assembly::input::{DeployInput, Location};
use cdkd_core::assembly::source::assembly_not_found;
use cdkd_core::assembly::stacks::select::missing_exports_error;
use cdkd_core::assembly::{AssemblyReader, Request, Selection};
use cdkd_core::assets::inner_templates::{self, InnerTemplate};
use cdkd_core::assets::mode::{CDK_JSON, uses_cdk_bootstrap_assets};
use cdkd_core::assets::table::{AssetRedirections, DeployTarget};
use cdkd_core::run::documents::assets::{FoundUpload, Listing, Upload, warnings_of_missing_assets};
use cdkd_core::{Code, Error, Kind, Result};

use crate::IN_FLIGHT;

/// An assembly in S3.
pub(crate) struct StoredAssembly<'a> {
    invocation: &'a Invocation,
    location: Location,
    /// This is `None` if the upload consists of plain objects below a prefix.
    zip: Option<UploadedZip<'a>>,
    parts: Parts,
}

impl<'a> StoredAssembly<'a> {
    pub async fn open(invocation: &'a Invocation, location: &Location) -> Result<Self> {
        let mut assembly =
            Self { invocation, location: location.clone(), zip: None, parts: Parts::default() };
        if let Location::Zip { bucket, key } = location {
            let zip = UploadedZip::find(invocation, bucket, key)
                .await
                .map_err(|error| explain_read_error(location, error))?;
            let zip = zip.ok_or_else(|| assembly_not_found(&location.to_string()))?;
            assembly.parts = zip.parts().await?;
            assembly.zip = Some(zip);
        }
        Ok(assembly)
    }

    /// Returns the current version of the upload, by which later steps notice if it or the assets at `asset_paths` were replaced.
    /// Also returns warnings about the assets that the upload lacks.
    pub async fn current_upload(&self, asset_paths: &BTreeSet<String>) -> Result<(Upload, Vec<String>)> {
        let (found, warnings) = if let Some(zip) = &self.zip {
            (FoundUpload::Zip(zip.object.etag.clone()), self.missing_assets_of_zip(zip, asset_paths))
        } else if asset_paths.is_empty() {
            (FoundUpload::Prefix(Listing::default()), Vec::new())
        } else {
            self.list_prefix(asset_paths).await?
        };
        Ok((Upload::new(self.location.to_string(), &found, asset_paths.iter().map(String::as_str)), warnings))
    }

    /// Returns warnings about the assets that are neither in the zip nor in one of its parts.
    fn missing_assets_of_zip(&self, zip: &UploadedZip<'_>, asset_paths: &BTreeSet<String>) -> Vec<String> {
        let paths_in_zip =
            zip.directory.entries().chain(zip.directory.folders()).map(|entry| entry.path.as_str());
        let assets_in_no_part =
            asset_paths.iter().filter(|path| self.parts.containing(path).is_none()).cloned().collect();
        warnings_of_missing_assets(&assets_in_no_part, paths_in_zip)
    }

    /// Lists an upload of plain objects. Returns the listing, and warnings about the assets that it lacks.
    async fn list_prefix(&self, asset_paths: &BTreeSet<String>) -> Result<(FoundUpload, Vec<String>)> {
        let prefix = self.location.key_of("");
        let objects = self.invocation.aws.store.list(self.location.bucket(), &prefix).await?;
        let paths_and_etags = objects
            .iter()
            .filter_map(|object| Some((object.key.strip_prefix(&prefix)?, object.etag.as_str())));

        let listing = Listing::new(paths_and_etags.clone());
        let warnings = warnings_of_missing_assets(asset_paths, paths_and_etags.map(|(path, _)| path));
        Ok((FoundUpload::Prefix(listing), warnings))
    }

    /// Whether the input or the `cdk.json` of the upload says that assets stay in the storage of `cdk
    /// bootstrap`. The file is read only if it can matter.
    pub async fn stays_with_cdk_bootstrap(&self, input: &DeployInput, selection: &Selection) -> Result<bool> {
        let choice_of_input = input.options.use_cdk_bootstrap_assets;
        let has_cdk_bootstrap_assets = selection.stacks.iter().any(|stack| {
            let target = DeployTarget { account: &stack.account, region: &stack.region };
            AssetRedirections::is_needed(&stack.asset_manifests, target)
        });

        let needs_cdk_json = choice_of_input.is_none() && has_cdk_bootstrap_assets;
        let cdk_json = if needs_cdk_json { self.read_file(CDK_JSON).await? } else { None };
        uses_cdk_bootstrap_assets(choice_of_input, cdk_json.as_deref())
    }

    /// Reads the file assets of a stack that may be templates, and returns those that refer to other assets.
    pub async fn inner_templates(
        &self,
        stack: &SelectedStack,
        selection: &Selection,
    ) -> Result<Vec<InnerTemplate>> {
        let reads = inner_templates::candidates(stack).into_iter().map(|path| async move {
            let content = match self.read_file(path).await {
                // A file that is too large for a document is too large for a template.
                Err(error) if error.kind() == Kind::Input => None,
                content => content?,
            };
            let manifests = selection.stacks.iter().flat_map(|stack| &stack.asset_manifests);
            Ok(content.and_then(|content| InnerTemplate::read(path, &content, manifests)))
        });
        Ok(Error::collect(concurrently(IN_FLIGHT, reads).await)?.into_iter().flatten().collect())
    }

    /// Selects the stacks. Fails if they import an export by its name that only an unselected stack of the app can provide.
    ///
    /// For example, the user selects `Api`, which imports the name `VpcId` that `Network` exports. If no deployed stack
    /// has `VpcId`, the hint names both stacks. `Network` may import further missing exports, so the selection is repeated
    /// until it finds no new one.
    pub async fn select(&self, mut request: Request, deployed_stacks: &View<'_>) -> Result<Selection> {
        let mut selection = self.read_selection(request.clone()).await?;
        request.stacks = request.patterns().into_iter().map(str::to_owned).collect();

        let mut missing_exports = BTreeSet::new();
        while !request.publish_only {
            let count_before = missing_exports.len();
            for export in &selection.expected_exports {
                if deployed_stacks.has_export(&export.producer.region, &export.name).await? {
                    continue;
                }
                missing_exports.insert(export.clone());
                let path = selection.stack_paths.get(&export.producer);
                request.stacks.extend(path.filter(|path| !request.stacks.contains(path)).cloned());
            }
            if missing_exports.len() == count_before {
                break;
            }
            selection = self.read_selection(request.clone()).await?;
        }

        if missing_exports.is_empty() {
            Ok(selection)
        } else {
            Err(missing_exports_error(&missing_exports, &request.stacks))
        }
    }

    /// Fetches the files that the core's reader asks for, until it can make the selection.
    async fn read_selection(&self, request: Request) -> Result<Selection> {
        let mut reader = AssemblyReader::new(request);
        let mut is_first_round = true;
        loop {
            let needed_paths = reader.needed_paths();
            if needed_paths.is_empty() {
                return reader.finish();
            }

            let documents =
                concurrently(IN_FLIGHT, needed_paths.iter().map(|path| self.read_file(path))).await;
            for (path, document) in needed_paths.iter().zip(documents) {
                // If there is nothing at all below the prefix, the error is about the address, not about a
                // missing manifest.
                let lacks_manifest = is_first_round && matches!(document, Ok(None));
                if lacks_manifest && self.is_empty_prefix().await? {
                    return Err(assembly_not_found(&self.location.to_string()));
                }
                reader.supply_fetched(path, document)?;
            }
            is_first_round = false;
        }
    }

    /// Returns a file of the assembly, or `None` if it does not exist.
    async fn read_file(&self, path: &str) -> Result<Option<Vec<u8>>> {
        if let Some(part) = self.parts.containing(path) {
            return UploadedZip::open(self.invocation, self.location.bucket(), part.clone())
                .await?
                .document(path)
                .await;
        }

        if let Some(zip) = &self.zip {
            return zip.document(path).await;
        }
        let bucket = self.location.bucket();
        let object_key = self.location.key_of(path);
        let object = self.invocation.aws.store.get(bucket, &object_key).await;
        Ok(object.map_err(|error| explain_read_error(&self.location, error))?.map(|object| object.body))
    }

    async fn is_empty_prefix(&self) -> Result<bool> {
        let Location::Prefix { bucket, prefix } = &self.location else { return Ok(false) };
        Ok(self.invocation.aws.store.list(bucket, prefix).await?.is_empty())
    }
}

/// Returns the error for an upload that cannot be read. To the user, a missing bucket or permission is a
/// wrong address.
fn explain_read_error(location: &Location, error: Error) -> Error {
    if matches!(error.code(), Code::BucketUnavailable | Code::AccessDenied) {
        let why = error.message().to_owned();
        return assembly_not_found(&location.to_string()).detail("why", why);
    }
    error
}
