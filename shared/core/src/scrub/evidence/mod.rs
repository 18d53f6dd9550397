//! Decides whether a text that equals a secret is a leak, so that the scrub does not change the meaning of an app
//! (requirement S26).
//!
//! Suppose that a secret has the field `"bucket": "acme-logs"`, and the template also has `acme-logs` as a literal. A dynamic
//! reference in its place would break the app as soon as the secret changes. So [`Evidence`] collects from the stored documents
//! where each text has come from.
//!
//! cdkd itself always writes references. A value in its own documents has therefore come from the app, from AWS or from the
//! handler of a custom resource. Only a record that another tool has written can have leaked it.
//!
//! The cleaner asks `obstacle` about each match. The scrub adds the records and revisions that have matches with
//! [`Evidence::add_version`]. If there may be a leak, it adds what is deployed with [`Evidence::add_stack`], and
//! searches again. `sources.rs` has these two methods, and sorts the texts of the documents by their source.

mod sources;

use std::collections::BTreeSet;

use super::cleaner::Obstacle;
use super::report::Examined;
use crate::name::{Account, Region};
use crate::schema;
use crate::secrets::attribute_store::is_in_attribute_store;
use crate::secrets::chance::{KnownTexts, is_plain_word_or_number};
use crate::secrets::redactor::{
    Sensitivity, is_field_without_credential_key, may_be_public, may_be_returned_id,
};
use crate::value::Secret;

pub use sources::declared_outputs;

/// The texts in the documents of a stack, and of the stacks that it reads from, grouped by their source. A `KnownTexts`
/// contains a match if that is any part of one of its texts, ignoring case.
#[derive(Clone, Default)]
pub struct Evidence {
    /// What AWS shows to everybody: the account, the region, and the identifiers and attributes that it has chosen.
    /// A value of a dynamic reference that is found here is no leak, even if it is a credential.
    public_ids: KnownTexts,
    /// What a deploy of the same app starts from: its templates and parameters, and the attributes of handlers that they use.
    deploy_inputs: KnownTexts,
    /// The properties and outputs that the last deploy has computed. The next deploy may need these texts too.
    computed: KnownTexts,
    /// The values that the app shows in outputs on purpose. See [`declared_outputs`].
    declared_outputs: BTreeSet<String>,
    /// Every text that is known to have another source than a secret, including the texts of earlier deploys. Unlike
    /// `public_ids`, it clears only settings, plain words and numbers.
    explained: KnownTexts,
    /// The ids and the attributes that the handlers of custom resources have chosen themselves, and not taken from their properties.
    chosen_by_handlers: KnownTexts,
    /// What other tools have written into records. A text that is found here may have been copied out of a secret.
    from_other_tools: KnownTexts,
    /// Whether any version of a record was written by another tool than cdkd. If so, a seeming match by chance may be
    /// a leak, and the scrub reads more evidence.
    has_foreign_records: bool,
    /// The references in outputs. Before a scrub, their plaintexts may have been passed on to other stacks.
    references_in_outputs: BTreeSet<String>,
    /// What the scrub has decided about each secret in the documents of stacks. The scrub examines the stacks first,
    /// and sets this field only for the documents of runs.
    pub stack_verdicts: StackVerdicts,
}

/// The dynamic references whose values were found in the documents of stacks.
#[derive(Clone, Default)]
pub struct StackVerdicts {
    /// The references whose values were judged to be leaks.
    pub leaked: BTreeSet<String>,
    /// The references whose values were judged to be ordinary settings.
    pub settings: BTreeSet<String>,
}

impl StackVerdicts {
    pub fn from_examined(examined: &[Examined]) -> Self {
        let found_secrets = examined.iter().flat_map(|result| &result.secrets);
        Self {
            leaked: found_secrets.map(|secret| secret.reference.clone()).collect(),
            settings: examined.iter().flat_map(|result| result.settings.iter().cloned()).collect(),
        }
    }
}

impl Evidence {
    pub fn new(account: &Account, region: &Region) -> Self {
        let mut evidence = Self::default();
        for text in [account.as_str(), region.as_str(), region.partition().url_suffix] {
            evidence.public_ids.add(text);
        }
        evidence
    }

    pub const fn has_foreign_records(&self) -> bool {
        self.has_foreign_records
    }

