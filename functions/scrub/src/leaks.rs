//! Keeps the list of [leaked secrets](cdkd_core::scrub::leaks) that are not rotated yet, and finds the resources that need
//! their new values.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::secrets::secret_values::SecretValues;
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_core::address::StackPath;
use cdkd_core::digest::Digest;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::run::Run;
use cdkd_core::scrub::leaks::{Leak, Leaks};
use cdkd_core::scrub::report::Report;
use cdkd_core::state::Record;
use cdkd_core::{Result, format};
use serde_json::json;

/// Sets `unrotated` and `users` in the report. Unless it is a dry run, this also saves the new list.
pub(crate) async fn follow_up(invocation: &Invocation, run: &Run, report: &mut Report) -> Result<()> {
    let prefix = &invocation.settings.prefix;
    let object_key = Leaks::object_key(prefix);
    let parse = |body: &[u8]| format::read::<Leaks>(body).unwrap_or_default();
    let stored = invocation.aws.store.get(&invocation.settings.state_bucket, &object_key).await?;
    let Leaks { secrets: earlier, users, listing: earlier_listing } =
        stored.map_or_default(|object| parse(&object.body));
    let found = report.secrets();
    if earlier.is_empty() && found.is_empty() {
        return Ok(());
    }

    let found_now: Vec<Leak> = found.iter().map(|secret| Leak::new(secret, &run.name)).collect();
    let is_found_now = |leak: &Leak| found_now.iter().any(|other| other.is_same_secret(leak));
    let values = SecretValues::new(invocation);
    let mut unrotated = Vec::<Leak>::new();
    let new =
        found_now.iter().zip(&found).filter(|(_, secret)| secret.rotated != Some(true)).map(|(leak, _)| leak);
    for leak in earlier.iter().chain(new) {
        if unrotated.iter().any(|listed| listed.is_same_secret(leak)) {
            continue;
        }
        match values.unrotated_version(leak).await {
            Ok(None) if leak.target().is_some() => {}
            Ok(version) => unrotated.push(Leak { version, ..leak.clone() }),
            // In doubt, the secret stays on the list.
            Err(_) => unrotated.push(leak.clone()),
        }
    }

    let records = invocation.catalog.list().await?.records;
    let listing = Some(Digest::compute(json!(records).to_string().as_bytes()));
    if found.is_empty() && unrotated == earlier && listing == earlier_listing {
        (report.unrotated, report.users) = (unrotated, users);
        return Ok(());
    }

    // Any stack may use a secret, also one that has not leaked it.
    let mut generated_by_live_resources = BTreeSet::new();
    let visit = |key: &RecordKey, record: &Record| {
        let root = root_stack_of(key);
        let path = StackPath::below(&root, key).unwrap_or_default();
        let locations = found.iter().flat_map(|secret| &secret.locations);
        let places: Vec<&str> = locations
            .filter(|place| place.object == key.state(prefix))
            .map(|place| place.path.as_str())
            .collect();

        for (address, state) in record.resource_states() {
            let had_plaintext =
                places.iter().any(|place| place.starts_with(&format!("resources.{address}.properties")));
            if had_plaintext || found_now.iter().chain(&unrotated).any(|leak| leak.is_used_by(state)) {
                report.users.insert((root.clone(), path.join(address)));
            }
            let generated = unrotated.iter().filter(|leak| leak.is_generated_by(state));
            generated_by_live_resources.extend(generated.map(|leak| leak.reference.clone()));
        }
    };
    OtherStacks::new(invocation).visit_readable(visit).await?;
    unrotated.retain(|leak| leak.target().is_some() || generated_by_live_resources.contains(&leak.reference));

    if !run.dry_run {
        let merge = async |body: Option<&[u8]>| {
            // Another scrub may have added secrets meanwhile.
            let current = body.map_or_default(parse);
            let is_unknown =
                |leak: &&Leak| !earlier.iter().chain(&unrotated).any(|other| other.is_same_secret(leak));
            let secrets: Vec<Leak> =
                unrotated.iter().chain(current.secrets.iter().filter(is_unknown)).cloned().collect();
            // The users of a found secret that is rotated already do not belong to the list.
            let listing = listing.clone().filter(|_| secrets == unrotated && found.is_empty());
            let leaks = Leaks { secrets, users: report.users.clone(), listing };
            Ok((leaks != current).then(|| format::write(&leaks)))
        };
        invocation.state.change_derived(&object_key, merge).await?;
    }
    report.unrotated = unrotated.into_iter().filter(|leak| !is_found_now(leak)).collect();
    Ok(())
}
