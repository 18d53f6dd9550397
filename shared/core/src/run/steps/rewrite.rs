//! The decisions of the `rewrite-template` function: where the assets of a run go, and how the templates refer to
//! them.
//!
//! CDK writes the bucket and repository of `cdk bootstrap` into the templates. If `cdkd-bootstrap` has created the
//! storage of cdkd in a region, and a *marker* object says so, the assets go there instead. [`rewrite`] then redirects
//! the references in the templates.
//!
//! So there are three kinds of storage: that of `cdk bootstrap`, that of cdkd (`Storage`), and the user's own
//! (`OwnStorage`).
//!
//! `functions/rewrite-template` reads the marker of each region that has [`stacks_to_redirect`], and puts the results
//! into `AssetStorages`. For each stack, `AssetStorages::assets_of` then returns the redirections that `rewrite`
//! applies.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::StackPath;
use crate::assembly::stacks::glob::glob_matches;
use crate::assets::collect::{Destination, File, collect, merge};
use crate::assets::images::{Image, collect_images, merge_images};
use crate::assets::inner_templates::InnerTemplate;
use crate::assets::rewrite::Constants;
use crate::assets::table::{
    AssetRedirections, DeployTarget, Keys, Storage, StorageKind, bootstrap_environment, keys,
};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{Account, RecordKey, Region};
use crate::run::documents::assembly::AssemblyDocument;
use crate::run::documents::assets::Assets;
use crate::run::stack::BoundStack;
use crate::template::{StackTree, ValueSources};

/// The asset storage of each region of a run. It is decided once, by the markers that `cdkd-bootstrap` writes
/// (requirement A23).
pub struct AssetStorages<'a> {
    assembly: &'a AssemblyDocument,
    account: &'a Account,
    /// The storage that the marker of each region names. `None` means that the region has no marker, so its assets go
    /// where the assembly says. A region is missing if it has no stack to redirect.
    storages: BTreeMap<Region, Option<Storage>>,
    own_storage: OwnStorage<'a>,
    /// The object keys and image tags of all assets of the run, for each region that has the storage of cdkd. The
    /// redirections of each stack get all of them, because a template may refer to an asset of another stack.
    asset_keys: BTreeMap<Region, Keys>,
}

/// The buckets and repositories that the user provides, and to which the installation may publish. They belong neither
/// to cdkd nor to `cdk bootstrap`.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnStorage<'a> {
    /// Their names, or globs for them.
    pub allowed: &'a [String],
    /// The buckets that never get assets, whatever is allowed, because cdkd keeps its state there (requirement U2).
    pub reserved: &'a [String],
}

impl OwnStorage<'_> {
    fn allows(&self, storage: &str) -> bool {
        !self.is_reserved(storage) && self.allowed.iter().any(|allowed| glob_matches(allowed, storage))
    }

    fn is_reserved(&self, storage: &str) -> bool {
        self.reserved.iter().any(|reserved| reserved == storage)
    }
}

/// Lists the stacks that have assets in the storage of `cdk bootstrap`. The markers of their regions decide where these
/// assets go. The list is empty if the app asks to keep using that storage (`useCdkBootstrapAssets`).
pub fn stacks_to_redirect(assembly: &AssemblyDocument, account: &Account) -> Vec<RecordKey> {
    if assembly.use_cdk_bootstrap_assets {
        return Vec::new();
    }

    let mut stacks = assembly.config.stacks();
    stacks.retain(|key| {
        let target = DeployTarget { account, region: &key.region };
        assembly.assets_of(key).is_ok_and(|assets| AssetRedirections::is_needed(&assets.manifests, target))
    });
    stacks
}

impl<'a> AssetStorages<'a> {
    /// Creates the table of storages. `storages` has what the markers for [`stacks_to_redirect`] say, and
    /// `None` for a region without a marker.
    pub fn new(
        assembly: &'a AssemblyDocument,
        account: &'a Account,
        storages: BTreeMap<Region, Option<Storage>>,
        own_storage: OwnStorage<'a>,
    ) -> Self {
        let mut asset_keys = BTreeMap::new();
        for (region, storage) in &storages {
            if storage.is_some() {
                let manifests = assembly.assets.values().flat_map(|assets| &assets.manifests);
                asset_keys.insert(region.clone(), keys(manifests, DeployTarget { account, region }));
            }
        }
        Self { assembly, account, storages, own_storage, asset_keys }
    }

