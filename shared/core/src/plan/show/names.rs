//! Puts construct paths into the documents of plans, because people know constructs and not logical ids.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex_lite::{Captures, Regex};
use serde_json::{Value, json};

use super::{Around, items, right, word};
use crate::assembly::automatic_output;
use crate::name::RecordKey;
use crate::references::imported::later_value;
use crate::resource_types::facts;
use crate::schema;
use crate::state::Record;
use crate::state::tree::{key_of, parts};

/// The fields of a document in which values may be unknown.
const WITH_VALUES: [&str; 4] = ["resources", "rights", "outputs", "exports"];

/// What stands for a value of a resource that is not known yet, up to the logical id.
static OF_RESOURCE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(\((?:known after|may change with) `)([\w~]+)").ok());
/// What stands for a value of another stack that is not known yet.
static OF_STACK: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"\((known after the deploy of [^`]+`[^`]+`)\)").ok());

/// The construct paths of resources on record, by their physical ids and their ARNs. A name that several have stands for none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KnownResources(BTreeMap<String, Option<String>>);

impl KnownResources {
    /// Adds the resources of a stack. `paths` are by their ids.
    pub fn add(&mut self, record: &Record, paths: &BTreeMap<String, String>) {
        for (state, path) in record.resources().filter_map(|(id, state)| Some((state, paths.get(id)?))) {
            // A policy or a custom resource may be identified by the resource to which it belongs.
            if facts(state.resource_type()).is_attachment || schema::is_custom(state.resource_type()) {
                continue;
            }
            for name in state.arn().into_iter().chain([state.physical_id()]) {
                self.0
                    .entry(name.to_owned())
                    .or_insert_with(|| Some(path.clone()))
                    .take_if(|known| known != path);
            }
        }
    }

    fn path(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref()
    }

    /// Replaces the ARN of a resource at the beginning of a text, such as that of a table in the ARN of its indexes.
    fn named(&self, text: &str) -> Option<String> {
        let ends = std::iter::once(text.len()).chain(text.rmatch_indices(['/', ':']).map(|(at, _)| at));
        let mut parts =
            ends.filter_map(|end| text.split_at_checked(end)).filter(|(arn, _)| arn.starts_with("arn:"));
        parts.find_map(|(arn, rest)| Some(format!("{}.Arn{rest}", self.path(arn)?)))
    }
}

/// Adds the construct paths of a stack to its document.
pub(super) fn add(document: &mut Value, Around { paths, known, .. }: &Around) {
    for entry in entries(document, &["resources", "rights"]) {
        if let Some(path) = paths.get(word(&entry["id"])) {
            entry["path"] = json!(path);
        }
        for (field, named) in [("who", "whoPaths"), ("on", "onPaths")] {
            let path_of = |name: &Value| known.path(word(name));
            if items(&entry[field]).iter().any(|name| path_of(name).is_some()) {
                let names = items(&entry[field])
                    .iter()
                    .map(|name| path_of(name).map_or_else(|| name.clone(), |it| json!(it)));
                entry[named] = names.collect();
            }
        }
    }
    for entry in entries(document, &["rights"]) {
        let mut gained = right::gained(entry).clone();
        each_text(vec![&mut gained], &|text| known.named(text));
        if gained != entry["what"] {
            entry["gained"] = gained;
        }
    }
    for entry in entries(document, &["outputs", "exports"]) {
        if let Some(words) = automatic_output::in_words(word(&entry["name"]), paths) {
            entry["holds"] = json!(words);
        }
    }
    replace_unknown(document, OF_RESOURCE.as_ref(), &|found| {
        format!("{}{}", &found[1], paths.get(&found[2]).map_or(&found[2], String::as_str))
    });
}

/// Says in the documents of a run, which are in its order, what the values stand for that earlier stacks have yet to publish.
pub fn name_imports(documents: &mut [Value]) {
    let mut published = BTreeMap::<String, String>::new();
    for document in documents {
        replace_unknown(document, OF_STACK.as_ref(), &|found| {
            published.get(&found[1]).cloned().unwrap_or_else(|| found[0].to_owned())
        });
        let Ok(root) = RecordKey::parse(word(&document["stack"]), word(&document["region"])) else {
            continue;
        };
        for entry in items(&document["outputs"]).iter().chain(items(&document["exports"])) {
            let (path, name) = parts(word(&entry["name"]));
            if let Some(value) = entry["after"].as_str() {
                published.insert(later_value(&key_of(&root, path), name), value.to_owned());
            }
        }
    }
}

fn entries<'d>(document: &'d mut Value, fields: &'d [&str]) -> impl Iterator<Item = &'d mut Value> {
    let lists =
        document.as_object_mut().into_iter().flatten().filter(|(field, _)| fields.contains(&field.as_str()));
    lists.filter_map(|(_, list)| list.as_array_mut()).flatten()
}

fn replace_unknown(
    document: &mut Value,
    pattern: Option<&Regex>,
    replacement: &dyn Fn(&Captures<'_>) -> String,
) {
    let Some(pattern) = pattern else { return };
    let replaced =
        |text: &str| text.contains('`').then(|| pattern.replace_all(text, replacement).into_owned());
    each_text(entries(document, &WITH_VALUES).collect(), &replaced);
}

/// Replaces the texts in some values for which a function returns another one.
fn each_text(mut values: Vec<&mut Value>, replaced: &dyn Fn(&str) -> Option<String>) {
    while let Some(value) = values.pop() {
        match value {
            Value::String(text) => {
                if let Some(new) = replaced(text) {
                    *text = new;
                }
            }
            Value::Array(items) => values.extend(items),
            Value::Object(fields) => values.extend(fields.values_mut()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_arn_on_record_is_called_by_its_construct() {
        let known =
            KnownResources(BTreeMap::from([("arn:t/orders".to_owned(), Some("Data/Orders".to_owned()))]));
        let named = ["arn:t/orders", "arn:t/orders/index/*", "arn:t/orders-2"]
            .map(|text| known.named(text).unwrap_or_default());
        assert_eq!(named, ["Data/Orders.Arn", "Data/Orders.Arn/index/*", ""]);
    }

    #[test]
    fn a_grant_on_a_new_import_names_the_construct() {
        let around = |id: &str, path: &str| Around {
            paths: BTreeMap::from([(id.to_owned(), path.to_owned())]),
            known: KnownResources(BTreeMap::from([("api-role-1".to_owned(), Some(path.to_owned()))])).into(),
            ..Around::default()
        };
        let export = "Data:ExportsOutputFnGetAttFiles8E6940B8Arn0B2E8F1C";
        let mut data = json!({
            "stack": "Data", "region": "eu-west-1",
            "exports": [{ "name": export, "after": "(known after `Files8E6940B8.Arn`)" }],
        });
        add(&mut data, &around("Files8E6940B8", "Dev/Data/Files"));
        let imported =
            format!("({})/*", later_value(&RecordKey::parse("Data", "eu-west-1").unwrap(), export));
        let what = json!({ "Action": "s3:*", "Resource": imported });
        let mut api =
            json!({ "rights": [{ "id": "Policy", "change": "allow", "who": ["api-role-1"], "what": what }] });
        add(&mut api, &around("Role1ABCC5F0", "Dev/Api/Role"));
        let mut documents = [data, api];
        name_imports(&mut documents);
        assert_eq!(documents[0]["exports"][0]["holds"], "the ARN of Dev/Data/Files");
        assert_eq!(
            right::in_words(&documents[1]["rights"][0]),
            "+ Dev/Api/Role may s3:* on Dev/Data/Files.Arn/*"
        );
    }
}
