//! This module maps the names of the asset storage in a manifest to those of the storage in which cdkd
//! publishes the assets. Publishing, the rewrite of templates and the audit of values all use the same
//! [`AssetRedirections`] (the *table*), so they cannot disagree. The *audit* checks that no evaluated value still has an old name.
//!
//! For example, `cdk-hnb659fds-assets-123456789012-eu-west-1` becomes `cdkd-assets-123456789012-eu-west-1`. Keys and tags stay.
//!
//! Only the *old storage*, which `cdk gc` may clear, is redirected: buckets and repositories of this account and
//! region whose names `cdk bootstrap` creates by default, with any qualifier. Names that a user has chosen stay as
//! they are in the assembly.
//!
//! `docs/contributing/decisions/assets.md#assets-have-their-own-storage` says why.
//!
//! The `Neighbour`s of a text are what stands directly before and after it once its expression is evaluated. They decide whether a name at
//! the edge of the text is complete (see `matching`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::OnceLock;

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::matching::{Action, KnownAssets, Neighbour, decide};
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::error::{Code, Error, TemplateLocation};
use crate::json::edit_strings;
use crate::name::{Account, Region};
use crate::template::MovedAssets;
use crate::value::Node;

/// The asset storage of a region, as its marker names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    pub bucket: String,
    pub repository: String,
}

/// The account and the region to which a stack is deployed.
#[derive(Clone, Copy, Debug)]
pub struct DeployTarget<'a> {
    pub account: &'a Account,
    pub region: &'a Region,
}

/// The kind of storage: a bucket for files, or a repository for images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StorageKind {
    Bucket,
    Repository,
}

/// A name in the assembly, and the name that replaces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Redirection {
    pub kind: StorageKind,
    /// The name in the assembly, after its placeholders have been replaced.
    pub from: String,
    pub to: String,
}

/// The redirections of a stack and its nested stacks, which have the same asset manifest.
///
/// The step `rewrite-template` creates the table, and later steps read it from the stored run. Only `redirections` and
/// `kept` are stored. That is enough for `audit` and `repoint`, but a table that was read back cannot fill the
/// placeholders of an asset manifest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AssetRedirections {
    redirections: Vec<Redirection>,
    /// References to the old storage that were left unchanged, because the object or image is not an asset of
    /// the assembly. Each is a name, a `/` and a key or tag.
    #[serde(default, rename = "left", skip_serializing_if = "BTreeSet::is_empty")]
    kept: BTreeSet<String>,
    /// The object keys and image tags of all assets. It is `None` after deserializing. Then every reference that is not in
    /// `kept` counts as one to an asset.
    #[serde(skip)]
    keys: Option<Keys>,
    /// The values for `${AWS::Region}` and the other placeholders. It is `None` after deserializing, and
    /// `fill_placeholders` then returns a text unchanged.
    #[serde(skip)]
    placeholders: Option<Placeholders>,
    /// The search that [`AssetRedirections::common_ending`] builds at its first call.
    #[serde(skip)]
    common_ending: OnceLock<Option<Box<Finder<'static>>>>,
}

/// The object keys and image tags of assets. The tables of a run share them.
pub type Keys = Rc<BTreeSet<String>>;

/// Returns the object keys and image tags of all assets in these manifests.
pub fn keys<'m>(manifests: impl IntoIterator<Item = &'m AssetManifest>, target: DeployTarget<'_>) -> Keys {
    let placeholders = Placeholders::for_target(target);
    let mut keys = BTreeSet::new();
    for manifest in manifests {
        for file in manifest.files.values() {
            keys.extend(file.destinations.values().map(|destination| placeholders.fill(&destination.key)));
        }
        for image in manifest.images.values() {
            keys.extend(image.destinations.values().map(|destination| placeholders.fill(&destination.tag)));
        }
    }
    Rc::new(keys)
}

/// The values that replace the placeholders of an asset manifest.
#[derive(Clone, Debug)]
struct Placeholders {
    account: String,
    region: Region,
}

impl Placeholders {
    fn for_target(target: DeployTarget<'_>) -> Self {
        Self { account: target.account.to_string(), region: target.region.clone() }
    }

