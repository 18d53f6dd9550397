//! Removes the plaintext secrets that a scrub has found. A current object is rewritten without them, under the stack's
//! lock if it belongs to a stack. Old S3 versions that contain secrets are deleted.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::Session;
use cdkd_aws::store::{Condition, Object, Written};
use cdkd_core::digest::Digest;
use cdkd_core::name::RecordKey;
use cdkd_core::run::Run;
use cdkd_core::scrub::inventory::{Kind, Owner, StoredObject};
use cdkd_core::scrub::report::Examined;
use cdkd_core::state::lock::Liveness;
use cdkd_core::{Code, Error, Result};

use crate::knowledge::Knowledge;

/// Removes the secrets from objects. What cannot be removed now is left for the next search, with a warning.
///
/// Fails with `StackLocked` while another run works on the stack, and with `StateConflict` if another writer was faster.
pub(crate) async fn remove(
    invocation: &Invocation,
    run: &Run,
    objects: &[StoredObject],
    knowledge: &Knowledge,
    examined: &mut Examined,
) -> Result<()> {
    // Only the state bucket keeps versions. The other objects are documents of runs.
    let (in_state_bucket, in_runs_bucket): (Vec<&StoredObject>, Vec<_>) =
        objects.iter().partition(|object| object.version.is_some());
    for object in in_runs_bucket {
        rewrite_run_document(invocation, run, object, knowledge, examined).await?;
    }

    // Nobody reads old versions, so they can be deleted while a run works on the stack.
    let (current, old): (Vec<&StoredObject>, Vec<_>) =
        in_state_bucket.into_iter().partition(|object| object.current);
    let mut to_delete: BTreeSet<(String, String)> = old.into_iter().filter_map(key_and_version).collect();

    // A current object is rewritten under the lock of its stack. The other kind of owner is a run, whose documents
    // are all in the runs bucket.
    if let Owner::Stack(key) = &examined.owner
        && !current.is_empty()
    {
        to_delete.extend(rewrite_locked(invocation, run, key, &current, knowledge).await?);
    }

    examined.removed_versions += delete_old_versions(invocation, &to_delete).await?;
    Ok(())
}

/// Rewrites a document of a run, or postpones that with a warning if the run is in progress.
async fn rewrite_run_document(
    invocation: &Invocation,
    scrub_run: &Run,
    object: &StoredObject,
    knowledge: &Knowledge,
    examined: &mut Examined,
) -> Result<()> {
    let kind = Kind::classify(&object.key, &invocation.settings.prefix);
    if let Some(Kind::Run(name) | Kind::StackOfRun { run: name, .. }) = kind
        && is_in_progress(invocation, scrub_run, &name).await?
    {
        examined.postponed = true;
        examined.warnings.push(format!(
            "`{}` was skipped, because it belongs to a run that is in progress; the next scrub scans it",
            object.key
        ));
        return Ok(());
    }

    rewrite(invocation, &invocation.settings.runs_bucket, object, knowledge).await?;
    Ok(())
}

/// Deletes versions from the state bucket, each given by its key and its version id. Returns how many it has deleted.
///
/// A version that is current is never deleted, so the versions are listed again first. That matters if the bucket's
/// versioning is suspended: a rewritten object then has the same version id as the one that it replaced, and deleting
/// that id would delete the new content.
async fn delete_old_versions(
    invocation: &Invocation,
    versions: &BTreeSet<(String, String)>,
) -> Result<usize> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;

    let keys: BTreeSet<&String> = versions.iter().map(|(key, _)| key).collect();
    let mut current_versions = BTreeSet::new();
    for key in keys {
        let note_if_current = |object: StoredObject| {
            if object.current {
                current_versions.extend(key_and_version(&object));
            }
        };
        store.all_versions(bucket, key, note_if_current).await?;
    }

    let old_versions: Vec<_> = versions.difference(&current_versions).cloned().collect();
    store.remove_versions(bucket, &old_versions).await?;
    Ok(old_versions.len())
}

/// Returns the key and the version id of an object.
fn key_and_version(object: &StoredObject) -> Option<(String, String)> {
    Some((object.key.clone(), object.version.clone()?))
}