    /// Returns the redirections of a stack, and the assets that have to be published for it.
    ///
    /// # Errors
    /// Returns the errors of [`collect`], [`collect_images`] and [`AssemblyDocument::assets_of`], and
    /// `AssetStorageNotAllowed` if the installation does not publish to a destination.
    pub fn assets_of(&self, key: &RecordKey) -> Result<(AssetRedirections, Assets)> {
        let declared = self.assembly.assets_of(key)?;
        let storage = self.storages.get(&key.region).and_then(Option::as_ref);
        let asset_keys = self.asset_keys.get(&key.region).cloned().unwrap_or_default();
        let target = DeployTarget { account: self.account, region: &key.region };
        let redirections = AssetRedirections::new(&declared.manifests, &asset_keys, target, storage);

        let Assets { mut files, mut images } = self.collect_assets(key, &redirections)?;

        if !redirections.is_empty() {
            let refusals = declared.inner_templates.iter().filter_map(InnerTemplate::refusal);
            Error::all(refusals.collect())
                .map_err(|error| error.location(&TemplateLocation::stack(key.stack.as_str())))?;
        }
        if !declared.inner_templates.is_empty() {
            let copies = self.copies_for_inner_templates(&declared.inner_templates)?;
            files = merge(files.into_iter().chain(copies.files))?;
            images = merge_images(images.into_iter().chain(copies.images));
        }

        let buckets = files.iter().map(|file| (StorageKind::Bucket, file.destination()));
        let repositories = images.iter().map(|image| (StorageKind::Repository, image.destination()));
        self.check_destinations(buckets.chain(repositories))
            .map_err(|error| error.location(&TemplateLocation::stack(key.stack.as_str())))?;
        Ok((redirections, Assets { files, images }))
    }

    fn collect_assets(&self, key: &RecordKey, redirections: &AssetRedirections) -> Result<Assets> {
        let declared = self.assembly.assets_of(key)?;
        let address = |bucket: &str, object_key: &str, region: Option<&str>| {
            redirections.bucket_and_key(bucket, object_key, region)
        };
        Ok(Assets {
            files: collect(key.stack.as_str(), &declared.manifests, &declared.templates, address)?,
            images: collect_images(key, &declared.manifests, redirections)?,
        })
    }

    /// Returns the assets that inner templates need, with the destinations that CDK has given them.
    fn copies_for_inner_templates(&self, inner_templates: &[InnerTemplate]) -> Result<Assets> {
        let is_named =
            |asset_key: &str| inner_templates.iter().any(|template| template.keys.contains(asset_key));

        let mut copies = Assets::default();
        for owner in self.assembly.config.stacks() {
            let declared = self.assembly.assets_of(&owner)?;
            let target = DeployTarget { account: self.account, region: &owner.region };
            let unchanged = AssetRedirections::new(&[], &Keys::default(), target, None);
            let address =
                |bucket: &str, key: &str, region: Option<&str>| unchanged.bucket_and_key(bucket, key, region);

            let files = collect(owner.stack.as_str(), &declared.manifests, &BTreeSet::new(), address);
            let images = collect_images(&owner, &declared.manifests, &unchanged);
            // The owner of an asset that cannot be published reports that itself.
            let (Ok(mut files), Ok(mut images)) = (files, images) else { continue };

            // The template of a nested stack may name any asset of its owner.
            let needs_all =
                files.iter().any(|file| is_named(&file.key) && declared.templates.contains(&file.path));
            files.retain(|file| needs_all || is_named(&file.key));
            images.retain(|image| needs_all || is_named(&image.name.tag));
            copies.files.extend(files.into_iter().map(|file| File { is_copy: true, ..file }));
            copies.images.extend(images.into_iter().map(|image| Image { is_copy: true, ..image }));
        }
        Ok(copies)
    }