    fn fill(&self, text: &str) -> String {
        if !text.contains("${") {
            return text.to_owned();
        }
        text.replace("${AWS::AccountId}", &self.account)
            .replace("${AWS::Region}", self.region.as_str())
            .replace("${AWS::Partition}", self.region.partition().name)
    }
}

/// A place where a value still names the old storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The keys and indices that lead to the place.
    pub path: Vec<String>,
    from: String,
    to: String,
}

impl Finding {
    /// Creates the error for this place. `location` is the place of the audited value in the template.
    pub fn error(&self, location: TemplateLocation) -> Error {
        let location = self.path.iter().fold(location, |location, segment| location.down(segment.as_str()));
        let path = location.path.join(".");
        Error::new(
            Code::UnrewrittenAssetReference,
            format!(
                "cdkd publishes assets to `{1}`, but could not rewrite a value of the template that \
                 still names `{0}`",
                self.from, self.to
            ),
        )
        .hint(
            "take the name from the asset, as in `asset.s3BucketName`; or deploy with \
             `--use-cdk-bootstrap-assets` (`useCdkBootstrapAssets`) to keep the assets in CDK's storage",
        )
        .location(&location)
        .detail("path", path)
    }
}

impl AssetRedirections {
    /// Creates the table of a stack. `storage` is cdkd's own storage, to which the assets are redirected. If it is
    /// `None`, the table is empty, and all names stay as they are in the assembly.
    ///
    /// `manifests` are the asset manifests of the stack. `keys` has the object keys and image tags of all assets in the
    /// run to which the stack may refer.
    pub fn new(
        manifests: &[AssetManifest],
        keys: &Keys,
        target: DeployTarget<'_>,
        storage: Option<&Storage>,
    ) -> Self {
        let placeholders = Placeholders::for_target(target);
        let mut redirections: Vec<Redirection> = Vec::new();
        if let Some(storage) = storage {
            for (kind, from) in bootstrap_destinations(manifests, &placeholders) {
                let to = match kind {
                    StorageKind::Bucket => &storage.bucket,
                    StorageKind::Repository => &storage.repository,
                };
                let is_listed = redirections.iter().any(|listed| listed.kind == kind && listed.from == from);
                if !is_listed {
                    redirections.push(Redirection { kind, from, to: to.clone() });
                }
            }
        }
        Self {
            redirections,
            keys: Some(Rc::clone(keys)),
            placeholders: Some(placeholders),
            ..Self::default()
        }
    }

    /// Whether the stack has anything to redirect: an asset that goes to the default storage of `cdk bootstrap` in the
    /// account and region of the stack.
    pub fn is_needed(manifests: &[AssetManifest], target: DeployTarget<'_>) -> bool {
        !bootstrap_destinations(manifests, &Placeholders::for_target(target)).is_empty()
    }

    /// Whether the table redirects nothing.
    pub fn is_empty(&self) -> bool {
        self.redirections.is_empty()
    }

    /// Replaces the placeholders in a text of an asset manifest.
    pub fn fill_placeholders(&self, text: &str) -> String {
        match &self.placeholders {
            Some(placeholders) => placeholders.fill(text),
            None => text.to_owned(),
        }
    }

    /// Returns the bucket and the key that this run uses for the destination of a file. A redirection never
    /// changes the key (requirement A9).
    ///
    /// `region` is the region of the destination, if the manifest names one.
    pub fn bucket_and_key(&self, bucket: &str, key: &str, region: Option<&str>) -> (String, String) {
        (self.redirect_name(StorageKind::Bucket, bucket, region), self.fill_placeholders(key))
    }

    /// Returns the repository that this run uses for the destination of an image. The tag never changes.
    ///
    /// `region` is the region of the destination, if the manifest names one.
    pub fn repository(&self, repository: &str, region: Option<&str>) -> String {
        self.redirect_name(StorageKind::Repository, repository, region)
    }

