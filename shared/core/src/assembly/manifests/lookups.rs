//! Refuses stacks that were synthesized without the result of a context lookup, such as `Vpc.fromLookup`.
//!
//! CDK gives the app a dummy value for such a lookup, such as `vpc-12345`. It lists the lookup in the manifest, but not the stack that
//! has made it (its *owner*). So a selected stack is refused in two cases:
//!
//! - Its documents contain a dummy value of the lookup.
//! - It may be the owner, and nothing shows that another stack is.
//!
//! Only an error annotation shows the owner: a construct reports an error when its lookup has failed. For example,
//! `Dev` and `Prod` share an account and a region, in which a VPC lookup is missing. If only `Prod` has reported an
//! error, `Dev` may be deployed. If both have, or neither has, `Dev` is refused.
//!
//! The reader of the assembly first fetches the documents of the stacks that [`stacks_to_read`] names, and then calls [`check`].

use std::collections::BTreeSet;

use memchr::memmem;
use serde_json::Value;

use super::manifest::MissingContext;
use super::tree::{Assembly, AssemblyStack};
use crate::assembly::stacks::selection::MAX_LISTED;
use crate::error::{Code, Error, Result};
use crate::json;
use crate::text::{abridged, several};

/// The dummy values of aws-cdk-lib by context provider, separated by spaces. They are listed here because the field
/// `dummyValue` of a manifest lacks those of a VPC, and older manifests have no such field.
const DUMMY_VALUES: [(&str, &str); 5] = [
    ("ami", "ami-1234"),
    ("availability-zones", "dummy1a dummy1b dummy1c"),
    ("hosted-zone", "DUMMY"),
    ("security-group", "sg-12345678"),
    (
        "vpc-provider",
        "vpc-12345 s-12345 s-67890 p-12345 p-67890 rtb-12345s rtb-67890s rtb-12345p rtb-57890p 1.2.3.4/5 dummy1a dummy1b",
    ),
];

/// The evidence of whether a stack has made a lookup. `reader/documents.rs` collects it.
pub(crate) struct LookupEvidence<'d> {
    /// Its templates and asset manifests.
    pub documents: Vec<&'d [u8]>,
    /// The errors that the constructs of the stack have reported. A construct adds one if the CDK CLI has tried its
    /// lookup and failed.
    pub errors: Vec<String>,
}

impl LookupEvidence<'_> {
    fn has_dummy_value(&self, lookup: &MissingContext) -> bool {
        lookup.dummy_values.iter().any(|dummy| self.documents.iter().any(|text| has_word(text, dummy)))
    }
}

/// Whether a text contains `word` with no letter or digit directly before or after it.
fn has_word(text: &[u8], word: &str) -> bool {
    memmem::find_iter(text, word).any(|start| {
        let before = text.get(..start).unwrap_or_default().last();
        let after = text.get(start + word.len());
        !before.is_some_and(u8::is_ascii_alphanumeric) && !after.is_some_and(u8::is_ascii_alphanumeric)
    })
}

/// Returns the texts to search for in a template, to see whether it has the dummy value of a lookup. `provider` and
/// `props` are from the lookup's entry in the list `missing` of the manifest.
pub(super) fn dummy_values(provider: &str, props: &Value) -> BTreeSet<String> {
    let mut search_texts = BTreeSet::new();
    for (_, values) in DUMMY_VALUES.iter().filter(|(name, _)| *name == provider) {
        search_texts.extend(values.split(' ').map(str::to_owned));
    }
    // `StringParameter.valueFromLookup` returns this text unless the app gives a default.
    if let Some(name) = props["parameterName"].as_str() {
        search_texts.insert(format!("dummy-value-for-{name}"));
    }

    // `dummyValue` may also have real texts, which a correct template can contain. For a hosted zone, it is
    // `{"Id": "DUMMY", "Name": "example.com"}`, and only `DUMMY` counts.
    for text in json::strings(&props["dummyValue"]).filter(|text| looks_made_up(text)) {
        // Constructs take an ARN apart and put it together in another form. So of `arn:…:role/DUMMY_ARN`, only
        // `DUMMY_ARN` is searched for.
        let last_part = if text.starts_with("arn:") { text.rsplit('/').next() } else { None };
        search_texts.insert(last_part.unwrap_or(text).to_owned());
    }
    search_texts.remove("");
    search_texts
}