    /// Checks that the installation may publish to all these buckets and repositories (requirement U5). The asset
    /// manifest names the destinations. Without this check, an uploaded app could write to any bucket that the role of
    /// `publish-assets` can write to.
    fn check_destinations<'d>(
        &self,
        destinations: impl Iterator<Item = (StorageKind, Destination<'d>)>,
    ) -> Result<()> {
        // Each refused bucket or repository gets one error, which names its first asset. `destination.kind` is the word
        // for `kind` in messages, such as `bucket`.
        let mut refused = BTreeMap::new();
        for (kind, destination) in destinations {
            if !self.may_publish_to(kind, destination.storage) {
                refused.entry((destination.kind, destination.storage)).or_insert(destination.asset);
            }
        }

        let mut errors = Vec::new();
        for ((kind, storage), asset) in refused {
            let message = format!(
                "asset `{asset}` has to be published to {kind} `{storage}`, to which this cdkd installation may not publish"
            );
            let hint = if self.own_storage.is_reserved(storage) {
                "let the app's synthesizer publish to another bucket: cdkd keeps its state in this one"
                    .to_owned()
            } else {
                format!(
                    "ask an administrator to add `{storage}` to the parameter `AssetStorage` of the cdkd installation"
                )
            };
            errors.push(Error::new(Code::AssetStorageNotAllowed, message).hint(hint).detail(kind, storage));
        }
        Error::all(errors)
    }

    /// Whether a bucket or repository belongs to cdkd or to `cdk bootstrap`, or is one that the user has allowed.
    fn may_publish_to(&self, kind: StorageKind, name: &str) -> bool {
        let belongs_to_cdkd = self.storages.values().flatten().any(|storage| match kind {
            StorageKind::Bucket => storage.bucket == name,
            StorageKind::Repository => storage.repository == name,
        });
        // `bootstrap_environment` recognizes the default names of `cdk bootstrap`, of any account and region.
        belongs_to_cdkd || bootstrap_environment(kind, name).is_some() || self.own_storage.allows(name)
    }

    /// Returns the regions whose assets `cdk gc` may delete: they have no marker, so their assets stay in the storage
    /// of `cdk bootstrap` (requirement A22). `publishing` are the stacks that publish assets.
    pub fn regions_without_marker<'k>(
        &self,
        publishing: impl IntoIterator<Item = &'k RecordKey>,
    ) -> Vec<&'k Region> {
        let regions: BTreeSet<&Region> = publishing.into_iter().map(|key| &key.region).collect();
        let without_marker = |region: &&Region| matches!(self.storages.get(*region), Some(None));
        regions.into_iter().filter(without_marker).collect()
    }
}

/// The templates of a stack after their references to assets were redirected.
#[derive(Clone, Debug, Default)]
pub struct RewrittenTemplates {
    /// The templates by their paths: that of the stack has the empty path, and those of nested stacks follow.
    pub documents: Vec<(StackPath, Vec<u8>)>,
    /// The redirections that were applied. They now also list the references that were left unchanged, so that `audit`,
    /// the later check for old locations, accepts these.
    pub redirections: AssetRedirections,
    /// Warnings about references that look like those to assets but stay as they are.
    pub warnings: Vec<String>,
}

