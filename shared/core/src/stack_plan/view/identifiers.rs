//! Replaces the ids and ARNs of the app's own resources with construct paths, so that a plan shows `${Data/Files.Arn}` instead of
//! a generated ARN.
//!
//! This takes two steps. The engine lists the identifiers that occur in a view ([`Identifiers::write_list`]), and leaves the exact
//! values in its JSON. The renderer reads that list ([`Identifiers::from_view`]) and replaces them.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

use super::HandlerValues;
use super::names::{each_text, name_for_people};
use super::stack_view::{NamedIdentifier, ResourceView, StackView};
use super::values::texts_in;
use crate::address::ResourceAddress;
use crate::name::{Account, Region};
use crate::resource_types::facts;
use crate::schema;
use crate::secrets::chance::is_common;
use crate::stack_plan::Operation;
use crate::stack_plan::values::recorded::reference;
use crate::state::{Record, ResourceState};

/// A shorter id, such as the number of a version, may be in a value by chance.
const MIN_IDENTIFIER_LENGTH: usize = 8;
/// The most words that an identifier may have. The limit keeps the search in a long text linear.
const MAX_IDENTIFIER_WORDS: usize = 24;
/// The attributes that identify a resource or a part of it. Others may identify something outside of the app, such as a key.
const OWN_ATTRIBUTES: [&str; 12] = [
    "AllocationId",
    "DNSName",
    "DefaultSecurityGroup",
    "Endpoint.Address",
    "GroupId",
    "LoadBalancerFullName",
    "Name",
    "QueueName",
    "ReadEndpoint.Address",
    "RootResourceId",
    "TargetGroupFullName",
    "TopicName",
];

/// The construct that each identifier stands for, such as `Data/Files` or `Data/Files.Arn`. An identifier that several resources
/// have stands for none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identifiers(BTreeMap<String, Option<String>>);

/// Where a construct path is written in `${…}`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Braces {
    Always,
    /// Everywhere except at the start of a text.
    NotAtStart,
}

impl Identifiers {
    /// Adds the resources of a stack. `paths` has the construct path of each resource.
    pub fn add(&mut self, record: &Record, paths: &BTreeMap<ResourceAddress, String>) {
        let region = record.region();
        for (id, state) in record.resource_states() {
            let Some(path) = name_for_people(id, state, paths) else { continue };
            // A policy or a custom resource may be identified by the resource to which it belongs.
            if facts(state.type_name()).identity.is_attachment || schema::is_custom(state.type_name()) {
                continue;
            }
            for (identifier, attribute_suffix) in identifiers_of(state) {
                // A name that the template sets is readable already, and the same word may mean something else elsewhere.
                let is_set_by_template = texts_in(state.properties()).contains(&identifier.as_str());
                // Some settings have the account or the region as their id, and both are part of every ARN.
                let is_account_or_region = identifier.parse::<Account>().is_ok()
                    || region.as_ref().is_some_and(|region| region.as_str() == identifier);
                if identifier.len() < MIN_IDENTIFIER_LENGTH || is_set_by_template || is_account_or_region {
                    continue;
                }

                // If two constructs have the same identifier, the entry is emptied.
                let construct = format!("{path}{attribute_suffix}");
                let entry = self.0.entry(identifier).or_insert_with(|| Some(construct.clone()));
                entry.take_if(|entry| *entry != construct);
            }
        }
    }

    /// Adds the values that custom resources have returned. Call it after adding all resources, so that an id which a handler has
    /// only looked up keeps the name of its own resource.
    pub fn add_values(&mut self, values: &HandlerValues) {
        for (value, reference) in &values.references {
            let is_account_or_region = value.parse::<Account>().is_ok() || value.parse::<Region>().is_ok();
            if value.len() >= MIN_IDENTIFIER_LENGTH && !is_account_or_region && !is_common(value) {
                self.0.entry(value.clone()).or_insert_with(|| Some(reference.clone()));
            }
        }
    }

