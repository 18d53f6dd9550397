//! `cdkd-strong-ref-scan` is the [step](step) of a run that lets no clean-up delete what another stack holds.
//!
//! It also tells people and pipelines who has values of a stack, and returns the graph of all references. Such a
//! response is what a destroy, or a deploy that drops exports, would say now. It changes no stack and protects none. If
//! a scan had to read many records, it keeps what they say in `references.json`.

mod step;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::input::{check_fields, forms, with_warnings};
use cdkd_core::name::RecordKey;
use cdkd_core::plan::Retained;
use cdkd_core::references::edges::Extract;
use cdkd_core::references::picture::{self, Format};
use cdkd_core::references::proxy;
use cdkd_core::references::readers;
use cdkd_core::references::scan::{Intent, refuse, together};
use cdkd_core::run::intent::destroy_intent;
use cdkd_core::run::plan::warning_of_proxy_readers;
use cdkd_core::state::Record;
use cdkd_core::state::tree::extract;
use cdkd_core::{Code, Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

/// The largest graph in a response, in bytes. Lambda allows 6 MB of JSON, and the graph is only a part of it.
const LARGEST: usize = 5_000_000;

#[derive(Deserialize)]
#[serde(untagged)]
enum Payload {
    Graph { action: Graph, format: Option<String> },
    Scan { stack: String, region: String, exports: Option<Vec<String>> },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Graph {
    Graph,
}

/// Returns `{consumers: [], warnings, readers?}` for `{stack, region, exports?}`, or fails with an error that names the
/// consumers.
///
/// Returns `{stacks, warnings}` for `{"action": "graph", format?}`, or the text as `{format, graph}` for
/// `dot`, `mermaid` and `html`. Instead of a response that is too large, returns its place in the runs bucket
/// as `{answer, bucket}`.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    if payload.get("run").is_some() {
        return step::handle(payload, &invocation).await;
    }
    let warnings = check_fields(&payload, &forms::SCAN)?;
    let payload: Payload = serde_json::from_value(payload).map_err(|_| {
        Error::new(Code::InvalidInput, "the payload of strong-ref-scan names neither a stack nor an action").hint(
            "give `{\"stack\": \"Net\", \"region\": \"eu-west-1\"}`, with `exports` if only some of them are meant, \
             or `{\"action\": \"graph\"}`, with `format` for another than JSON",
        )
    })?;
    let response = match payload {
        Payload::Graph { action: Graph::Graph, format } => graph(format.as_deref(), &invocation).await,
        Payload::Scan { stack, region, exports } => {
            scan(&RecordKey::parse(&stack, &region)?, exports.as_deref(), &invocation).await
        }
    }?;
    Ok(with_warnings(response, &warnings))
}

async fn scan(producer: &RecordKey, exports: Option<&[String]>, invocation: &Invocation) -> Result<Value> {
    let view = View::new(invocation);
    let found = view.consumers(producer, exports).await?;
    let documents = invocation.state.other_records().tree(producer, &[]).await?;
    let root = documents.merged();
    let records: Vec<&Record> = root.iter().chain(documents.nested().map(|(_, record)| record)).collect();
    let mut names = proxy::exports_of(records.iter().copied());
    names.retain(|name| exports.is_none_or(|asked| asked.contains(name)));
    let importers = invocation.cloudformation.importers(producer, names).await?;
    let of_cdkd = refuse(producer, &found, exports.map_or(Intent::Destroy, |_| Intent::Withdraw(&[])));
    together([of_cdkd, proxy::refuse(producer, &importers)].into_iter().filter_map(Result::err).collect())?;
    if let (Some(root), None) = (&root, exports) {
        let nested = documents.nested().map(|(path, record)| (path.to_owned(), record.clone()));
        let own = nested.chain([(String::new(), extract(root, "", root.clone()))]).collect();
        let removed = destroy_intent(producer, &own, &Retained::default()).removed;
        view.dependents(producer, &removed).await?.refuse(producer)?;
    }
    let mut warnings = unknown(producer, exports, &records);
    warnings.extend(found.warning(producer));
    let whole = if exports.is_none() { root.as_ref() } else { None };
    warnings.extend(whole.and_then(|root| warning_of_proxy_readers(producer, root)));
    let regions = view.all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let readers = readers::of(producer, &records);
    for reader in readers.iter().filter(|reader| exports.is_none() && reader.new_owner.is_some()) {
        warnings.push(format!(
            "{} has read the output `{}` of {}, which names a resource that has moved to {producer}",
            reader.key, reader.output, reader.source
        ));
    }
    let mut response = json!({ "consumers": [], "warnings": warnings });
    if exports.is_none() && !readers.is_empty() {
        response["readers"] = json!(readers);
    }
    Ok(response)
}