/// Whether a text has one of the marks by which CDK's dummy values differ from real ones.
fn looks_made_up(text: &str) -> bool {
    let has_mark = ["dummy", "DUMMY", "-1234", "1234abcd", "xxxx"].iter().any(|mark| text.contains(mark));
    let has_test_prefix = text.starts_with("TEST") && text != "TEST";
    has_mark || has_test_prefix
}

/// Returns the stacks that may have made a lookup. The candidates are the stacks that have it in `missing_context`. If
/// some candidates are in the lookup's account and region, only those count. Otherwise all candidates do.
fn possible_owners<'a>(assembly: &'a Assembly, lookup: &MissingContext) -> Vec<&'a AssemblyStack> {
    // Each stack has all missing lookups of its manifest, whichever stack has made them.
    let mut owners: Vec<&AssemblyStack> =
        assembly.stacks.iter().filter(|stack| stack.missing_context.contains(lookup)).collect();

    let is_in_environment = |stack: &&AssemblyStack| stack.artifact.environment == lookup.environment;
    if lookup.environment.account.is_some() && owners.iter().any(is_in_environment) {
        owners.retain(is_in_environment);
    }
    owners
}

/// Returns the stacks whose evidence [`check`] needs for a stack: all possible owners of each lookup that this stack
/// may have made.
pub(crate) fn stacks_to_read<'a>(assembly: &'a Assembly, stack: &AssemblyStack) -> Vec<&'a AssemblyStack> {
    let mut stacks = Vec::new();
    for lookup in &stack.missing_context {
        let owners = possible_owners(assembly, lookup);
        if owners.iter().any(|owner| is_same_stack(owner, stack)) {
            stacks.extend(owners);
        }
    }
    stacks
}

fn is_same_stack(one: &AssemblyStack, other: &AssemblyStack) -> bool {
    one.folder == other.folder && one.artifact.id == other.artifact.id
}

/// Fails with `MissingContext` if a selected stack has a dummy value, or may be the owner of a missing lookup.
pub(crate) fn check<'d>(
    assembly: &Assembly,
    selected: &[&AssemblyStack],
    evidence_of: impl Fn(&AssemblyStack) -> LookupEvidence<'d>,
) -> Result<()> {
    // The keys of the context values that a selected stack lacks, or may lack.
    let mut missing_keys = BTreeSet::new();
    let mut errors = BTreeSet::new();
    for stack in selected.iter().filter(|stack| !stack.missing_context.is_empty()) {
        let evidence = evidence_of(stack);
        for lookup in &stack.missing_context {
            let owners = possible_owners(assembly, lookup);
            if evidence.has_dummy_value(lookup)
                || may_have_made_lookup(stack, &evidence, &owners, &evidence_of)
            {
                missing_keys.insert(lookup.key.as_str());
                errors.extend(evidence.errors.iter().cloned());
            }
        }
    }
    if missing_keys.is_empty() {
        Ok(())
    } else {
        Err(missing_context_error(&missing_keys, &Vec::from_iter(errors)))
    }
}

/// Whether a stack is among the possible `owners` of a lookup, and nothing shows that another one has made it.
fn may_have_made_lookup<'d>(
    stack: &AssemblyStack,
    evidence: &LookupEvidence<'_>,
    owners: &[&AssemblyStack],
    evidence_of: &impl Fn(&AssemblyStack) -> LookupEvidence<'d>,
) -> bool {
    if !owners.iter().any(|owner| is_same_stack(owner, stack)) {
        return false;
    }
    if !evidence.errors.is_empty() {
        return true;
    }

    // This stack has reported no error, so an error among the owners is that of another stack. Only such an error
    // clears this stack. A dummy value in another stack does not, because this stack may have used the same lookup in
    // an `if`, which leaves no dummy value in its template.
    let other_owner_has_errors = owners.iter().any(|owner| !evidence_of(owner).errors.is_empty());
    !other_owner_has_errors
}