    /// Lists in a view the identifiers that its values have. Call it after [`mask_secrets`](super::mask_secrets), so that the list
    /// has no text which the values hide.
    pub(crate) fn write_list(&self, view: &mut StackView) {
        let mut constructs = BTreeMap::new();
        for value in view.values_mut() {
            for text in texts_in(value) {
                for (range, construct) in self.find_in_text(text) {
                    constructs.insert(text.get(range).unwrap_or_default().to_owned(), construct.to_owned());
                }
            }
        }
        // If a value literally contains `${Some/Construct}`, that construct is not used, because the two would look the same.
        for value in view.values_mut() {
            for text in texts_in(value).into_iter().filter(|text| text.contains("${")) {
                constructs.retain(|_, construct| !text.contains(&format!("${{{construct}}}")));
            }
        }

        for identifier in self.dangling(view) {
            constructs.remove(&identifier);
        }
        view.identifiers =
            constructs.into_iter().map(|(value, construct)| NamedIdentifier { value, construct }).collect();
    }

    /// Returns the identifiers in new values whose resources the plan deletes or replaces. They must not look like valid
    /// references.
    fn dangling(&self, view: &StackView) -> Vec<String> {
        let is_removed =
            |resource: &&ResourceView| resource.is(Operation::Replace) || resource.is(Operation::Delete);
        let removed_paths: Vec<&str> =
            view.resources.iter().filter(is_removed).map(ResourceView::name).collect();
        let properties = view.resources.iter().flat_map(|resource| &resource.properties);

        let mut dangling = Vec::new();
        for text in properties.filter_map(|property| property.after.as_ref()).flat_map(texts_in) {
            for (range, construct) in self.find_in_text(text) {
                let belongs_to =
                    |path: &&str| construct == *path || construct.starts_with(&format!("{path}."));
                if removed_paths.iter().any(belongs_to) {
                    dangling.extend(text.get(range).map(str::to_owned));
                }
            }
        }
        dangling
    }

    /// Reads the list that [`Self::write_list`] has written into a view.
    pub(crate) fn from_view(view: &StackView) -> Self {
        let listed = view.identifiers.iter();
        Self(listed.map(|named| (named.value.clone(), Some(named.construct.clone()))).collect())
    }

    /// Writes each identifier in a value as `${Data/Files.Arn}`, as `cdk diff` does.
    pub(crate) fn replace(&self, value: &mut Value) {
        each_text(vec![value], &|text| Some(self.replaced(text, Braces::Always)));
    }

    /// Does the same in a value that becomes part of a sentence. There, a construct at the start of a text needs no braces.
    pub(crate) fn replace_in_sentence(&self, value: &mut Value) {
        each_text(vec![value], &|text| Some(self.replaced(text, Braces::NotAtStart)));
    }

    fn replaced(&self, text: &str, braces: Braces) -> String {
        let mut replaced = text.to_owned();

        // Replace from the end, so that the earlier ranges stay valid.
        for (range, construct) in self.find_in_text(text).into_iter().rev() {
            if braces == Braces::NotAtStart && range.start == 0 {
                replaced.replace_range(range, construct);
            } else {
                replaced.replace_range(range, &format!("${{{construct}}}"));
            }
        }
        replaced
    }

    /// Returns the ranges of the identifiers in a text, with their constructs. Only whole words match, and the longest match
    /// wins.
    fn find_in_text(&self, text: &str) -> Vec<(Range<usize>, &str)> {
        if self.0.is_empty() {
            return Vec::new();
        }
        if let Some(Some(construct)) = self.0.get(text) {
            return vec![(0..text.len(), construct)];
        }

        // A dot may be part of a name: `orders.fifo` is another queue than `orders`.
        let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter);
        let mut word_starts = vec![0];
        let mut word_ends = Vec::new();
        for (position, separator) in text.match_indices(is_separator) {
            word_ends.push(position);
            word_starts.push(position + separator.len());
        }
        word_ends.push(text.len());

        // From each word that no match covers yet, try the longest run of words first.
        let mut matches: Vec<(Range<usize>, &str)> = Vec::new();
        for (word_index, start) in word_starts.into_iter().enumerate() {
            if matches.last().is_some_and(|(last_match, _)| start < last_match.end) {
                continue;
            }
            let mut longest_first = word_ends.iter().skip(word_index).take(MAX_IDENTIFIER_WORDS).rev();
            matches.extend(longest_first.find_map(|&end| {
                let construct = self.0.get(text.get(start..end)?)?.as_deref()?;
                Some((start..end, construct))
            }));
        }
        matches
    }
}