    /// Returns the name that this run uses for a bucket or repository of a manifest, with its placeholders filled.
    /// `region` is the region of the destination. A destination in another region than the stack's is not redirected.
    /// Only a table from `new` can check that, because a deserialized table does not know the region of its stack.
    fn redirect_name(&self, kind: StorageKind, name: &str, region: Option<&str>) -> String {
        let name = self.fill_placeholders(name);
        if let Some(placeholders) = &self.placeholders
            && !is_in_own_region(placeholders, region)
        {
            return name;
        }
        match self
            .redirections
            .iter()
            .find(|redirection| redirection.kind == kind && redirection.from == name)
        {
            Some(redirection) => redirection.to.clone(),
            None => name,
        }
    }

    pub(super) fn known_assets(&self) -> KnownAssets<'_> {
        KnownAssets { keys: self.keys.as_deref(), kept: &self.kept }
    }

    /// Makes the table treat every key as one of an asset.
    #[cfg(test)]
    pub(super) fn forget_keys(&mut self) {
        self.keys = None;
    }

    /// Remembers that a reference, in the form `STORAGE/KEY`, was left unchanged, so that the audit accepts it.
    pub(super) fn keep(&mut self, reference: String) {
        self.kept.insert(reference);
    }

    /// Whether a text may contain a name of the table. This is a quick check for the common ending of all
    /// names.
    pub(super) fn may_contain_name(&self, bytes: &[u8]) -> bool {
        self.common_ending().is_some_and(|common_ending| common_ending.find(bytes).is_some())
    }

    /// Returns a search for `assets-<account>-<region>`, or `None` if the table is empty. All old names of the table
    /// end with that text, because they belong to one account and region.
    pub(super) fn common_ending(&self) -> Option<&Finder<'static>> {
        self.common_ending
            .get_or_init(|| {
                let first = self.redirections.first()?;
                let ending_start = first.from.rfind("assets-")?;
                Some(Box::new(Finder::new(first.from.get(ending_start..)?.as_bytes()).into_owned()))
            })
            .as_deref()
    }

    /// Finds the places where an evaluated value still names the old storage, because the rewrite has missed the name.
    /// A reference in `kept`, such as one to a `report.csv` in the old bucket, is no finding (requirement A27).
    pub fn audit(&self, value: &Value) -> Vec<Finding> {
        let mut audit = Audit { table: self, path: Vec::new(), found: Vec::new() };
        if !self.is_empty() {
            audit.check_value(value);
        }
        audit.found
    }

    /// Finds the names of the old storage in a text, in order, and decides what happens to each.
    fn for_each_old_name<'t>(
        &'t self,
        before: &Neighbour<'_>,
        text: &str,
        after: &Neighbour<'_>,
        mut visit: impl FnMut(Range<usize>, Action<'t>),
    ) {
        // Only an empty table has no common ending, and it has no old names either.
        let Some(common_ending) = self.common_ending() else { return };

        // The text is searched for the ending that all names share. At each hit, the names that end there are tried.
        let mut hit_end = 0;
        while let Some(distance_to_hit) =
            text.as_bytes().get(hit_end..).and_then(|rest| common_ending.find(rest))
        {
            hit_end += distance_to_hit + common_ending.needle().len();
            let text_up_to_hit_end = text.as_bytes().get(..hit_end).unwrap_or_default();
            // Several old names may end here, if one is the end of another. `decide` then accepts only the name that is
            // complete, by the characters before it.
            for redirection in &self.redirections {
                if !text_up_to_hit_end.ends_with(redirection.from.as_bytes()) {
                    continue;
                }
                let range = hit_end - redirection.from.len()..hit_end;
                if let Some(action) =
                    decide(&self.known_assets(), redirection, before, text, after, range.clone())
                {
                    visit(range, action);
                }
            }
        }
    }

    /// Returns a copy of a recorded value in which the names of the old storage are replaced, or `None` if nothing is
    /// replaced. Unlike `rewrite`, this takes a value that is already evaluated.
    ///
    /// The plan uses the copy to find out whether a resource changes only because its assets have moved. For example,
    /// the record of a function has the old bucket in `Code`, and the template has cdkd's bucket with the same key.
    pub fn repoint(&self, value: &Value) -> Option<Value> {
        if self.is_empty() {
            return None;
        }
        let mut repointed = value.clone();
        let mut is_changed = false;
        edit_strings(&mut repointed, &mut |text| {
            // An evaluated text is complete, so it has no neighbours.
            let replaced_names = self.redirect(text, &Neighbour::NOTHING, &Neighbour::NOTHING, |_kept| ());
            is_changed |= !replaced_names.is_empty();
        });
        is_changed.then_some(repointed)
    }

    /// Replaces the names of the old storage in a text. Returns one entry for each name that it has replaced.
    /// `on_kept` is called with every reference that stays unchanged.
    pub(super) fn redirect(
        &self,
        text: &mut String,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
        mut on_kept: impl FnMut(String),
    ) -> Vec<ReplacedName> {
        let mut replacements = Vec::new();
        self.for_each_old_name(before, text, after, |range, action| match action {
            Action::Redirect(redirection) => replacements.push((range, redirection)),
            Action::Keep(reference) => on_kept(reference),
        });
        // Replacing from the end keeps the ranges of earlier names valid.
        for (range, redirection) in replacements.iter().rev() {
            text.replace_range(range.clone(), &redirection.to);
        }
        replacements
            .into_iter()
            .map(|(old_range, redirection)| ReplacedName { old_range, new_length: redirection.to.len() })
            .collect()
    }
}

