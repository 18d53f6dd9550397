//! `cdkd-strong-ref-scan` finds the stacks that use another stack's values. Its main job is a step of each run: just
//! before the deletes, it refuses to delete a resource that another stack still uses through an import (a *strong
//! reference*).
//!
//! People and pipelines can also invoke it, to ask who uses a stack or to get the graph of all references. The answer
//! is what a destroy, or a deploy that drops exports, would say now. Such a query changes and protects no stack. If it
//! had to read many state records, it caches their references in `references.json`.

mod consumers;
mod graph;
mod step;

use cdkd_aws::Invocation;
use cdkd_core::input::{check_fields, forms};
use cdkd_core::name::{ExportName, RecordKey};
use cdkd_core::revision::restore::LossReport;
use cdkd_core::{Code, Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(untagged)]
enum Payload {
    Graph { action: Graph, format: Option<String> },
    Lost { action: Lost },
    Scan { stack: String, region: String, exports: Option<Vec<ExportName>> },
}

/// Accepts only `"action": "graph"`, so that the untagged [`Payload`] can tell the actions apart.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Graph {
    Graph,
}

/// Accepts only `"action": "lost"`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Lost {
    Lost,
}

/// Returns `{consumers: [], warnings, readers?}` for `{stack, region, exports?}`, or fails with an error that names the
/// consumers.
///
/// Returns `{stacks, warnings}` for `{"action": "graph", format?}`, or the text as `{format, graph}` for
/// `dot`, `mermaid` and `html`. Instead of a response that is too large, returns its place in the runs bucket
/// as `{answer, bucket}`.
///
/// Returns `{lost: [{stack, region, problem}]}` for `{"action": "lost"}`. It lists the stacks whose state record
/// somebody has deleted, damaged or replaced.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    // Only a state machine sends a run.
    if payload.get("run").is_some() {
        return step::handle(payload, &invocation).await;
    }

    check_fields(&payload, &forms::SCAN)?;
    let Ok(payload) = serde_json::from_value(payload) else {
        let message = "the payload of strong-ref-scan names neither a stack nor an action";
        return Err(Error::new(Code::InvalidInput, message).hint(
            "invoke the function with `{\"stack\": \"Net\", \"region\": \"eu-west-1\"}`, with `exports` if only some \
             of them are meant, or \
             `{\"action\": \"graph\"}`, with `format` for a format other than JSON",
        ));
    };

    let response = match payload {
        Payload::Graph { action: Graph::Graph, format } => {
            graph::graph(&invocation, format.as_deref()).await?
        }
        Payload::Lost { action: Lost::Lost } => {
            let catalog = invocation.catalog.list().await?;
            let lost = Box::pin(invocation.state.lost_records().all(&catalog)).await?;
            json!({ "lost": lost.iter().map(LossReport::from).collect::<Vec<_>>() })
        }
        Payload::Scan { stack, region, exports } => {
            let producer = RecordKey::parse(&stack, &region)?;
            consumers::scan(&invocation, &producer, exports.as_deref()).await?
        }
    };
    Ok(response)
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
}