/// Writes the current objects of a stack anew, under its lock. Returns the versions that the caller has to delete
/// unless they are still current. A revision is never rewritten, and goes to `remove_revision` instead.
async fn rewrite_locked(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    objects: &[&StoredObject],
    knowledge: &Knowledge,
) -> Result<Vec<(String, String)>> {
    Session::with_own_lock_when_free(invocation, run, key, async |_| {
        let mut replaced = Vec::new();
        for object in objects {
            if let Some(Kind::Revision(_)) = Kind::classify(&object.key, &invocation.settings.prefix) {
                remove_revision(invocation, key, object, knowledge).await?;
                continue;
            }

            // Another version may have been written since the listing. Then both that one and the listed one are replaced.
            let bucket = &invocation.settings.state_bucket;
            if let Some(version) = rewrite(invocation, bucket, object, knowledge).await? {
                replaced.push((object.key.clone(), version));
            }
            replaced.extend(key_and_version(object));
        }
        Ok(replaced)
    })
    .await
}

/// Reads an object again, and writes it anew if it still has secrets that can be replaced. Returns the id of the
/// version that was replaced. Returns `None` if nothing was written, or if the bucket keeps no versions.
async fn rewrite(
    invocation: &Invocation,
    bucket: &str,
    object: &StoredObject,
    knowledge: &Knowledge,
) -> Result<Option<String>> {
    let store = &invocation.aws.store;
    let Some(current) = store.get(bucket, &object.key).await? else { return Ok(None) };
    let Some(kind) = Kind::classify(&object.key, &invocation.settings.prefix) else { return Ok(None) };
    let Some(new_body) = knowledge.clean(&kind, object, &current.body)?.new_body else { return Ok(None) };
    overwrite(invocation, bucket, &object.key, current, new_body).await
}

/// Deletes an earlier revision (the stored templates of a deploy) that contains a secret. It is not rewritten, because
/// with a reference in place of the value, a rollback could deploy a different value.
async fn remove_revision(
    invocation: &Invocation,
    key: &RecordKey,
    object: &StoredObject,
    knowledge: &Knowledge,
) -> Result<()> {
    let Some(revision) = invocation.aws.store.get(&invocation.settings.state_bucket, &object.key).await?
    else {
        return Ok(());
    };
    let cleaned = knowledge.clean(&Kind::Revision(key.clone()), object, &revision.body)?;
    let has_replaceable_secret = cleaned.new_body.is_some();
    if !has_replaceable_secret {
        return Ok(());
    }

    // The deployed revision has to stay. The record is read again, because a run may have deployed this revision since
    // it was examined.
    let record = invocation.state.records().read(key).await?;
    let deployed_revision = record.and_then(|found| found.record.deploy()?.revision);
    if deployed_revision == Some(Digest::compute(&revision.body)) {
        return Ok(());
    }

    let revisions = invocation.state.revisions(key);
    let all_revisions = revisions.list().await?;
    revisions.delete(all_revisions.iter().filter(|listed| listed.key == object.key)).await
}

/// Replaces the object `object_as_read`, unless it has changed since. Returns the id of the replaced version, if it has one.
async fn overwrite(
    invocation: &Invocation,
    bucket: &str,
    object_key: &str,
    object_as_read: Object,
    body: Vec<u8>,
) -> Result<Option<String>> {
    match invocation.aws.store.put(bucket, object_key, body, Condition::Matches(&object_as_read.etag)).await?
    {
        Written::Yes(_) => Ok(object_as_read.version),
        Written::ConditionFailed | Written::Gone => Err(Error::new(
            Code::StateConflict,
            format!(
                "the secrets in `{object_key}` were not removed, because something else changed \
                the file during the scrub"
            ),
        )
        .hint("run the scrub again")),
    }
}

/// Whether a deploy or a destroy with this name is running. Their ARNs are derived from that of `scrub_run`.
async fn is_in_progress(invocation: &Invocation, scrub_run: &Run, name: &str) -> Result<bool> {
    // A name with `~` belongs to a dry run and not to an execution. Nothing is lost if rewriting its documents makes it
    // fail.
    if name.contains('~') {
        return Ok(false);
    }

    // The ARN of an execution ends with `:cdkd-{operation}:{name}`. The name does not say which state machine has run,
    // so both are asked.
    let Some((arn_prefix, _)) = scrub_run.execution.rsplit_once(":cdkd-") else { return Ok(false) };
    for operation in ["deploy", "destroy"] {
        let execution = format!("{arn_prefix}:cdkd-{operation}:{name}");
        if invocation.aws.executions.liveness(&execution).await? == Liveness::Running {
            return Ok(true);
        }
    }
    Ok(false)
}
