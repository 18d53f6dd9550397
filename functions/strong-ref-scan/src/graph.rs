//! The action `graph` returns which stacks import or read values from which other stacks, as JSON, DOT, Mermaid or
//! HTML. The core builds the graph from the state records. This file reads them, and adds the facts that they lack.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::references::edges::Extract;
use cdkd_core::references::readers;
use cdkd_core::render::graph::{self, Format};
use cdkd_core::{Code, Error, Result};
use serde_json::{Value, json};

/// The size of the largest graph in a response. Lambda allows 6 MB of JSON, and the graph is only a part of it.
const MAX_GRAPH_BYTES: usize = 5_000_000;

pub(crate) async fn graph(invocation: &Invocation, format: Option<&str>) -> Result<Value> {
    let format = parse_format(format)?;
    let view = View::new(invocation);
    let regions = view.all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let mut stack_graph = graph::from_records(records.iter().copied())?;

    // The graph marks each stack that has read an output whose value has changed since.
    let producers = readers::all_readers(&records).map(|reader| reader.source).collect();
    stack_graph.mark_stale_output_reads(&records, &view.outputs(producers).await?);

    // A retired export has left its template, but stays while stacks import it. No record lists the importers in
    // CloudFormation, so ask for them.
    for (producer, export, importers) in stack_graph.retired_in_proxies() {
        let found = invocation.cloudformation.importers(&producer, vec![export]).await?;
        importers.extend(found.consumers.into_iter().map(|consumer| consumer.key));
    }

    respond_or_store(invocation, stack_graph.render(format), format).await
}

fn parse_format(name: Option<&str>) -> Result<Format> {
    let Some(name) = name else { return Ok(Format::default()) };

    Format::parse(name).ok_or_else(|| {
        let known = Format::ALL.map(|format| format!("`{}`", format.name())).join(", ");
        Error::new(Code::InvalidInput, format!("`{name}` is not a graph format"))
            .hint(format!("the formats are {known}"))
    })
}

/// Returns the graph as a response. One that is too large goes into the runs bucket, and the response has its key.
async fn respond_or_store(invocation: &Invocation, graph: Value, format: Format) -> Result<Value> {
    let key = format!("answers/strong-ref-scan/{}.{}", invocation.request_id, format.name());

    match graph {
        Value::String(text) if text.len() > MAX_GRAPH_BYTES => invocation.runs.write_text(&key, text).await?,
        Value::String(text) => return Ok(json!({ "format": format.name(), "graph": text })),
        document if document.to_string().len() > MAX_GRAPH_BYTES => {
            invocation.runs.write_json(&key, &document).await?;
        }
        document => return Ok(document),
    }
    Ok(json!({ "answer": key, "bucket": invocation.settings.runs_bucket }))
}
