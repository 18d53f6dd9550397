//! Answers a person's or a pipeline's question: could this stack (the *producer*) be destroyed, or drop some exports,
//! without breaking another stack? It looks for *consumers*, which import its exports. These can be cdkd stacks, or
//! CloudFormation stacks that import from the *proxy stack* in which cdkd repeats the exports.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::store::records::RecordTree;
use cdkd_core::Result;
use cdkd_core::address::StackPath;
use cdkd_core::name::{ExportName, RecordKey};
use cdkd_core::references::edges::Extract;
use cdkd_core::references::readers::Reader;
use cdkd_core::references::scan::{Intent, Scan, combine_errors, refuse};
use cdkd_core::references::{proxy, readers};
use cdkd_core::run::plan::warning_of_proxy_readers;
use cdkd_core::run::stack::references::intent::destroy_intent;
use cdkd_core::stack_plan::Retained;
use cdkd_core::state::Record;
use cdkd_core::state::tree::extract;
use serde_json::{Value, json};

/// Fails with an error that names the consumers, if there are any. Without `exports`, the whole stack is meant.
pub(crate) async fn scan(
    invocation: &Invocation,
    producer: &RecordKey,
    exports: Option<&[ExportName]>,
) -> Result<Value> {
    let view = View::new(invocation);
    let importers = view.consumers(producer, exports).await?;
    // The empty list stands for the changes of a journal: none are considered.
    let tree = invocation.state.other_records().tree(producer, &[]).await?;
    let merged_root = tree.merged();
    let records: Vec<&Record> = merged_root.iter().chain(tree.nested().map(|(_, record)| record)).collect();

    check_importers(invocation, producer, exports, &importers, &records).await?;
    let mut warnings = warnings_of_unknown_names(producer, exports, &records);
    // This warning names the stacks whose records do not say what they import.
    warnings.extend(importers.warning(producer));

    // Dropping an export deletes no resource, so a question about some exports concerns only their importers.
    let is_whole_stack = exports.is_none();
    if is_whole_stack && let Some(merged_root) = &merged_root {
        check_holders(&view, producer, merged_root, &tree).await?;
        warnings.extend(warning_of_proxy_readers(producer, merged_root));
    }

    // A stack that reads an output with `Fn::GetStackOutput` blocks nothing, and is only listed.
    let extracts_by_region = view.all_extracts().await?;
    let all_stacks: Vec<Extract<'_>> = extracts_by_region.iter().flat_map(|region| region.iter()).collect();
    let readers = if is_whole_stack { readers::for_producer(producer, &all_stacks) } else { Vec::new() };
    warnings.extend(warnings_of_moved_resources(producer, &readers));

    // The list of consumers is always empty here, because any consumer has made one of the checks fail.
    let mut response = json!({ "consumers": [], "warnings": warnings });
    if !readers.is_empty() {
        response["readers"] = json!(readers);
    }
    Ok(response)
}

/// Fails if stacks of cdkd import the exports, or stacks of CloudFormation do so through the proxy stack.
async fn check_importers(
    invocation: &Invocation,
    producer: &RecordKey,
    exports: Option<&[ExportName]>,
    cdkd_importers: &Scan,
    records: &[&Record],
) -> Result<()> {
    let mut proxied_exports = proxy::exports_of(records.iter().copied());
    if let Some(asked) = exports {
        proxied_exports.retain(|name| asked.contains(name));
    }
    let cloudformation_importers = invocation.cloudformation.importers(producer, proxied_exports).await?;

    // The list of withdrawn exports is empty, because this is only a query and no deploy removes any.
    let intent = if exports.is_some() { Intent::Withdraw(&[]) } else { Intent::Destroy };
    let mut errors = Vec::new();
    errors.extend(refuse(producer, cdkd_importers, intent).err());
    errors.extend(proxy::refuse(producer, &cloudformation_importers).err());
    combine_errors(errors)
}

/// Fails if another stack still uses a resource that a destroy would delete, also through a chain of imports. Whereas
/// `check_importers` goes by the names of exports, this goes by the resources behind their values.
async fn check_holders(
    view: &View<'_>,
    producer: &RecordKey,
    root: &Record,
    tree: &RecordTree,
) -> Result<()> {
    // The records by the paths of their nested stacks. `root` also has the resources of the nested stacks, so
    // `extract` reduces it to its own.
    let mut records = BTreeMap::from([(StackPath::ROOT, extract(root, &StackPath::ROOT, root.clone()))]);
    for (path, record) in tree.nested() {
        records.insert(path.to_owned(), record.clone());
    }

    let deleted = destroy_intent(producer, &records, &Retained::default()).deleted;
    view.dependents(producer, &deleted).await?.refuse(producer)
}

/// Warns about each stack that reads another stack's output which refers to a resource that has moved to `producer`.
fn warnings_of_moved_resources(producer: &RecordKey, readers: &[Reader<'_>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for reader in readers.iter().filter(|reader| reader.new_owner.is_some()) {
        warnings.push(format!(
            "{} reads the output `{}` of {}, which refers to a resource that was moved to {producer}; \
             destroying {producer} can break that reference, so check first that the resource is no \
             longer needed",
            reader.key, reader.output, reader.source
        ));
    }
    warnings
}

/// Warns about a stack or export that cdkd does not know, because a misspelt name would otherwise look free of
/// consumers.
fn warnings_of_unknown_names(
    producer: &RecordKey,
    exports: Option<&[ExportName]>,
    records: &[&Record],
) -> Vec<String> {
    if records.is_empty() {
        return vec![format!("cdkd manages no stack {producer}; check the name and the region")];
    }

    let mut warnings = Vec::new();
    for name in exports.unwrap_or_default() {
        if !records.iter().any(|record| has_export(record, name)) {
            warnings.push(format!("{producer} has no export `{name}` in cdkd's state; check the name"));
        }
    }
    warnings
}

/// Whether a stack has an export, even one that a run is removing.
fn has_export(record: &Record, name: &ExportName) -> bool {
    record.importable().contains_key(name) || record.withdrawing().contains_key(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_is_told() {
        let key = RecordKey::parse("P", "us-east-1").unwrap();
        let body = r#"{"version":9,"stackName":"P","region":"us-east-1","resources":{},"outputs":{"X":"x","Y":"y"},"exportNames":["X"]}"#;
        let record = Record::parse(body.as_bytes(), &key).unwrap();
        let names = ["X", "Y", "Z"].map(ExportName::from);
        assert_eq!(
            warnings_of_unknown_names(&key, Some(&names), &[&record]),
            [
                "P (us-east-1) has no export `Y` in cdkd's state; check the name",
                "P (us-east-1) has no export `Z` in cdkd's state; check the name"
            ]
        );
        assert_eq!(warnings_of_unknown_names(&key, None, &[&record]), [""; 0]);
        assert_eq!(
            warnings_of_unknown_names(&key, None, &[]),
            ["cdkd manages no stack P (us-east-1); check the name and the region"]
        );
    }
}
