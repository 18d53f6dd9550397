use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use regex_lite::Regex;

use super::*;
use crate::schema::{is_custom, is_in_table, lookup};

#[test]
fn each_type_has_one_entry() {
    let mut seen = BTreeSet::new();
    for facts in all() {
        assert!(seen.insert(facts.name), "{} has two entries", facts.name);
    }
}

#[test]
fn the_types_of_a_service_are_in_one_file() {
    let mut files = BTreeMap::new();
    for (file, types) in SERVICES.iter().enumerate() {
        for facts in *types {
            let (service, _) = facts.name.rsplit_once("::").unwrap();
            assert_eq!(*files.entry(service).or_insert(file), file, "{service}");
        }
    }
}

/// Returns the types that an entry names, each with the properties that it names of them.
fn named(facts: &TypeFacts) -> Vec<(&'static str, Vec<&'static str>)> {
    let mut own = [
        facts.identity.identified_by,
        facts.identity.name_scope,
        facts.names.named_otherwise_by,
        facts.attributes.minted_secrets,
        facts.identifier.changing_identifier,
        facts.update.also_create_only,
        facts.request.sent_only_if_changed,
        facts.request.harmful_if_resent,
        facts.update.shared_lists,
        facts.delete.no_snapshot_with,
        facts.drift.extended_by_aws,
        facts.drift.filled_by_aws,
        facts.drift.changed_by_aws,
        facts.update.only_grows,
        facts.attributes.more_attributes,
    ]
    .concat();
    own.extend(
        [
            facts.attributes.reference,
            facts.identifier.parent_of_credential,
            facts.plan.parameter_name,
            facts.migration.coexists_without,
        ]
        .into_iter()
        .flatten(),
    );
    own.extend(
        facts
            .identity
            .scope_outside_identifier
            .iter()
            .chain(&facts.cloudformation.needed_macro)
            .map(|pair| pair.0),
    );
    own.extend(facts.attributes.attribute_aliases.iter().chain(&facts.request.definition).map(|pair| pair.1));
    own.extend(facts.attributes.versions.iter().filter(|name| **name != "Ref"));
    own.extend(facts.attributes.reference_without.into_iter().flat_map(<[_; 2]>::from));
    own.extend(facts.names.name_suffix.map(|suffix| suffix.when));
    if let Naming::AnyCase(property, _) | Naming::LowerCase(property, _) = facts.names.naming {
        own.push(property);
    }
    if let Properties::Only(names) = facts.drift.always_returned {
        own.extend(names);
    }
    for (attribute, condition) in facts.attributes.conditional_attributes {
        own.push(attribute);
        own.extend(condition.map(|(property, _)| property));
    }
    let others = facts.timing.usable_early_by.into_iter().flatten().chain(&facts.identity.same_as);
    let mut named: Vec<_> = others.map(|other| (*other, Vec::new())).collect();
    if let Some(embedded) = &facts.identity.embedded {
        own.push(embedded.list);
        named.push((embedded.type_name, [embedded.fields, &[embedded.parent]].concat()));
    }
    if let Some(expansion) = facts.identity.expansion {
        own.extend(expansion.shared.iter().chain(&expansion.reference));
        for &(list, part, target) in expansion.targets {
            own.push(list);
            named.push((part, [expansion.shared, &[target]].concat()));
        }
    }
    for listed in facts.drift.listed_resources {
        own.push(listed.list);
        named.push((listed.item_type, vec![listed.owner]));
    }
    named.push((facts.name, own));
    named
}

#[test]
fn types_and_properties_are_in_the_schemas() {
    let mut unknown = BTreeSet::new();
    let targets = companions::COMPANIONS.iter().map(|companion| (companion.target_type, Vec::new()));
    let snapshots = snapshots::SNAPSHOTS.iter().flat_map(|snapshot| {
        let ignored = snapshot.ignored.iter().filter_map(|path| path.split('.').next()).collect();
        let parts = snapshot.sources.iter().skip(1).map(|part| (*part, Vec::from_iter(snapshot.parent)));
        parts
            .chain(snapshot.sources.first().map(|main| (*main, ignored)))
            .chain([(snapshot.type_name, Vec::from_iter(snapshot.parent))])
    });
    for (type_name, properties) in all().flat_map(named).chain(targets).chain(snapshots) {
        if !is_in_table(type_name) && !is_custom(type_name) && type_name != "AWS::CDK::Metadata" {
            unknown.insert(type_name.to_owned());
        }
        let schema = lookup(type_name).unwrap_or_default();
        let known = schema.attribute_names();
        // The table of the schemas lacks optional properties that accept any value.
        let missing = properties.iter().filter(|name| !known.contains(name) && **name != "PolicyDocument");
        unknown.extend(missing.map(|name| format!("{type_name}.{name}")));
    }
    // The schema of this type does not list the attribute at all.
    unknown.remove("AWS::EC2::ClientVpnTargetNetworkAssociation.AssociationId");
    assert!(unknown.is_empty(), "{unknown:#?}");
}