    /// Returns why a match has to stay, or `None` if it is a leak that can be removed. `matched_text` is the text that matches `secret`.
    ///
    /// `sensitivity` says what kind of value has matched: a `Credential`, a `Setting` that the app refers to, or a field of a JSON
    /// secret that the app does not refer to (`OtherSetting`, or `OtherRandomField` if it looks generated).
    pub(super) fn obstacle(
        &self,
        secret: &Secret,
        matched_text: &str,
        sensitivity: Sensitivity,
    ) -> Option<Obstacle> {
        if let Some(minted) = &secret.minted {
            // AWS or a handler has generated this secret, so only a mask could take its place. For example, a custom
            // resource has returned a password that a function has in its environment. The password cannot be read
            // again, so the next deploy needs the recorded value.
            let is_used_by_resource =
                schema::is_custom(&minted.type_name) && self.computed.contains(matched_text);
            let is_needed = is_used_by_resource || self.deploy_inputs.contains(matched_text);
            return is_needed.then_some(Obstacle::InApp);
        }

        // The value is a setting in a JSON secret, such as a port, and the app does not even refer to that field.
        if sensitivity == Sensitivity::OtherSetting {
            return Some(Obstacle::Chance);
        }
        if self.is_public_id(secret, matched_text) || self.is_setting_in_stacks(secret, matched_text) {
            return Some(Obstacle::Chance);
        }

        // A setting such as a host name, or a plain word such as `postgres`, often occurs by chance. It is no leak if
        // it has another source, for example a literal in the template. Without such a source, a password that is a
        // plain word counts as a leak. A setting also needs a sign that it was copied out of the secret.
        if sensitivity == Sensitivity::Setting || is_plain_word_or_number(matched_text) {
            let may_have_leaked = sensitivity == Sensitivity::Credential
                || self.may_have_leaked_as_setting(secret, matched_text);
            let is_leak = may_have_leaked && !self.explained.contains(matched_text);
            return if is_leak { None } else { Some(Obstacle::Chance) };
        }

        if self.is_setting_in_output(secret, matched_text) {
            return Some(Obstacle::InOutput);
        }
        if sensitivity == Sensitivity::OtherRandomField {
            return Some(Obstacle::OnlyLooksRandom);
        }
        self.is_needed_by_app(secret, matched_text).then_some(Obstacle::InApp)
    }

    /// Whether the text is an id that AWS or a handler has chosen, and that somebody has copied into the secret.
    /// For example, a secret has the ARN of a queue as a field. The same ARN in the record is then no leak.
    fn is_public_id(&self, secret: &Secret, text: &str) -> bool {
        if self.public_ids.contains(text) {
            return true;
        }
        self.chosen_by_handlers.contains(text) && may_be_returned_id(secret, text)
    }

    /// Whether the search of the stacks has judged the value to be only a setting. The documents of a run rely on that
    /// verdict. For example, an old plan names a bucket that has since moved to another stack, so the current record of
    /// the planned stack no longer explains the name.
    fn is_setting_in_stacks(&self, secret: &Secret, text: &str) -> bool {
        if self.has_leaked_in_stacks(secret) {
            return false;
        }
        self.stack_verdicts.settings.contains(&secret.token) && may_be_public(secret, text)
    }

    fn has_leaked_in_stacks(&self, secret: &Secret) -> bool {
        self.stack_verdicts.leaked.contains(&secret.token)
    }

    /// Whether there is a sign that a setting was copied out of the secret: another tool has written the text into a
    /// record, or the secret has leaked in a stack. A plain word is never taken for such a copy.
    fn may_have_leaked_as_setting(&self, secret: &Secret, text: &str) -> bool {
        if is_plain_word_or_number(text) {
            return false;
        }
        self.from_other_tools.contains(text) || self.has_leaked_in_stacks(secret)
    }

    /// Whether the app shows the value in an output, and so treats it as a setting. For example, the output `ApiUrl`
    /// equals the field `url` of a secret. The output proves nothing if the value may have come from another stack, or
    /// is known to have leaked.
    fn is_setting_in_output(&self, secret: &Secret, text: &str) -> bool {
        if self.may_be_imported(secret, text) || self.has_leaked_in_stacks(secret) {
            return false;
        }
        self.declared_outputs.contains(text) && is_field_without_credential_key(secret, text)
    }

    /// Whether the plaintext may have reached the stack through the output of another stack. For example, another tool
    /// has recorded a password in an export, and cdkd has then imported that text. If an earlier scrub has cleaned the
    /// export, only the reference in the producer's outputs still shows this.
    fn may_be_imported(&self, secret: &Secret, text: &str) -> bool {
        self.from_other_tools.contains(text) || self.references_in_outputs.contains(&secret.token)
    }