/// A name of the old storage that has been replaced in a text.
pub(super) struct ReplacedName {
    /// Where the name was before any replacement.
    pub old_range: Range<usize>,
    /// The length of the name that has replaced it.
    pub new_length: usize,
}

/// Walks through a value and collects the texts that still name the old storage. `path` leads to the current part.
struct Audit<'v> {
    table: &'v AssetRedirections,
    path: Vec<Segment<'v>>,
    found: Vec<Finding>,
}

enum Segment<'v> {
    Key(&'v str),
    Index(usize),
}

impl<'v> Audit<'v> {
    fn check_value(&mut self, value: &'v Value) {
        match value {
            Value::String(text) => self.check_text(text),
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Segment::Index(index));
                    self.check_value(item);
                    self.path.pop();
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.path.push(Segment::Key(key));
                    self.check_value(field);
                    self.path.pop();
                }
            }
            _ => {}
        }
    }

    /// Adds a finding for each name of the old storage that a text should no longer have.
    fn check_text(&mut self, text: &str) {
        self.table.for_each_old_name(&Neighbour::NOTHING, text, &Neighbour::NOTHING, |_, action| {
            // The value is final, so a name that would be redirected is one that the rewrite has missed.
            let Action::Redirect(redirection) = action else { return };
            let path = self.path.iter().map(|segment| match segment {
                Segment::Key(key) => (*key).to_owned(),
                Segment::Index(index) => index.to_string(),
            });
            self.found.push(Finding {
                path: path.collect(),
                from: redirection.from.clone(),
                to: redirection.to.clone(),
            });
        });
    }
}

/// Returns the buckets and repositories in the manifests that have to be redirected: those with a default name of `cdk
/// bootstrap`, in the account and region of the stack. A name occurs once for each of its assets, with its placeholders
/// filled.
fn bootstrap_destinations(
    manifests: &[AssetManifest],
    placeholders: &Placeholders,
) -> Vec<(StorageKind, String)> {
    let mut destinations = Vec::new();
    let mut add_if_redirected = |kind: StorageKind, name: &str, region: Option<&str>| {
        let name = placeholders.fill(name);
        if is_in_own_region(placeholders, region) && is_bootstrap_default(kind, &name, placeholders) {
            destinations.push((kind, name));
        }
    };

    for manifest in manifests {
        for destination in manifest.files.values().flat_map(|file| file.destinations.values()) {
            add_if_redirected(StorageKind::Bucket, &destination.bucket, destination.access.region.as_deref());
        }
        for destination in manifest.images.values().flat_map(|image| image.destinations.values()) {
            add_if_redirected(
                StorageKind::Repository,
                &destination.repository,
                destination.access.region.as_deref(),
            );
        }
    }
    destinations
}

