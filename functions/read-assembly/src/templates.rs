//! Hides where the templates of a run come from, so that the rest of `read-assembly` treats all runs alike. A deploy
//! has an uploaded cloud assembly. An adoption, a redeploy and a rollback use the templates of stacks that are already
//! deployed.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::Error;
use cdkd_core::Result;
use cdkd_core::assembly::description::{self, StackDescription};
use cdkd_core::assembly::input::{DeployInput, Location};
use cdkd_core::assembly::{Request, Selection};
use cdkd_core::assets::mode::uses_cdk_bootstrap_assets;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::assembly::DeclaredAssets;
use cdkd_core::run::documents::assets::{FoundUpload, Listing, Upload};
use cdkd_core::run::{Run, id_in_run};

use crate::IN_FLIGHT;
use crate::source::StoredAssembly;

pub(crate) type Descriptions = BTreeMap<RecordKey, StackDescription>;

pub(crate) enum Templates<'t> {
    Uploaded(Box<StoredAssembly<'t>>),
    /// The stacks as CloudFormation or cdkd's stored templates describe them. They have no assets to publish.
    Deployed(Descriptions),
}

impl Templates<'_> {
    pub async fn select(&self, request: Request, exports: &View<'_>) -> Result<Selection> {
        match self {
            Self::Uploaded(assembly) => Box::pin(assembly.select(request, exports)).await,
            Self::Deployed(stacks) => description::select(request, stacks),
        }
    }

    /// Returns the current version of the upload, covering the assets at the given paths, and a warning for each
    /// missing asset.
    pub async fn current_upload(
        &self,
        invocation: &Invocation,
        run: &Run,
        assets: &BTreeSet<String>,
    ) -> Result<(Upload, Vec<String>)> {
        if let Self::Uploaded(assembly) = self {
            return assembly.current_upload(assets).await;
        }

        // There is no upload, but `assembly.json` needs an address. No step reads from this placeholder.
        let placeholder = Location::Prefix {
            bucket: invocation.settings.runs_bucket.clone(),
            prefix: run.document_key("deployed/"),
        };
        let empty = FoundUpload::Prefix(Listing::default());
        Ok((Upload::new(placeholder.to_string(), &empty, []), Vec::new()))
    }

    /// Returns the assets of each stack, by its id in the run.
    pub async fn declared_assets(&self, selection: &Selection) -> Result<BTreeMap<String, DeclaredAssets>> {
        let reads = selection.stacks.iter().map(|stack| async move {
            let inner_templates = match self {
                Self::Uploaded(assembly) => assembly.inner_templates(stack, selection).await?,
                Self::Deployed(_) => Vec::new(),
            };
            Ok((id_in_run(&stack.key()), DeclaredAssets::new(stack, inner_templates)))
        });
        Ok(Error::collect(concurrently(IN_FLIGHT, reads).await)?.into_iter().collect())
    }

    /// Whether assets stay in the storage of `cdk bootstrap`.
    pub async fn stays_with_cdk_bootstrap(&self, input: &DeployInput, selection: &Selection) -> Result<bool> {
        match self {
            Self::Uploaded(assembly) => assembly.stays_with_cdk_bootstrap(input, selection).await,
            Self::Deployed(_) => uses_cdk_bootstrap_assets(input.options.use_cdk_bootstrap_assets, None),
        }
    }
}