fn missing_context_error(missing_keys: &BTreeSet<&str>, errors: &[String]) -> Error {
    let shown_keys: Vec<&str> = missing_keys.iter().copied().take(MAX_LISTED).collect();
    let quoted_keys = shown_keys.iter().map(|key| format!("`{key}`")).collect::<Vec<_>>().join(", ");
    let missing =
        format!("synthesized without {}: {quoted_keys}", several(missing_keys.len(), "context value"));

    let (message, first_step) = if errors.is_empty() {
        (format!("the app's lookups have not run, so it was {missing}"), "")
    } else {
        let errors = abridged(errors, MAX_LISTED, "; ");
        (format!("the app was {missing}. It reports: {errors}"), "correct what the app reports; then ")
    };
    Error::new(Code::MissingContext, message)
        .hint(format!(
            "{first_step}run `cdk synth` once with credentials of the account, commit `cdk.context.json`, and deploy again"
        ))
        .detail("keys", shown_keys)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assembly::source::open;
    use crate::assembly::testing::{ACCOUNT, Documents, manifest, request, stack};

    /// Returns whether `Dev` is refused while `Prod` is in `account`, where a VPC is missing. A stack is given as the value in its
    /// template. With the value `error`, it also reports one.
    fn refuses_dev(dev: &str, prod: &str, account: &str) -> bool {
        let mut app = Documents::default();
        let mut artifacts = json!({});
        for (name, value, account) in [("Dev", dev, ACCOUNT), ("Prod", prod, account)] {
            let template = format!("{name}.json");
            let metadata = format!("{name}.metadata.json");
            artifacts[name] = stack(&[]);
            artifacts[name]["environment"] = json!(format!("aws://{account}/us-east-1"));
            artifacts[name]["properties"]["templateFile"] = json!(template);
            artifacts[name]["additionalMetadataFile"] = json!(metadata);

            let kind = if value == "error" { "aws:cdk:error" } else { "aws:cdk:info" };
            let resource = json!({ "Type": "AWS::SQS::Queue", "Properties": { "QueueName": value } });
            app = app
                .with(&template, &json!({ "Resources": { "Q": resource } }))
                .with(&metadata, &json!({ "/Vpc": [{ "type": kind, "data": "not found" }] }));
        }

        let mut manifest = manifest(&artifacts);
        let props = json!({ "account": account, "region": "us-east-1" });
        manifest["missing"] = json!([{ "key": "vpc", "provider": "vpc-provider", "props": props }]);
        match open(&app.with("manifest.json", &manifest), request(&["Dev"])) {
            Ok(_) => false,
            Err(error) if error.code() == Code::MissingContext => true,
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn a_stack_is_refused_unless_the_lookup_is_that_of_another_one() {
        let other_account = "999999999999";
        let table = [
            ("real", "real", other_account, false),
            ("vpc-1234567", "vpc-12345", other_account, false),
            ("vpc-12345", "vpc-12345", other_account, true),
            ("real", "error", ACCOUNT, false),
            ("real", "vpc-12345", ACCOUNT, true),
            ("real", "real", ACCOUNT, true),
            ("error", "error", ACCOUNT, true),
            ("p-67890", "error", ACCOUNT, true),
        ];
        for (dev, prod, account, is_refused) in table {
            assert_eq!(refuses_dev(dev, prod, account), is_refused, "{dev} {prod} {account}");
        }
    }

    #[test]
    fn only_the_made_up_parts_of_a_dummy_value_count() {
        let role = "arn:${Token[AWS.Partition.3]}:iam::123456789012:role/DUMMY_ARN";
        let table = [
            ("hosted-zone", json!({ "dummyValue": { "Id": "DUMMY", "Name": "example.com" } }), "DUMMY"),
            ("ssm", json!({ "parameterName": "/size", "dummyValue": "small" }), "dummy-value-for-/size"),
            ("cc-api-provider", json!({ "dummyValue": [{ "Arn": role }] }), "DUMMY_ARN"),
            (
                "cc-api-provider",
                json!({ "dummyValue": [{ "Id": "TEST", "Arn": "TESTARN", "Port": "5432" }] }),
                "TESTARN",
            ),
        ];
        for (provider, props, expected) in table {
            assert_eq!(Vec::from_iter(dummy_values(provider, &props)), [expected]);
        }
    }
}