/// Redirects the references in the templates of a stack.
///
/// # Errors
/// Returns the errors of `BoundStack::tree`, and `InvalidTemplate` for a template that is not JSON. Returns
/// `InvalidAssembly` if the metadata of a resource says that it uses an asset, but its reference matches none. An
/// example is a Lambda function whose `S3Key` is in no asset manifest.
pub fn rewrite(stack: &BoundStack, redirections: &AssetRedirections) -> Result<RewrittenTemplates> {
    // The ids of new nested stacks do not exist yet, so every nested stack gets the `AWS::StackId` of its root here.
    // Only a template that splits its own id can notice that.
    let tree = stack.tree(|_| stack.pseudo.stack_id.clone())?;
    let mut rewritten =
        RewrittenTemplates { redirections: redirections.clone(), ..RewrittenTemplates::default() };
    let mut missing_asset_errors = Vec::new();
    for (path, body) in stack.inputs.documents() {
        let stack_name = path.record_key(&stack.inputs.key).stack;

        let mut template: Value = serde_json::from_slice(body).map_err(|_| {
            Error::new(Code::InvalidTemplate, format!("the template of stack `{stack_name}` is not JSON"))
        })?;
        let outcome = rewritten.redirections.rewrite(&mut template, &constants(stack, &tree, path)?);
        // A reference into the asset storage that matches no asset is left unchanged. That is an error if the metadata
        // of the resource says that it uses an asset (`missing_assets`).
        for (id, reference) in outcome.missing_assets {
            let message = format!(
                "the code or content of `{id}` is `{reference}`, which is not an asset of the assembly"
            );
            let hint = "synthesize the app again, and upload all of `cdk.out`";
            let location = TemplateLocation::stack(stack_name.as_str()).at(id);
            missing_asset_errors
                .push(Error::new(Code::InvalidAssembly, message).hint(hint).location(&location));
        }

        // `kept` has all references that were left unchanged, such as an object that somebody has uploaded to the
        // bootstrap bucket by hand. Each gets a warning.
        for (id, reference) in outcome.kept {
            rewritten.warnings.push(format!(
                "`{id}` of stack `{stack_name}` refers to `{reference}`, which is not an asset of the assembly, so cdkd does \
                 not publish it and leaves the reference unchanged; make sure that it exists"
            ));
        }
        rewritten.documents.push((path.to_owned(), serde_json::to_vec_pretty(&template).unwrap_or_default()));
    }
    Error::all(missing_asset_errors)?;
    Ok(rewritten)
}

/// Returns the parameters and pseudo parameters of the template at `path` whose values are known before the deploy. The
/// rewrite needs them to recognize a name such as `cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}`. `NoEcho`
/// parameters are left out, and so is a value that only the deploy will know, such as `AWS::StackId`.
fn constants(stack: &BoundStack, tree: &StackTree<'_>, path: &StackPath) -> Result<Constants> {
    let pseudo = &stack.pseudo;
    let stack_name = path.record_key(&stack.inputs.key).stack.flattened();
    let mut values: BTreeMap<String, String> = [
        ("AWS::AccountId", &pseudo.account),
        ("AWS::Region", &pseudo.region),
        ("AWS::Partition", &pseudo.partition),
        ("AWS::URLSuffix", &pseudo.url_suffix),
        ("AWS::StackName", &stack_name),
    ]
    .map(|(name, value)| (name.to_owned(), value.clone()))
    .into();

    // Parameters are added only for a stack that is in the tree. A nested stack whose condition is false is not.
    if tree.stack(path).is_ok() {
        let bound = tree.parameters(path, ValueSources::nothing())?;
        for (name, value) in &bound.values {
            if !bound.no_echo.contains(name)
                && let Some(text) = value.as_plain()
            {
                values.insert(name.clone(), text.to_owned());
            }
        }
    }
    Ok(Constants { values })
}

#[cfg(test)]
mod tests {
    use indexmap::IndexMap;
    use serde_json::json;

    use super::*;
    use crate::assets::testing::{FROM, TO, manifest, storage};
    use crate::run::documents::assembly::DeclaredAssets;
    use crate::run::documents::config::StackConfig;
    use crate::run::stack::StackInputs;
    use crate::state::Record;
    use crate::state::stack_id::placeholder_stack_id;
    use crate::template::Lookups;

    fn account() -> Account {
        "123456789012".parse().unwrap()
    }

    /// Returns a run with the stack `Web`, which has an asset and a template, in two regions, and `Bare`,
    /// which has none.
    fn assembly() -> AssemblyDocument {
        let stack = |name: &str, region: &str| json!({"stack": name, "region": region, "needs": []});
        let config = json!({
            "run": {"execution": "e", "name": "e", "operation": "deploy"},
            "task": {"destroy": {"retain": []}},
            "levels": [[stack("Web", "eu-west-1"), stack("Web", "us-east-1"), stack("Bare", "sa-east-1")]],
            "notices": [], "warnings": [],
        });
        let file = |path: &str, key: &str| {
            let to = json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": key});
            json!({"source": {"path": path}, "destinations": {"d": to}})
        };
        let assets = DeclaredAssets {
            manifests: vec![manifest(&json!({"a": file("code", "k.zip"), "t": file("t.json", "t.json")}))],
            templates: ["t.json".to_owned()].into(),
            inner_templates: Vec::new(),
        };
        AssemblyDocument {
            config: serde_json::from_value(config).unwrap(),
            publish_only: false,
            use_cdk_bootstrap_assets: false,
            upload: serde_json::from_value(json!({"address": "s3://b/app.zip", "version": {"zip": "1"}}))
                .unwrap(),
            assets: [
                ("Web/eu-west-1", assets.clone()),
                ("Web/us-east-1", assets),
                ("Bare/sa-east-1", DeclaredAssets::default()),
            ]
            .map(|(id, assets)| (id.to_owned(), assets))
            .into(),
        }
    }