    /// Whether a deploy of the same app needs the value in plain text.
    fn is_needed_by_app(&self, secret: &Secret, text: &str) -> bool {
        if self.deploy_inputs.contains(text) {
            return true;
        }
        // cdkd keeps the secret attributes of custom resources in Secrets Manager, in an attribute store. Such a value
        // is never rotated, so its reference can always take its place.
        if is_in_attribute_store(secret) {
            return false;
        }
        // cdkd itself always writes references. So a computed plaintext is the app's own, unless it may have come from
        // another stack.
        self.computed.contains(text) && !self.may_be_imported(secret, text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::digest::Digest;
    use crate::name::RecordKey;
    use crate::scrub::inventory::Kind;
    use crate::state::Record;

    #[test]
    fn s26_a_declared_output_is_a_setting_unless_a_name_says_otherwise() {
        let key = RecordKey::parse("Shop", "us-east-1").unwrap();
        let outputs = json!({
            "Shell": "aws ecs list-tasks --cluster $(cat name)", "Bus": "bus7f3a9c", "ApiKey": "named-so",
            "ExportsOutputRefLookup0A1B2C3D": "automatic",
        });
        let record = json!({
            "version": 9, "stackName": "Shop", "region": "us-east-1", "outputs": outputs, "lastModified": 1, "resources": {},
        });
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let evidence = Evidence { declared_outputs: declared_outputs(&key, &record), ..Evidence::default() };

        for (field, value, stays) in [
            ("shell", "aws ecs list-tasks --cluster $(cat name)", true),
            ("bus", "bus7f3a9c", true),
            ("bus", "7f3a9c", false),
            ("password", "bus7f3a9c", false),
            ("", "bus7f3a9c", false),
            ("stripe", "named-so", false),
            ("stripe", "automatic", false),
        ] {
            let secret =
                Secret::own(format!("{{{{resolve:secretsmanager:settings:SecretString:{field}::}}}}"));
            let obstacle = evidence.obstacle(&secret, value, Sensitivity::Credential);
            assert_eq!(obstacle == Some(Obstacle::InOutput), stays, "{field}: {value}");
        }
    }

    #[test]
    fn s26_only_what_the_app_does_not_deploy_is_a_leak() {
        let key = RecordKey::parse("Shop", "us-east-1").unwrap();
        let revision = |value: Value| {
            let body = json!({ "templates": { "": value } }).to_string().into_bytes();
            (key.revision("cdkd", &Digest::compute(&body)), body)
        };
        let earlier = revision(json!("typed-earlier"));
        let deployed = revision(json!(["typed-now", { "Fn::GetAtt": ["Lookup", "Used"] }]));
        let record = json!({
            "version": 9, "stackName": "Shop", "region": "us-east-1", "outputs": {}, "lastModified": 1,
            "deploy": { "stackId": "id", "revision": Digest::compute(&deployed.1) },
            "resources": {
                "Files": { "resourceType": "AWS::S3::Bucket", "physicalId": "shop-files-1", "properties": {} },
                "Lookup": {
                    "resourceType": "Custom::Lookup", "physicalId": "l", "properties": {},
                    "attributes": { "Used": "in-use", "Other": "not-needed" },
                },
            },
        });

        let mut evidence = Evidence::new(&"123456789012".parse().unwrap(), &key.region);
        evidence
            .add_stack(&[(key.state("cdkd"), record.to_string().into_bytes()), earlier, deployed], "cdkd");
        evidence.add_version(
            &Kind::Record(key),
            br#"{"version": 8, "outputs": {"A": "by-a-tool", "B": "typed-now"}}"#,
        );

        let chance = Some(Obstacle::Chance);
        let table = [
            ("us-east-1", chance, chance),
            ("shop-files-1", chance, chance),
            ("typed-now", chance, Some(Obstacle::InApp)),
            ("in-use", chance, Some(Obstacle::InApp)),
            ("typed-earlier", chance, None),
            ("not-needed", chance, None),
            ("by-a-tool", None, None),
        ];
        for (part, as_setting, as_credential) in table {
            let found = [Sensitivity::Setting, Sensitivity::Credential]
                .map(|sensitivity| evidence.obstacle(&Secret::own("s"), part, sensitivity));
            assert_eq!(found, [as_setting, as_credential], "{part}");
        }

        // Nothing is removed for a field to which the app does not refer, unless it is a credential.
        for part in ["typed-now", "typed-earlier", "by-a-tool"] {
            let found = [Sensitivity::OtherSetting, Sensitivity::OtherRandomField]
                .map(|sensitivity| evidence.obstacle(&Secret::own("s"), part, sensitivity));
            assert_eq!(found, [chance, Some(Obstacle::OnlyLooksRandom)], "{part}");
        }
    }
}
