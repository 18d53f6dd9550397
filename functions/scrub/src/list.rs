//! The action `list`, the first step of a scrub (a search for plaintext secrets in cdkd's state). It lists all stored
//! objects, and groups them into *units*, one per stack or run. It skips the units that an earlier scrub found clean,
//! unless they or their secrets have changed, and divides the rest into batches for `examine`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::edge::batches::{BatchRef, ListPayload, Listed};
use cdkd_aws::secrets::secret_values::SecretValues;
use cdkd_aws::tasks::concurrently;
use cdkd_aws::{Invocation, system};
use cdkd_core::Result;
use cdkd_core::assembly::input::ScrubInput;
use cdkd_core::input::selection::Selection;
use cdkd_core::name::Region;
use cdkd_core::run::{Run, RunOperation};
use cdkd_core::scrub::clean::{self, CleanStacks, SecretVersions};
use cdkd_core::scrub::inventory::{self, Inventory, StoredObject};
use cdkd_core::scrub::steps::{Batch, SearchPlan};

/// How many secrets are asked for new versions at the same time.
const SECRETS_AT_ONCE: usize = 16;

/// Writes a document for each batch and the plan of the scrub, and returns the batches for the state machine.
pub(crate) async fn list(payload: ListPayload, invocation: &Invocation) -> Result<Listed> {
    let input = ScrubInput::parse(&payload.input)?;
    let run =
        Run { dry_run: input.dry_run, ..Run::new(payload.execution, payload.name, RunOperation::Scrub) };
    let began = system::now();

    let inventory = list_stored_objects(invocation).await?;
    input.selection.check_names(inventory.stacks())?;
    let clean_by_region = read_clean_stacks(invocation, inventory.regions()).await?;
    let rotated = rotated_secrets(invocation, &clean_by_region).await;
    // `indexes` are the regions whose export index `finish` has to rebuild. `units` have to be examined, and
    // `unchanged` counts the stacks that are skipped.
    let indexes = inventory.changed_indexes(&input.selection, &clean_by_region);
    let (units, unchanged) =
        inventory.into_changed_units(&input.selection, &clean_by_region, |secret| rotated.contains(secret));

    let documents = invocation.runs.documents(&run);
    let mut batch_digests = Vec::new();
    for (batch, units) in inventory::batches(units).into_iter().enumerate() {
        let document = Batch { execution: run.execution.clone(), units };
        let digest = documents.write_part(&batch.to_string(), &document).await?;
        batch_digests.push(digest);
    }

    let plan = SearchPlan {
        execution: run.execution.clone(),
        dry_run: input.dry_run,
        fail: input.fail,
        all: input.selection == Selection::default(),
        began,
        batches: batch_digests.len(),
        unchanged,
        indexes,
    };

    let run = documents.write(&plan).await?;
    let mut batches = Vec::new();
    for (batch, digest) in batch_digests.into_iter().enumerate() {
        batches.push(BatchRef { run: run.without_documents(), batch, digest });
    }
    Ok(Listed { run, batches })
}

/// Lists everything that is stored for stacks: records, templates and journals in all versions, and the documents of runs.
async fn list_stored_objects(invocation: &Invocation) -> Result<Inventory> {
    let store = &invocation.aws.store;
    let settings = &invocation.settings;
    let bucket = &settings.state_bucket;
    let prefix = &settings.prefix;
    let mut inventory = Inventory::default();
    // The empty folder stands for the records and locks, whose keys begin with the prefix itself.
    for top_folder in ["", "cdkd-templates/", "cdkd-journal/", "cdkd-drift/"] {
        let folder = format!("{top_folder}{prefix}/");
        let add_to_inventory = |object: StoredObject| inventory.add(object, prefix, &settings.region);
        store.all_versions(bucket, &folder, add_to_inventory).await?;
    }

    for object in store.list(&settings.runs_bucket, "runs/").await? {
        let object = StoredObject {
            key: object.key,
            version: None,
            etag: object.etag,
            size: object.size,
            modified: object.modified,
            current: true,
            // `known` means that an earlier scrub has found the object clean. The inventory works that out later.
            known: false,
        };
        inventory.add(object, prefix, &settings.region);
    }
    Ok(inventory)
}

/// Reads which stacks earlier scrubs have found clean, by region.
async fn read_clean_stacks(
    invocation: &Invocation,
    regions: BTreeSet<Region>,
) -> Result<BTreeMap<Region, CleanStacks>> {
    let settings = &invocation.settings;
    let mut clean_by_region = BTreeMap::new();
    for region in regions {
        let object_key = clean::object_key(&settings.prefix, &region);
        let found = invocation.aws.store.get(&settings.state_bucket, &object_key).await?;
        // Without a document that can be used, no stack counts as clean, so all are examined.
        let stacks = found.and_then(|object| CleanStacks::parse(&object.body, &region));
        clean_by_region.insert(region, stacks.unwrap_or_default());
    }
    Ok(clean_by_region)
}

/// Returns the secrets that have a new value since the last scrub. Objects that were clean then may contain the new
/// value.
async fn rotated_secrets(
    invocation: &Invocation,
    clean_by_region: &BTreeMap<Region, CleanStacks>,
) -> BTreeSet<SecretVersions> {
    let stacks = clean_by_region.values().flat_map(|clean| clean.stacks.values());
    let secrets: BTreeSet<&SecretVersions> = stacks.flat_map(|stack| &stack.secrets).collect();
    let values = SecretValues::new(invocation);
    let checks = secrets.iter().map(|&secret| values.has_new_version(secret));
    let answers = concurrently(SECRETS_AT_ONCE, checks).await;

    let mut rotated = BTreeSet::new();
    for (secret, has_new_version) in secrets.into_iter().zip(answers) {
        if has_new_version {
            rotated.insert(secret.clone());
        }
    }
    rotated
}