    #[test]
    fn a22_a23_each_region_has_the_storage_that_its_marker_names() {
        let mut assembly = assembly();
        let account = account();
        let regions: BTreeSet<_> =
            stacks_to_redirect(&assembly, &account).into_iter().map(|key| key.region).collect();
        assert_eq!(regions.iter().map(Region::as_str).collect::<Vec<_>>(), ["eu-west-1", "us-east-1"]);
        let markers = regions.into_iter().zip([Some(storage()), None]).collect();
        let storages = AssetStorages::new(&assembly, &account, markers, OwnStorage::default());
        let stacks = assembly.config.stacks();
        let found = stacks.iter().map(|key| {
            let (redirections, assets) = storages.assets_of(key).unwrap();
            let locations: Vec<String> =
                assets.files.iter().map(|file| format!("{}/{}", file.bucket, file.key)).collect();
            (!redirections.is_empty(), locations)
        });
        let expected = [
            (true, vec![format!("{TO}/k.zip")]),
            (false, vec!["cdk-hnb659fds-assets-123456789012-us-east-1/k.zip".to_owned()]),
            (false, vec![]),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert_eq!(storages.regions_without_marker(&stacks), [&"us-east-1".parse::<Region>().unwrap()]);

        // An app that stays with the storage of `cdk bootstrap` needs no marker. It gets no notice, because
        // its users know the danger.
        assembly.use_cdk_bootstrap_assets = true;
        assert!(stacks_to_redirect(&assembly, &account).is_empty());
        let storages = AssetStorages::new(&assembly, &account, BTreeMap::new(), OwnStorage::default());
        assert_eq!(storages.regions_without_marker(&stacks).len(), 0);
    }

    #[test]
    fn u5_assets_go_only_where_the_installation_publishes() {
        let mut assembly = assembly();
        let account = account();
        let key: RecordKey = assembly.config.stacks()[0].clone();
        let mut refusal = |bucket: &str, allowed: &[String]| {
            let to = json!({"bucketName": bucket, "objectKey": "k.zip"});
            let files = json!({"a": {"source": {"path": "code"}, "destinations": {"d": to}}});
            assembly.assets.get_mut("Web/eu-west-1").unwrap().manifests = vec![manifest(&files)];
            let markers = BTreeMap::from([(key.region.clone(), Some(storage()))]);
            let own_storage = OwnStorage { allowed, reserved: &["cdkd-state".to_owned()] };
            let error = AssetStorages::new(&assembly, &account, markers, own_storage).assets_of(&key).err();
            error.map(|error| (error.code(), error.details()["bucket"].clone()))
        };
        let not_allowed = |bucket: &str| Some((Code::AssetStorageNotAllowed, json!(bucket)));
        assert_eq!(refusal("payroll", &[]), not_allowed("payroll"));
        assert_eq!(refusal("cdk-own-assets-payroll", &[]), not_allowed("cdk-own-assets-payroll"));
        assert_eq!(refusal("payroll", &["artifacts-*".into()]), not_allowed("payroll"));
        assert_eq!(refusal("artifacts-${AWS::Region}", &["artifacts-*".into()]), None);
        assert_eq!(refusal("cdkd-state", &["*".into()]), not_allowed("cdkd-state"));
        assert_eq!(refusal(TO, &[]), None);
        // Publishing explains that the storage belongs to another account.
        assert_eq!(refusal("cdk-hnb659fds-assets-999999999999-eu-west-1", &[]), None);
    }

    #[test]
    fn a1_a32_references_follow_the_assets_in_all_templates_of_a_stack() {
        let bucket = |parameter: &str| json!({"Fn::Sub": format!("cdk-${{{parameter}}}-assets-${{AWS::AccountId}}-eu-west-1/k.zip")});
        let resource = |value| json!({"Type": "AWS::SSM::Parameter", "Properties": {"Value": value}});
        let nested = |condition: &str, qualifier: Value| {
            json!({"Type": "AWS::CloudFormation::Stack", "Condition": condition,
                   "Properties": {"TemplateURL": "u", "Parameters": {"Given": qualifier}}})
        };
        let root = json!({
            "Parameters": {"Qualifier": {"Type": "String"}, "Hidden": {"Type": "String", "NoEcho": true}},
            "Conditions": {"Yes": {"Fn::Equals": ["a", "a"]}, "No": {"Fn::Equals": ["a", "b"]}},
            "Resources": {
                "Known": resource(bucket("Qualifier")),
                "Secret": resource(bucket("Hidden")),
                "Other": resource(json!(format!("s3://{FROM}/other.zip"))),
                "Child": nested("Yes", json!({"Ref": "Qualifier"})),
                "Absent": nested("No", json!("hnb659fds")),
            },
        });
        let child = json!({"Parameters": {"Given": {"Type": "String"}}, "Resources": {"P": resource(bucket("Given"))}});
        let documents: IndexMap<String, Vec<u8>> = [("", &root), ("Child", &child), ("Absent", &child)]
            .map(|(path, template)| (path.to_owned(), template.to_string().into_bytes()))
            .into();

        let secret = "{{resolve:secretsmanager:qualifier}}";
        let config: StackConfig = serde_json::from_value(json!({
            "stack": "Web", "region": "eu-west-1", "tags": {}, "terminationProtection": false, "notificationArns": [],
            "parameters": {"run": {"Hidden": secret}, "manifest": {}}, "templates": {"digests": {}, "assetCount": 1},
        }))
        .unwrap();
        let documents = documents.into_iter().map(|(path, body): (String, _)| (path.into(), body)).collect();
        let inputs = StackInputs::new(config, documents).unwrap();
        // The record has the value of `Qualifier`.
        assert!(inputs.needs_record());
        let key = inputs.key.clone();
        let record = json!({"version": 9, "stackName": "Web", "region": "eu-west-1", "resources": {}, "outputs": {},
            "lastModified": 0, "deploy": {"stackId": "s", "parameters": {"Qualifier": "hnb659fds"}}});
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let parameters = inputs.bind(&record).unwrap();
        let account = account();
        let assembly = assembly();
        let stack_id = placeholder_stack_id(&account, &key);
        let stack = BoundStack::new(inputs, parameters, Lookups::default(), &account, &stack_id).unwrap();

        let markers = [(key.region.clone(), Some(storage()))].into();
        let (redirections, _) =
            AssetStorages::new(&assembly, &account, markers, OwnStorage::default()).assets_of(&key).unwrap();
        let rewritten = rewrite(&stack, &redirections).unwrap();
        let values = |at: usize| {
            let template: Value = serde_json::from_slice(&rewritten.documents[at].1).unwrap();
            let resources = template["Resources"].as_object().unwrap().values();
            resources.map(|resource| resource["Properties"]["Value"].clone()).collect::<Vec<_>>()
        };
        let other = format!("s3://{FROM}/other.zip");
        assert_eq!(
            values(0),
            [json!(format!("{TO}/k.zip")), bucket("Hidden"), json!(other), Value::Null, Value::Null]
        );
        assert_eq!(values(1), [json!(format!("{TO}/k.zip"))]);
        // A nested stack with a false condition has no parameters, and is not deployed.
        assert_eq!(values(2), [bucket("Given")]);
        assert!(rewritten.warnings.len() == 1 && rewritten.warnings[0].contains("`Other` of stack `Web`"));
        // The audit ignores the reference that was left on purpose, and finds all others.
        assert_eq!(rewritten.redirections.audit(&json!(other)), []);
        assert_eq!(rewritten.redirections.audit(&json!(format!("s3://{FROM}/k.zip"))).len(), 1);
    }
}
