//! Moves credentials that an earlier version of cdkd has recorded as attributes of custom resources to their attribute stores. The record
//! has the only copy, so they cannot just be removed. Afterwards they are secrets like others, and the search finds their other places.

use cdkd_aws::Invocation;
use cdkd_aws::secrets::SecretReader;
use cdkd_aws::store::stack::Session;
use cdkd_core::Result;
use cdkd_core::address::ResourceAddress;
use cdkd_core::lifecycle::{uses_of_exposed, with_concealed_attributes};
use cdkd_core::name::RecordKey;
use cdkd_core::provider::custom_attributes::Response;
use cdkd_core::run::Run;
use cdkd_core::scrub::inventory::Kind;
use cdkd_core::scrub::template::references;
use cdkd_core::secrets::attribute_store::{self, KeptResponse};
use cdkd_core::secrets::redactor::SecretFlow;
use cdkd_core::state::Record;
use cdkd_core::value::Secret;

use crate::documents::Body;

/// Returns the references to what it has moved. `bodies` are the documents of the stack.
pub(crate) async fn move_credentials(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    bodies: &[Body],
) -> Result<Vec<Secret>> {
    // Another tool would send a reference in an attribute as a text.
    let has_to_change = |(object, body): &Body| match Kind::classify(&object.key, &invocation.settings.prefix)
    {
        Some(Kind::Record(key)) if object.current => Record::parse(body, &key)
            .is_ok_and(|record| record.deploy().is_some() && !exposing(&record).is_empty()),
        _ => false,
    };
    if run.dry_run || !bodies.iter().any(has_to_change) {
        return Ok(Vec::new());
    }

    Box::pin(Session::alone_when_free(invocation, run, key, async |session| move_locked(session).await)).await
}

fn exposing(record: &Record) -> Vec<ResourceAddress> {
    let states = record.resource_states().filter(|(_, state)| !state.exposed_credentials().is_empty());
    states.map(|(address, _)| address.clone()).collect()
}

async fn move_locked(session: &Session) -> Result<Vec<Secret>> {
    let Session { invocation, run, key, .. } = session;
    let mut records = session.record().await?;
    let reader = SecretReader::new(invocation, run, &key.region, &records.record);

    let mut moved = Vec::new();
    for address in exposing(&records.record) {
        let Some(state) = records.record.resource(&address) else { continue };
        let new_store =
            attribute_store::name(&format!("{key} {} {}", state.id(), state.response().unwrap_or(&address)));
        let response = Response {
            state: &state,
            used: &uses_of_exposed(&records.record, &state),
            place: KeptResponse { call: "", store: state.attribute_store().unwrap_or(&new_store) },
            execution: &run.execution,
        };

        let concealed =
            reader.conceal_data(state.attributes().into(), &SecretFlow::default(), &response).await?;
        moved.extend(references(concealed.to_string().as_bytes()));

        let attributes = concealed.as_object().cloned().unwrap_or_default();
        let changes = with_concealed_attributes(&records.record, &address, attributes);
        session.change(&mut records, changes).await?;
    }

    records.save().await?;
    Ok(moved)
}
