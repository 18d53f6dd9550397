//! Checks that an imported export still exists before the importing stack (the *consumer*) uses its value.
//!
//! The consumer reads the state record of the exporting stack (the *producer*), records the import, and reads the
//! producer's record again. A producer that has begun to remove the export in between has not seen the import, so the
//! consumer has to stop.
//!
//! The consumer's second read compares the value and not only the name, because the producer may have been
//! destroyed and deployed again between the two reads (requirement E25).

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::references::quoted;
use crate::state::Record;
use crate::state::lock::Lock;
use crate::value::strictly_equal;

/// The response when a consumer reads the record of its producer for the second time, with the `ETag` of the
/// first time as `If-None-Match`.
#[derive(Clone, Copy, Debug)]
pub enum Producer<'r> {
    /// S3 has returned 304: the record is still the same.
    NotModified,
    /// S3 has returned 200 with the current record.
    Now(&'r Record),
    /// S3 has returned 404: there is no record any more.
    Gone,
}

/// Checks an export at the consumer's second read, after the import is on record and before the value is first used.
/// `key` names the producer, and `value` is what the first read has found.
///
/// # Errors
/// Returns [`Code::ProducerBeingDestroyedError`] unless the export is still there with the same stored value
/// (requirements E22, E25).
pub(crate) fn recheck_export(
    key: &RecordKey,
    name: &ExportName,
    value: &Value,
    producer: Producer<'_>,
) -> Result<()> {
    let why = match producer {
        Producer::NotModified => return Ok(()),
        Producer::Gone => "that stack was removed from cdkd while this deploy was starting",
        Producer::Now(record) => match record.export(name) {
            Some(now) if strictly_equal(&now, value) => return Ok(()),
            Some(_) => "another deploy changed the value while this one was starting",
            None if record.withdrawing().contains_key(name) => {
                "a deploy or destroy of that stack has started to remove it"
            }
            None => "that stack does not export it any more",
        },
    };
    Err(being_destroyed(key, &[name], why))
}

/// Checks whether another tool is destroying the producer. `lock` is the lock of the producer's
/// [root stack](super::root_stack_of).
///
/// Unlike cdkd, another tool does not note in the record that it is removing exports. So the caller has to read the
/// lock *before* the record. In the other order, a destroy could end between the two reads and go unnoticed. An expired
/// lock still counts, because its owner may be running.
///
/// # Errors
/// Returns [`Code::ProducerBeingDestroyedError`] while another tool destroys the producer.
pub(crate) fn check_producer_lock(key: &RecordKey, names: &[&ExportName], lock: Option<&Lock>) -> Result<()> {
    let Some(lock) = lock else { return Ok(()) };

    // A run of cdkd notes in the record that it is removing exports, so `recheck_export` covers that case.
    let is_held_by_cdkd = lock.execution().is_some();
    if is_held_by_cdkd || lock.operation() != Some("destroy") {
        return Ok(());
    }
    Err(being_destroyed(key, names, &format!("`{}` is destroying the stack", lock.owner())))
}

fn being_destroyed(key: &RecordKey, names: &[&ExportName], why: &str) -> Error {
    Error::new(
        Code::ProducerBeingDestroyedError,
        format!("{} of {key} cannot be imported: {why}", quoted(names.iter().copied())),
    )
    .hint(
        "nothing was deployed with the value. Wait until no deploy or destroy of the exporting stack is \
         in progress, and deploy again. If the export is gone by then, first deploy that stack with \
         the export, or remove the import",
    )
    .detail("producer", key.stack.as_str())
    .detail("producerRegion", key.region.as_str())
    .detail("exports", names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::export_state::{root_stack_of, withdraw};
    use crate::references::testing::{key, producer, record, record_of};
    use crate::state::lock::HOLDS_FOR;
    use serde_json::json;

    #[test]
    fn e22_e25_what_the_second_look_accepts() {
        let value = json!("value-of-X");
        let there = producer("P", &["X", "Y"]);
        let mut withdrawing = there.clone();
        withdraw(&mut withdrawing, [&"X".into()]);
        let changed = record("P", json!({"outputs": {"X": "other"}, "exportNames": ["X"]}));
        let plain = record("P", json!({"outputs": {"X": "value-of-X"}}));
        let old = record_of(8, "P", json!({"outputs": {"X": "value-of-X"}}));
        let table = [
            (Producer::NotModified, None),
            (Producer::Now(&there), None),
            (Producer::Now(&old), None),
            (Producer::Gone, Some("was removed from cdkd")),
            (Producer::Now(&withdrawing), Some("has started to remove it")),
            (Producer::Now(&changed), Some("changed the value")),
            (Producer::Now(&plain), Some("does not export it any more")),
        ];
        for (producer, expected) in table {
            match (recheck_export(&key("P"), &"X".into(), &value, producer), expected) {
                (result, None) => assert_eq!(result, Ok(())),
                (Ok(()), Some(part)) => panic!("{part}"),
                (Err(error), Some(part)) => {
                    assert_eq!(error.code(), Code::ProducerBeingDestroyedError);
                    assert!(error.message().contains(part), "{error}");
                }
            }
        }
    }

    #[test]
    fn a_destroy_of_another_tool_is_seen_by_its_lock() {
        let lock = |operation: &str, execution: &str| {
            let body = format!(
                r#"{{"owner":"ann@host:12","timestamp":1,"expiresAt":{},"operation":"{operation}"{execution}}}"#,
                HOLDS_FOR.as_millis()
            );
            Lock::parse(body.as_bytes(), &key("P")).unwrap()
        };
        assert!(check_producer_lock(&key("P"), &[&"X".into()], None).is_ok());
        assert!(check_producer_lock(&key("P"), &[&"X".into()], Some(&lock("deploy", ""))).is_ok());
        assert!(
            check_producer_lock(&key("P"), &[&"X".into()], Some(&lock("destroy", r#","execution":"arn""#)))
                .is_ok()
        );
        let error = check_producer_lock(&key("P"), &[&"X".into(), &"Y".into()], Some(&lock("destroy", "")))
            .unwrap_err();
        assert_eq!(error.code(), Code::ProducerBeingDestroyedError);
        assert!(
            error.message().contains("`X`, `Y` of P (us-east-1)") && error.message().contains("ann@host:12")
        );
        assert_eq!(root_stack_of(&key("P~C~G")), key("P"));
        assert_eq!(root_stack_of(&key("P")), key("P"));
    }
}
