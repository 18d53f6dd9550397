//! Writes plans as a page for browsers. It is made from their documents alone.

use std::fmt::Write as _;

use serde_json::Value;

use super::{items, moves_in_words, other_properties, right};
use crate::html::{escaped, fill};
use crate::text::several;

/// The number of properties of a resource that are shown at once. The others unfold.
const SHOWN: usize = 6;

/// Returns the page for the plans of a run, in their order.
pub fn page(plans: &[Value]) -> String {
    let rights: String = plans.iter().map(rights).collect();
    let stacks: String = plans.iter().map(stack).collect();
    fill(include_str!("page.html"), &[("{rights}", rights), ("{stacks}", stacks)])
}

fn word(value: &Value) -> String {
    escaped(value.as_str().unwrap_or_default())
}

fn rights(plan: &Value) -> String {
    let rights = items(&plan["rights"]);
    if rights.is_empty() {
        return String::new();
    }
    let mut out =
        format!("<div class=\"rights\"><h2>{} widens permissions</h2>\n<ul>\n", word(&plan["stack"]));
    for right in rights {
        let (text, id) = (escaped(&right::in_words(right)), word(&right["id"]));
        let _ = writeln!(out, "<li>{text} <small>{id}</small></li>");
    }
    out + "</ul></div>\n"
}

fn stack(plan: &Value) -> String {
    let mut out = format!("<h2>{}</h2>\n", escaped(&super::text::title(plan)));
    if plan["changes"] != true {
        return out + "<p>Nothing to change.</p>\n";
    }
    out.push_str("<table>\n");
    for resource in items(&plan["resources"]) {
        let operation = word(&resource["operation"]);
        let because: Vec<String> = items(&resource["because"]).iter().map(word).collect();
        let mut because = if because.is_empty() {
            String::new()
        } else {
            format!("<small>because of {}</small>", because.join(", "))
        };
        because.extend(super::risk(resource).map(|risk| format!("<small class=\"bad\">{risk}</small>")));
        let (mut id, type_name) = (word(&resource["id"]), word(&resource["type"]));
        id.extend(resource.get("path").map(|path| format!("<small>{}</small>", word(path))));
        let statements = items(&resource["statements"])
            .iter()
            .map(|entry| format!("<div>{}</div>", escaped(&right::statement_in_words(entry))));
        let properties: String = statements.chain([properties(&other_properties(resource))]).collect();
        let _ = writeln!(
            out,
            "<tr><td class=\"{operation}\">{operation}</td><td>{id}<small>{type_name}</small>{because}</td><td>{properties}</td></tr>"
        );
    }
    for (field, kind) in [("outputs", "output"), ("exports", "export")] {
        for entry in items(&plan[field]) {
            let name = word(&entry["name"]);
            let _ = writeln!(out, "<tr><td>{kind}</td><td>{name}</td><td>{}</td></tr>", change(entry));
        }
    }
    out.push_str("</table>\n");
    let unchanged =
        plan["unchanged"].as_u64().and_then(|count| usize::try_from(count).ok()).unwrap_or_default();
    if unchanged > 0 {
        let _ = writeln!(out, "<p>{} unchanged</p>", several(unchanged, "resource"));
    }
    for moved in moves_in_words(plan) {
        let _ = writeln!(out, "<p>{}</p>", escaped(&moved));
    }
    for warning in items(&plan["warnings"]) {
        let _ = writeln!(out, "<p class=\"bad\">{}</p>", word(warning));
    }
    out
}

fn properties(all: &[&Value]) -> String {
    let line = |entry: &&Value| format!("<div>{}: {}</div>", word(&entry["path"]), change(entry));
    let (first, more) = all.split_at(all.len().min(SHOWN));
    let mut out: String = first.iter().map(line).collect();
    if !more.is_empty() {
        let more: String = more.iter().map(line).collect::<String>();
        let _ = write!(out, "<details><summary>and {} more</summary>{more}</details>", all.len() - SHOWN);
    }
    out
}

/// Writes a value before and after the deploy.
fn change(entry: &Value) -> String {
    let value =
        |field: &str| entry.get(field).map(|value| format!("<code>{}</code>", escaped(&value.to_string())));
    match (value("before"), value("after")) {
        (Some(before), Some(after)) => format!("{before} → {after}"),
        (Some(before), None) => format!("<s>{before}</s>"),
        (None, after) => after.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_page_has_the_rights_first_and_no_markup_of_the_app() {
        let properties: Vec<Value> =
            (0..8).map(|n| json!({ "path": format!("P{n}"), "before": n, "after": n + 1 })).collect();
        let plan = json!({
            "stack": "Web", "region": "eu-west-1", "changes": true, "unchanged": 3, "warnings": ["<b>"],
            "rights": [{ "id": "Role", "change": "attach", "what": "arn:p" }],
            "resources": [{ "id": "<script>", "type": "T", "operation": "replace", "because": ["P0"], "properties": properties }],
            "outputs": [{ "name": "Url", "before": "x" }], "exports": [],
        });
        let shown = page(&[plan, json!({ "stack": "Same", "region": "eu-west-1", "changes": false })]);
        assert!(shown.find("gets the policy arn:p").unwrap() < shown.find("<table>").unwrap());
        assert!(!shown.contains("<script>") && shown.contains("&lt;script&gt;"));
        for part in [
            "and 2 more",
            "because of P0",
            "<s><code>&quot;x&quot;</code></s>",
            "3 resources unchanged",
            "Nothing to change.",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}
