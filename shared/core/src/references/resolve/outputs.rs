//! Looks up the value of an `Fn::GetStackOutput`. It names its stack, so it needs neither the index nor a `Resolver`.
//! Start at [`output`].

use super::FoundValue;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::state::Record;
use crate::text::abridged;

/// Finds an output that the stack `reader` reads with `Fn::GetStackOutput` in its own account. Returns
/// `Ok(None)` if the source has no record. CloudFormation may have the output then.
///
/// # Errors
/// - Returns [`Code::InvalidIntrinsic`] if a stack reads its own output (requirement G2).
/// - Returns [`Code::OutputNotFound`] if the record has no such output. The error lists those that it has,
///   and CloudFormation is not asked (requirement E33).
pub fn output(
    reader: &RecordKey,
    source: &RecordKey,
    name: &str,
    record: Option<&Record>,
) -> Result<Option<FoundValue>> {
    if reader == source {
        return Err(Error::new(
            Code::InvalidIntrinsic,
            format!("`Fn::GetStackOutput` reads output `{name}` of {reader}, the stack that contains it"),
        )
        .hint("use `Ref` or `Fn::GetAtt` inside a stack"));
    }
    let Some(record) = record else { return Ok(None) };
    Ok(Some(output_in_record(source, name, record)?))
}

/// Finds an output in the record of a stack, which may be in any account. Unlike [`output`], it needs a record, and
/// does not check whether the stack reads its own output.
///
/// # Errors
/// Returns [`Code::OutputNotFound`] if the record has no such output, or if a run is taking it away.
pub fn output_in_record(source: &RecordKey, name: &str, record: &Record) -> Result<FoundValue> {
    let unavailable =
        |why: &str| output_not_found(source, &name.into(), format!("{source} has no output `{name}`: {why}"));

    if record.is_being_destroyed() {
        return Err(unavailable(
            "the stack is being destroyed. If you still need the output, deploy that stack again once \
             the destroy has stopped; otherwise remove the `Fn::GetStackOutput` that reads it",
        ));
    }
    let withdrawing = record.withdrawing();
    if withdrawing.contains_key(name) {
        return Err(unavailable(
            "a deploy or destroy of that stack has started to remove the output. If you still need the \
             output, deploy that stack again with it; otherwise remove the `Fn::GetStackOutput` that \
             reads it",
        ));
    }

    let mut outputs = record.outputs();
    // The error below lists the outputs, and must not offer those that are being removed.
    outputs.retain(|name, _| !withdrawing.contains_key(name));
    match outputs.shift_remove(name) {
        Some(value) => {
            // The index lists only exports, and an output is not looked up in it.
            let needs_index_patch = false;
            Ok(FoundValue::from_record(source, record, &name.into(), value, needs_index_patch))
        }
        None => Err(no_such_output(source, name, outputs.keys().map(String::as_str))),
    }
}

/// Returns the error for an output that a stack does not have. `names` are those that it has.
pub fn no_such_output<'n>(
    source: &RecordKey,
    name: &str,
    names: impl Iterator<Item = &'n str> + Clone,
) -> Error {
    missing_output(source, &name.into(), ": it has", names)
}

/// Returns the error for a missing output. In its message, `lead_in` stands before the list of `names`. It is
/// `": it has"` for a deployed stack, and `planned_stacks.rs` passes another text for a stack of the run.
pub(in crate::references) fn missing_output<'n>(
    source: &RecordKey,
    name: &ExportName,
    lead_in: &str,
    names: impl Iterator<Item = &'n str> + Clone,
) -> Error {
    let quoted: Vec<String> = names.clone().map(|name| format!("`{name}`")).collect();
    let list = if quoted.is_empty() { "none".to_owned() } else { abridged(&quoted, 50, ", ") };
    let error = output_not_found(source, name, format!("{source} has no output `{name}`{lead_in} {list}"));
    error.suggest(name, names)
}

fn output_not_found(source: &RecordKey, name: &ExportName, message: String) -> Error {
    Error::new(Code::OutputNotFound, message)
        .detail("stack", source.stack.as_str())
        .detail("region", source.region.as_str())
        .detail("output", name)
}

/// Returns the error for an `Fn::GetStackOutput` of a stack that has no record and that CloudFormation does not have.
pub fn no_such_stack(source: &RecordKey, name: &str) -> Error {
    output_not_found(
        source,
        &name.into(),
        format!("there is no stack {source}, but `Fn::GetStackOutput` reads its output `{name}`"),
    )
    .hint("deploy that stack first, or in the same deploy")
}