/// Returns the texts that identify a resource, each with the suffix for its construct path, such as `.Arn`.
fn identifiers_of(state: &ResourceState) -> BTreeMap<String, String> {
    let mut identifiers = BTreeMap::new();
    for name in OWN_ATTRIBUTES {
        let text = state.stored_attributes().and_then(|attributes| {
            attributes
                .get(name)
                .or_else(|| attributes.pointer(&format!("/{}", name.replace('.', "/"))))?
                .as_str()
        });
        identifiers.extend(text.map(|text| (text.to_owned(), format!(".{name}"))));
    }
    // If two texts are equal, the later suffix wins.
    identifiers.extend(reference(state).as_plain().map(|id| (id.to_owned(), String::new())));
    identifiers.extend(state.arn().map(|arn| (arn.to_owned(), ".Arn".to_owned())));
    identifiers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::key;
    use crate::stack_plan::view::from_json;

    fn identifiers() -> Identifiers {
        let mut record = Record::new(&key("Data"));
        let mut paths = BTreeMap::new();
        for (id, name, properties) in [
            ("Files", "data-files-x1y2", json!({})),
            ("Named", "production", json!({ "BucketName": "production" })),
            ("Short", "v1", json!({})),
            ("Account", "123456789012", json!({})),
            ("Region", "us-east-1", json!({})),
            ("One", "the-same-id", json!({})),
            ("Other", "the-same-id", json!({})),
        ] {
            let mut state = ResourceState::new("AWS::S3::Bucket", name);
            state.set_properties(properties);
            state.set_attributes(from_json(&json!({ "Arn": format!("arn:aws:s3:::{name}") })));
            record.put_resource(&id.into(), state);
            paths.insert(id.into(), format!("Data/{id}"));
        }
        let mut identifiers = Identifiers::default();
        identifiers.add(&record, &paths);
        identifiers
    }

    #[test]
    fn ids_and_arns_are_shown_as_their_constructs() {
        for (text, expected) in [
            ("data-files-x1y2", "${Data/Files}"),
            ("arn:aws:s3:::data-files-x1y2/*", "${Data/Files.Arn}/*"),
            ("s3://data-files-x1y2/ä → arn:aws:s3:::production", "s3://${Data/Files}/ä → ${Data/Named.Arn}"),
        ] {
            assert_eq!(identifiers().replaced(text, Braces::Always), expected);
        }
    }

    #[test]
    fn a_text_that_may_mean_something_else_stays() {
        for text in [
            "production",
            "v1",
            "the-same-id",
            "arn:aws:s3:::data-files-x1y2-copy",
            "arn:aws:s3:::production.au/*",
            "arn:aws:sqs:us-east-1:123456789012:jobs",
        ] {
            assert_eq!(identifiers().replaced(text, Braces::Always), text);
        }
    }

    #[test]
    fn an_identifier_stays_if_its_construct_would_mislead() {
        let replaced = json!({ "path": "Data/Files", "operation": "replace" });
        let keeps_old_name = json!({ "properties": [{ "path": "Value", "after": "data-files-x1y2" }] });
        let lookalike = json!({ "properties": [{ "before": "data-files-x1y2", "after": "${Data/Files}" }] });
        for resources in [json!([replaced, keeps_old_name]), json!([lookalike])] {
            let mut view: StackView = from_json(&json!({ "resources": resources }));
            identifiers().write_list(&mut view);
            assert_eq!(view.identifiers, []);
        }
    }

    #[test]
    fn a_view_lists_only_what_its_values_show() {
        let mut view: StackView =
            from_json(&json!({ "outputs": [{ "name": "A", "before": "***", "after": "data-files-x1y2" }] }));
        identifiers().write_list(&mut view);
        assert_eq!(
            json!(view.identifiers),
            json!([{ "value": "data-files-x1y2", "construct": "Data/Files" }])
        );
    }
}