/// Whether a destination is in the region of the stack, as one that names no region is. Upper and lower case do not
/// matter (requirement A15).
fn is_in_own_region(placeholders: &Placeholders, region: Option<&str>) -> bool {
    region.is_none_or(|region| placeholders.fill(region).eq_ignore_ascii_case(placeholders.region.as_str()))
}

/// Whether `cdk bootstrap` would give storage of this account and region this name by default.
fn is_bootstrap_default(kind: StorageKind, name: &str, placeholders: &Placeholders) -> bool {
    let Some((account, region)) = bootstrap_environment(kind, name) else { return false };
    account == placeholders.account.as_str() && region == placeholders.region.as_str()
}

/// Returns the account and the region in a name that `cdk bootstrap` gives storage by default:
/// `cdk-<qualifier>-assets-<account>-<region>` or `cdk-<qualifier>-container-assets-<account>-<region>`. A
/// qualifier has 1 to 10 of the characters `[a-z0-9_-]` (requirement A11).
pub(crate) fn bootstrap_environment(kind: StorageKind, name: &str) -> Option<(&str, &str)> {
    let infix = match kind {
        StorageKind::Bucket => "-assets-",
        StorageKind::Repository => "-container-assets-",
    };
    let (qualifier, environment) = name.strip_prefix("cdk-")?.rsplit_once(infix)?;
    let (account, region) = environment.split_once('-')?;
    let is_account = account.len() == 12 && account.bytes().all(|c| c.is_ascii_digit());
    let is_default_name = is_qualifier(qualifier) && is_account && region.parse::<Region>().is_ok();
    is_default_name.then_some((account, region))
}

/// Whether a text can be the qualifier in a name of `cdk bootstrap`, as `hnb659fds` is.
pub(crate) fn is_qualifier(text: &str) -> bool {
    (1..=10).contains(&text.len())
        && text.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'_' || c == b'-')
}