#[test]
fn only_types_with_generated_names_restrict_them() {
    for facts in all() {
        let is_free = facts.names.name_suffix.is_none()
            && facts.names.reserved_prefixes.is_empty()
            && facts.names.named_otherwise_by.is_empty();
        assert!(is_free || lookup(facts.name).unwrap().name.is_some(), "{}", facts.name);
    }
}

/// The names of types and services that other files may have.
const ALLOWED: &[(&str, &str)] = &[
    // Nested stacks, custom resources, macros and the metadata for `cfn-init` are part of the template language.
    ("shared/core/src/state/tree.rs", "AWS::CloudFormation::Stack"),
    ("shared/core/src/schema/expand.rs", "AWS::CloudFormation::CustomResource"),
    ("shared/core/src/schema/mod.rs", "AWS::Serverless::"),
    ("shared/core/src/provider/choice.rs", "AWS::Serverless::"),
    ("shared/core/src/assembly/description/mod.rs", "AWS::CloudFormation::"),
    ("shared/core/src/assets/rewrite/mod.rs", "AWS::CloudFormation::"),
    ("shared/core/src/template/cloudformation_only/instances.rs", "AWS::CloudFormation::"),
    // A hint gives it as an example.
    ("shared/core/src/provider/choice.rs", "AWS::Lambda::Function"),
    // cdkd writes these resources into templates of its own.
    ("shared/core/src/release/import_template.rs", "AWS::CloudFormation::WaitConditionHandle"),
    ("shared/core/src/references/proxy/mod.rs", "AWS::CloudFormation::WaitConditionHandle"),
    ("shared/core/src/provider/single_resource_stack/outputs.rs", "AWS::SecretsManager::Secret"),
    // These write templates for CloudFormation.
    ("shared/core/src/template/for_cloudformation/probes.rs", "AWS::SecretsManager::Secret"),
    ("shared/core/src/template/macros/withheld.rs", "Custom::Application"),
];

#[test]
#[expect(clippy::disallowed_methods, reason = "the test reads the sources")]
fn other_code_names_no_resource_types() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let skipped =
        Regex::new(r"^shared/core/src/(resource_types|direct_calls)$|[/_](tests|testing)(\.rs)?$").unwrap();
    let name = Regex::new(r"(AWS|Alexa)::\w+::[\w:]*|Custom::\w+").unwrap();
    let mut paths = vec!["shared".to_owned(), "functions".to_owned()];
    let mut files = 0;
    let mut wrong = Vec::new();
    while let Some(path) = paths.pop() {
        let place = root.join(&path);
        if place.is_dir() {
            let inner = fs::read_dir(place)
                .unwrap()
                .map(|entry| format!("{path}/{}", entry.unwrap().file_name().to_string_lossy()));
            paths.extend(inner.filter(|path| !skipped.is_match(path)));
        } else if place.extension().is_some_and(|extension| extension == "rs") {
            files += 1;
            let text = fs::read_to_string(place).unwrap();
            let lines = text
                .lines()
                .take_while(|line| !line.ends_with("mod tests {") && !line.ends_with("mod testing {"));
            let code = lines.filter(|line| line.contains("::") && !line.trim_start().starts_with("//"));
            for found in code.flat_map(|line| name.find_iter(line)).map(|found| found.as_str()) {
                // The types of parameters have four parts.
                if found.split("::").count() < 4 && !ALLOWED.contains(&(path.as_str(), found)) {
                    wrong.push(format!("{path}: {found}"));
                }
            }
        }
    }
    assert!(files > 100, "only {files} sources were found");
    assert!(wrong.is_empty(), "say in `resource_types` what is special about these types: {wrong:#?}");
}
