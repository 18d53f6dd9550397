//! Repairs [exposed credentials](cdkd_core::repair::exposed_credentials): credentials that a custom resource returned,
//! and that are in its state record as plaintext attributes. The record has the only copy, so a scrub cannot simply
//! remove them.
//!
//! They are moved to the resource's *attribute store*, a secret that cdkd manages, and the record gets references to
//! it. The regular search then finds any other copies.

use cdkd_aws::Invocation;
use cdkd_aws::secrets::SecretReader;
use cdkd_aws::store::stack::Session;
use cdkd_core::Result;
use cdkd_core::address::ResourceAddress;
use cdkd_core::drift::secrets::secrets_of;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::custom_attributes::Response;
use cdkd_core::provider::exposed_attributes::exposed_in;
use cdkd_core::repair::exposed_credentials::{uses_of_exposed, with_concealed_attributes};
use cdkd_core::run::Run;
use cdkd_core::schema::is_custom;
use cdkd_core::scrub::evidence::declared_outputs;
use cdkd_core::scrub::inventory::Kind;
use cdkd_core::scrub::record::has_custom_resources;
use cdkd_core::scrub::template::literal_references;
use cdkd_core::secrets::attribute_store::{self, KeptResponse};
use cdkd_core::secrets::redactor::SecretFlow;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::value::Secret;

use crate::documents::Body;

/// Moves a stack's exposed credentials, and returns the references to them. `bodies` are the stack's documents.
/// `documents/mod.rs` calls this when it reads a stack, before the search. A dry run moves nothing.
pub(crate) async fn repair_exposed_credentials(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    bodies: &[Body],
) -> Result<Vec<Secret>> {
    if run.dry_run {
        return Ok(Vec::new());
    }

    let reader = SecretReader::new(invocation, run, &key.region, &Record::new(key));

    // Check without the lock first, because few stacks need the repair.
    if !needs_repair(bodies, &invocation.settings.prefix, &reader).await? {
        return Ok(Vec::new());
    }

    Box::pin(Session::with_own_lock_when_free(invocation, run, key, async |session| {
        move_credentials_under_lock(session, &reader).await
    }))
    .await
}

/// Whether a current record among `bodies` has a custom resource that exposes a credential.
async fn needs_repair(bodies: &[Body], prefix: &str, reader: &SecretReader) -> Result<bool> {
    let mut any_is_exposed = false;
    for (object, body) in bodies {
        if !object.current || !has_custom_resources(body) {
            continue;
        }
        // The repair rewrites a record, so it cannot apply to another document, or to a record that cannot be parsed.
        let Some(Kind::Record(key)) = Kind::classify(&object.key, prefix) else { continue };
        let Ok(record) = Record::parse(body, &key) else { continue };

        // A record without the section `deploy` belongs to another tool, and is not repaired. That tool would not
        // resolve a reference in an attribute, and would send it to AWS as literal text.
        if record.deploy().is_some() {
            any_is_exposed |= !exposing_resources(&key, &record, reader).await?.is_empty();
        }
    }
    Ok(any_is_exposed)
}

/// Describes which secrets can have reached a custom resource, and so are masked in its attributes. Its handler may
/// read any secret of its stack and return it (`reads_secrets`).
///
/// A value that is public anyway is not masked, even if it equals a field of a secret. For example, a secret's field
/// `host` may equal an output of the stack (`shown_in_outputs`) or a physical id (`visible`).
fn secret_flow(key: &RecordKey, record: &Record, state: &ResourceState) -> SecretFlow {
    let mut flow = SecretFlow {
        reads_secrets: true,
        shown_in_outputs: declared_outputs(key, record),
        ..SecretFlow::default()
    };

    // The record has the physical ids and the resource's properties in plain text anyway.
    for (_, resource) in record.resource_states() {
        flow.visible.add(resource.id());
    }
    flow.visible.add(&state.properties().to_string());
    flow
}

/// Returns the custom resources whose attributes expose a credential in plain text. Either an attribute is named like a
/// credential, or it repeats the value of a secret that the stack uses.
async fn exposing_resources(
    key: &RecordKey,
    record: &Record,
    reader: &SecretReader,
) -> Result<Vec<ResourceAddress>> {
    let mut addresses = Vec::new();
    for (address, state) in record.resource_states() {
        if !is_custom(state.type_name()) || state.attributes().is_empty() {
            continue;
        }

        // The redactor can only mask the secrets that the reader has read. They are read inside the loop, so a stack
        // without such a resource reads none. The `minted` secrets, which AWS has generated, are left out.
        for secret in secrets_of(record).iter().filter(|secret| secret.minted.is_none()) {
            reader.try_read([secret]).await?;
        }

        // The attributes repeat a secret if masking changes them.
        let attributes = state.attributes().into();
        let no_desired_value = None;
        let masked =
            reader.redactor_for(&secret_flow(key, record, state)).value(&attributes, no_desired_value);
        let repeats_secret = masked != attributes;
        if repeats_secret || !exposed_in(record, address, state).is_empty() {
            addresses.push(address.clone());
        }
    }
    Ok(addresses)
}

/// Moves the credentials, and saves the record. The caller holds the stack's lock.
async fn move_credentials_under_lock(session: &Session, reader: &SecretReader) -> Result<Vec<Secret>> {
    let Session { run, key, .. } = session;
    let mut records = session.read_records().await?;

    let mut new_references = Vec::new();
    for address in exposing_resources(key, &records.record, reader).await? {
        let Some(state) = records.record.resource(&address) else { continue };

        // A resource that has no attribute store yet gets a new one. The name is derived from the stack, the resource
        // and its last response, so that a retry finds the same store.
        let new_store_name = attribute_store::new_store_name(&format!(
            "{key} {} {}",
            state.id(),
            state.response_id().unwrap_or(&address)
        ));
        // The recorded attributes are treated like a new response of the handler. No call has produced it, so the
        // client token `call` is empty.
        let response = Response {
            state: &state,
            used: &uses_of_exposed(&records.record, &state),
            kept_response: KeptResponse {
                call: "",
                store: state.attribute_store().unwrap_or(&new_store_name),
            },
            execution: &run.execution,
        };

        // This writes the credentials to the store, and returns the attributes with references in their place.
        let flow = secret_flow(key, &records.record, &state);
        let concealed = reader.conceal_data(state.attributes().into(), &flow, &response).await?;
        new_references.extend(literal_references(concealed.to_string().as_bytes()));

        // The references replace the credentials in this resource, and in those that use them.
        let attributes = concealed.as_object().cloned().unwrap_or_default();
        let changes = with_concealed_attributes(&records.record, &address, attributes);
        session.change(&mut records, changes).await?;
    }

    records.save().await?;
    Ok(new_references)
}