/// Returns warnings about names that are not on record, because a misspelt name has no consumers either.
fn unknown(producer: &RecordKey, exports: Option<&[String]>, records: &[&Record]) -> Vec<String> {
    if records.is_empty() {
        return vec![format!("{producer} is not on record")];
    }
    let known = |name: &String| {
        let has = |record: &&Record| {
            record.importable().contains_key(name) || record.withdrawing().contains_key(name)
        };
        records.iter().any(has)
    };
    let missing = exports.into_iter().flatten().filter(|name| !known(name));
    missing.map(|name| format!("{producer} has no export `{name}` on record")).collect()
}

async fn graph(format: Option<&str>, invocation: &Invocation) -> Result<Value> {
    let format = match format {
        None => Format::default(),
        Some(name) => Format::parse(name).ok_or_else(|| {
            let known = Format::ALL.map(|format| format!("`{}`", format.name())).join(", ");
            Error::new(Code::InvalidInput, format!("`{name}` is not a graph format"))
                .hint(format!("there are {known}"))
        })?,
    };
    let view = View::new(invocation);
    let regions = view.all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let mut picture = picture::of(records.iter().copied())?;
    let sources = readers::all(&records).map(|reader| reader.source).collect();
    picture.compare_reads(&records, &view.outputs(sources).await?);
    for (key, export, importers) in picture.retired_in_proxies() {
        let found = invocation.cloudformation.importers(&key, vec![export]).await?;
        importers.extend(found.consumers.into_iter().map(|consumer| consumer.key));
    }
    let picture = picture.render(format);
    let key = format!("answers/strong-ref-scan/{}.{}", invocation.request_id, format.name());
    let response = match picture {
        Value::String(text) if text.len() > LARGEST => {
            invocation.runs.write_text(&key, text).await?;
            None
        }
        Value::String(text) => Some(json!({ "format": format.name(), "graph": text })),
        document if document.to_string().len() > LARGEST => {
            invocation.runs.write_json(&key, &document).await?;
            None
        }
        document => Some(document),
    };
    Ok(response.unwrap_or_else(|| json!({ "answer": key, "bucket": invocation.settings.runs_bucket })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads() {
        let read = |text: &str| serde_json::from_str::<Payload>(text);
        assert!(matches!(read(r#"{"action":"graph","more":1}"#), Ok(Payload::Graph { .. })));
        assert!(matches!(
            read(r#"{"stack":"A","region":"us-east-1"}"#),
            Ok(Payload::Scan { exports: None, .. })
        ));
        assert!(matches!(
            read(r#"{"stack":"A","region":"us-east-1","exports":[]}"#),
            Ok(Payload::Scan { exports: Some(_), .. })
        ));
        for bad in ["{}", "5", r#"{"action":"unlock"}"#, r#"{"stack":"A"}"#] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_misspelt_name_is_told() {
        let key = RecordKey::parse("P", "us-east-1").unwrap();
        let body = r#"{"version":9,"stackName":"P","region":"us-east-1","outputs":{"X":"x","Y":"y"},"exportNames":["X"]}"#;
        let record = Record::parse(body.as_bytes(), &key).unwrap();
        let names: Vec<String> = ["X", "Y", "Z"].map(str::to_owned).into();
        assert_eq!(
            unknown(&key, Some(&names), &[&record]),
            ["P (us-east-1) has no export `Y` on record", "P (us-east-1) has no export `Z` on record"]
        );
        assert_eq!(unknown(&key, None, &[&record]), [""; 0]);
        assert_eq!(unknown(&key, None, &[]), ["P (us-east-1) is not on record"]);
    }
}