impl MovedAssets for AssetRedirections {
    fn check_references(&self, value: &Node, location: &dyn Fn() -> TemplateLocation) -> crate::Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        // An unknown part of a text becomes `_`, which counts as a character of a name. So an old name that touches an
        // unknown part looks like a longer name, and is not reported.
        let found = self.audit(&value.with_underscores_for_unknowns());
        Error::all(found.iter().map(|finding| finding.error(location())).collect())
    }

    fn repointed(&self, value: &Value) -> Option<Value> {
        self.repoint(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assets::testing::{here, manifest, storage, table};
    use serde_json::json;

    fn redirected_bucket(bucket: &str, region: Option<&str>) -> String {
        let mut destination = json!({"bucketName": bucket, "objectKey": "pre/fix/k.zip"});
        if let Some(region) = region {
            destination["region"] = json!(region);
        }
        let manifest = manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
        let location = here();
        let table = AssetRedirections::new(
            std::slice::from_ref(&manifest),
            &keys([&manifest], location.here()),
            location.here(),
            Some(&storage()),
        );
        let (bucket, key) = table.bucket_and_key(bucket, "pre/fix/k.zip", region);
        assert_eq!(key, "pre/fix/k.zip");
        assert_eq!(table.is_empty(), bucket != storage().bucket, "{bucket}");
        bucket
    }

    #[test]
    fn a11_a15_only_default_storage_of_this_account_and_region_is_redirected() {
        let ours = "cdkd-assets-123456789012-eu-west-1";
        let table = [
            // The qualifier may be the default or another one. It may contain `-` and `_` and has at most ten
            // characters.
            ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
            ("cdk-hnb659fds-assets-123456789012-${AWS::Region}", None, ours),
            ("cdk-hnb659fds-assets-${AWS::AccountId}-eu-west-1", None, ours),
            ("cdk-hnb659fds-assets-123456789012-eu-west-1", None, ours),
            ("cdk-adhoc-v1-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
            ("cdk-a_b-c-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
            ("cdk-x-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
            ("cdk-0123456789-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
            ("cdk-0123456789a-assets-1-r", None, "cdk-0123456789a-assets-1-r"),
            ("cdk--assets-123456789012-eu-west-1", None, "cdk--assets-123456789012-eu-west-1"),
            ("cdk-Abc-assets-123456789012-eu-west-1", None, "cdk-Abc-assets-123456789012-eu-west-1"),
            // The region may be written out, in upper or lower case.
            ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", Some("EU-WEST-1"), ours),
            ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", Some("${AWS::Region}"), ours),
            // Storage in another region or account is not redirected.
            (
                "cdk-hnb659fds-assets-${AWS::AccountId}-us-east-1",
                Some("us-east-1"),
                "cdk-hnb659fds-assets-123456789012-us-east-1",
            ),
            (
                "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}",
                Some("us-east-1"),
                "cdk-hnb659fds-assets-123456789012-eu-west-1",
            ),
            (
                "cdk-hnb659fds-assets-999999999999-${AWS::Region}",
                None,
                "cdk-hnb659fds-assets-999999999999-eu-west-1",
            ),
            // Names that a user has chosen, and those of AppStagingSynthesizer, are not redirected.
            ("my-assets", None, "my-assets"),
            ("my-${AWS::Partition}-assets", None, "my-aws-assets"),
            ("cdk-myapp-staging-123456789012-eu-west-1", None, "cdk-myapp-staging-123456789012-eu-west-1"),
            (
                "cdk-hnb659fds-assets-123456789012-eu-west-1-backup",
                None,
                "cdk-hnb659fds-assets-123456789012-eu-west-1-backup",
            ),
        ];
        for (bucket, region, expected) in table {
            assert_eq!(redirected_bucket(bucket, region), expected, "{bucket} {region:?}");
        }
    }

    #[test]
    fn a11_destinations_of_every_synthesizer_of_cdk() {
        let ours = storage().bucket;
        let table = [
            // DefaultStackSynthesizer and CliCredentialsStackSynthesizer use the same bucket, with and
            // without a role.
            (
                json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k",
                "assumeRoleArn": "arn:${AWS::Partition}:iam::${AWS::AccountId}:role/cdk-hnb659fds-file-publishing-role"}),
                Some(ours.as_str()),
            ),
            (
                json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k"}),
                Some(ours.as_str()),
            ),
            // A role of another account does not mean that the bucket belongs to this account (A31).
            (
                json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k",
                "assumeRoleArn": "arn:aws:iam::999999999999:role/x"}),
                Some(ours.as_str()),
            ),
            // `bucketPrefix` only changes the key (A9).
            (
                json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "team/k"}),
                Some(ours.as_str()),
            ),
            // These come from AppStagingSynthesizer, from `fileAssetsBucketName`, and from a stack of another
            // account.
            (
                json!({"bucketName": "cdk-app-staging-${AWS::AccountId}-${AWS::Region}", "objectKey": "deploy-time/k"}),
                None,
            ),
            (json!({"bucketName": "team-assets", "objectKey": "k"}), None),
            (json!({"bucketName": "cdk-hnb659fds-assets-999999999999-eu-west-1", "objectKey": "k"}), None),
        ];
        let location = here();
        for (destination, expected) in table {
            let manifest =
                manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
            let table = AssetRedirections::new(
                std::slice::from_ref(&manifest),
                &keys([&manifest], location.here()),
                location.here(),
                Some(&storage()),
            );
            let to = &manifest.files["a"].destinations["d"];
            let (bucket, key) = table.bucket_and_key(&to.bucket, &to.key, to.access.region.as_deref());
            assert_eq!((bucket == ours, key), (expected.is_some(), to.key.clone()), "{destination}");
        }
        // BootstraplessSynthesizer has no asset manifest.
        assert!(AssetRedirections::new(&[], &Keys::default(), location.here(), Some(&storage())).is_empty());
    }

    #[test]
    fn a11_urls_and_arns_of_every_partition_are_redirected() {
        let account: Account = "123456789012".parse().unwrap();
        for region in [
            "us-east-1",
            "cn-north-1",
            "us-gov-west-1",
            "us-iso-east-1",
            "us-isob-east-1",
            "eu-isoe-west-1",
            "us-isof-south-1",
            "eusc-de-east-1",
        ] {
            let region: Region = region.parse().unwrap();
            let partition = region.partition().name;
            let suffix = region.partition().url_suffix;
            let destination = json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k.zip"});
            let manifest =
                manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
            let here = DeployTarget { account: &account, region: &region };
            let table = AssetRedirections::new(
                std::slice::from_ref(&manifest),
                &keys([&manifest], here),
                here,
                Some(&storage()),
            );
            let from = format!("cdk-hnb659fds-assets-123456789012-{region}");
            for form in [
                format!("https://{{}}.s3.{region}.{suffix}/k.zip"),
                format!("https://{{}}.s3-{region}.{suffix}/k.zip"),
                format!("https://s3.{region}.{suffix}/{{}}/k.zip"),
                format!("arn:{partition}:s3:::{{}}/k.zip"),
                "s3://{}/k.zip".to_owned(),
            ] {
                let moved = table.repoint(&json!(form.replace("{}", &from)));
                assert_eq!(moved, Some(json!(form.replace("{}", &storage().bucket))), "{form}");
            }
        }
    }

    #[test]
    fn a22_without_a_marker_nothing_is_redirected() {
        let bucket = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
        let manifest = manifest(&json!({
            "a": {"source": {"path": "a"}, "destinations": {"d": {"bucketName": bucket, "objectKey": "k"}}},
        }));
        let location = here();
        let table = AssetRedirections::new(
            std::slice::from_ref(&manifest),
            &keys([&manifest], location.here()),
            location.here(),
            None,
        );
        assert!(table.is_empty());
        let address = table.bucket_and_key(bucket, "k", None);
        assert_eq!(address, ("cdk-hnb659fds-assets-123456789012-eu-west-1".to_owned(), "k".to_owned()));
        let named = json!({"Bucket": address.0});
        assert_eq!(table.audit(&named), []);
        assert_eq!(table.repoint(&named), None);
    }

    #[test]
    fn a27_the_audit_finds_names_of_the_old_storage_except_those_left_on_purpose() {
        let bucket = "cdk-hnb659fds-assets-123456789012-eu-west-1";
        let mut table = table();
        table.keep(format!("{bucket}/latest/x.json"));
        let table: AssetRedirections = serde_json::from_value(json!(table)).unwrap();
        let value = json!({
            "Code": {"S3Bucket": bucket, "S3Key": "k"},
            "List": ["a", format!("s3://{bucket}/k.zip"), {"Deep": format!("arn:aws:s3:::{bucket}/*")}],
            "Other": format!("{bucket}-backup"),
            "Mine": format!("my-{bucket}"),
            "Dotted": format!("{bucket}.backup"),
            "Left": format!("s3://{bucket}/latest/x.json"),
            "LeftUrl": format!("https://{bucket}.s3.eu-west-1.amazonaws.com/latest/x.json?a=b"),
            "NotLeft": format!("s3://{bucket}/latest/x.json.bak"),
            "Image": "123456789012.dkr.ecr.eu-west-1.amazonaws.com/cdk-hnb659fds-container-assets-123456789012-eu-west-1:t",
        });
        let found: Vec<String> = table.audit(&value).iter().map(|finding| finding.path.join(".")).collect();
        assert_eq!(found, ["Code.S3Bucket", "List.1", "List.2.Deep", "NotLeft", "Image"]);
        let error = table.audit(&value)[1]
            .error(TemplateLocation::stack("Web").at("Fn").down("Resources").down("Fn"));
        assert_eq!(error.code(), Code::UnrewrittenAssetReference);
        assert_eq!(error.details()["path"], "Resources.Fn.List.1");
        assert!(error.message().contains(bucket), "{error}");
    }

    #[test]
    fn a29_only_names_of_the_old_storage_are_replaced_in_values_of_the_last_deploy() {
        let table = table();
        let before = json!({"Content": {"S3Bucket": "cdk-hnb659fds-assets-123456789012-eu-west-1", "S3Key": "k"}, "Size": 1});
        let moved =
            json!({"Content": {"S3Bucket": "cdkd-assets-123456789012-eu-west-1", "S3Key": "k"}, "Size": 1});
        assert_eq!(table.repoint(&before), Some(moved.clone()));
        assert_eq!(table.repoint(&moved), None);
        assert_eq!(table.repoint(&json!(["a", 1, null])), None);
    }
}
