//! This module creates the physical names of resources: see `docs/contributing/decisions/resources.md#generated-names-are-never-reused`.
//!
//! A [`NameRule`] says which property has the name of a type, and which names are allowed. `NameRule::from_schema`
//! derives it from the pattern in the schema, and `apply_naming_facts` corrects it. [`physical_name`] then makes a name
//! from the rule and a [`NameSeed`]. For example, the bucket `Uploads` of the stack `MyApp` is named `myapp-uploads-`,
//! followed by a hash of ten characters.

//! - `from_schema.rs` finds the property with the name, and its limits.
//! - `pattern.rs` reads the allowed characters and the length from a regular expression.

mod from_schema;
mod pattern;

use std::fmt;

use serde_json::Value;
use sha2::{Digest, Sha256};

use super::TypeSchema;
use crate::json::scalar;
use crate::name::{Account, LogicalId, Region, StackName};
use crate::resource_types::{Naming, Suffix, facts};

/// The number of base32 digits in the hash of a name. They contain 50 bits.
const HASH_LENGTH: usize = 10;
const BASE32: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
/// cdkd sets no name if a type allows only names shorter than this. They would not have enough room for the
/// hash, the name of the stack and the logical id.
const SHORTEST_NAME: usize = 16;

/// The rule for the optional name of a resource type. A name consists of letters, digits and the separator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameRule {
    /// The property that contains the name, such as `QueueName`.
    pub property: String,
    /// The largest length in characters.
    pub max_length: usize,
    /// Whether capital letters are forbidden.
    pub lower_case: bool,
    /// The character between words, or `None` if the type allows none.
    pub separator: Option<char>,
    /// An ending that the name needs if a certain property is true.
    pub suffix: Option<Suffix>,
    /// Beginnings that the service reserves, in lower case. If the name of the stack begins with such a prefix, `cdkd`
    /// is put before it. For example, the names of SSM parameters in the stack `AwsDemo` begin with `cdkd-AwsDemo`.
    pub reserved: &'static [&'static str],
    /// Properties that choose another way of naming. If one of them is set, cdkd sets no name.
    pub named_otherwise_by: &'static [&'static str],
    /// Whether the name consists of only the logical id and the hash.
    pub omits_stack: bool,
}

/// The facts from which a physical name is created.
#[derive(Clone, Debug)]
pub(crate) struct NameSeed<'a> {
    pub account: &'a Account,
    pub region: &'a Region,
    pub stack: &'a StackName,
    /// A text that no other run has, so that no name is used twice. A retained resource may still have an earlier name, and some
    /// services block the name of a deleted resource for a while (SQS for a minute).
    pub salt: &'a str,
    pub logical_id: &'a LogicalId,
    /// The number of times that the resource has been replaced.
    pub generation: u64,
}

/// Returns the property and the value of the name that cdkd gives to a resource without one in the template.
///
/// The name is `{stack}-{logicalId}-{hash of the seed}`, adapted to the length and the characters that the
/// type allows. The hash is never shortened. Returns `None` if the type has no optional name, or if
/// `properties` contain a name.
pub(crate) fn physical_name(
    schema: &TypeSchema,
    seed: &NameSeed<'_>,
    properties: &Value,
) -> Option<(String, String)> {
    let rule = schema.name.as_ref()?;
    let is_set = |property: &str| properties.get(property).is_some_and(|value| !value.is_null());
    if is_set(&rule.property) || rule.named_otherwise_by.iter().any(|property| is_set(property)) {
        return None;
    }
    Some((rule.property.clone(), rule.compose(seed, properties)?))
}

impl NameRule {
    fn new(property: String, max_length: usize, lower_case: bool, separator: Option<char>) -> Self {
        Self {
            property,
            max_length,
            lower_case,
            separator,
            suffix: None,
            reserved: &[],
            named_otherwise_by: &[],
            omits_stack: false,
        }
    }

    /// Builds the name. Returns `None` if the hash and the suffix alone use up the allowed length.
    fn compose(&self, seed: &NameSeed<'_>, properties: &Value) -> Option<String> {
        let suffix = self.needed_suffix(properties);
        let separator = self.separator.map_or_default(String::from);
        let room_before_hash = self.max_length.checked_sub(HASH_LENGTH + separator.len() + suffix.len())?;
        if room_before_hash == 0 {
            return None;
        }

        let mut stack =
            if self.omits_stack { String::new() } else { self.with_allowed_characters(seed.stack.as_str()) };
        if self.reserved.iter().any(|prefix| stack.to_ascii_lowercase().starts_with(prefix)) {
            stack = format!("cdkd{separator}{stack}");
        }
        let logical_id = self.with_allowed_characters(seed.logical_id.as_str());
        // If both names do not fit, the name of the stack is shortened first, but not below half of the room. The
        // logical id gets the rest. With room for 20 characters, two names of 15 characters each are cut to 10.
        let room_for_names = room_before_hash.saturating_sub(separator.len());
        let room_for_stack = room_for_names.saturating_sub(logical_id.len()).max(room_for_names / 2);
        let stack = self.shorten(&stack, room_for_stack);
        let logical_id = self.shorten(&logical_id, room_for_names - stack.len());

        let words = [stack, logical_id, &hash(seed)];
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        Some(words.join(&separator) + suffix)
    }

    /// Returns the ending that these properties require, such as `.fifo` for a FIFO queue, or an empty text.
    fn needed_suffix(&self, properties: &Value) -> &'static str {
        let Some(suffix) = self.suffix else { return "" };
        let is_switched_on = properties.get(suffix.when).and_then(scalar).as_deref() == Some("true");
        if is_switched_on { suffix.text } else { "" }
    }

    /// Replaces other characters by the separator. Several of them become one separator, because some
    /// services refuse names with `--`.
    fn with_allowed_characters(&self, text: &str) -> String {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let allowed = words.collect::<Vec<_>>().join(&self.separator.map_or_default(String::from));
        if self.lower_case { allowed.to_ascii_lowercase() } else { allowed }
    }

    /// Cuts a text to `length` bytes, and removes separators that are left at its end.
    fn shorten<'t>(&self, text: &'t str, length: usize) -> &'t str {
        let shortened = text.get(..length).unwrap_or(text);
        self.separator.map_or(shortened, |separator| shortened.trim_end_matches(separator))
    }

    /// Reads the text that [`fmt::Display`] writes. That text lacks the suffix, the reserved beginnings and the other
    /// ways of naming, which `apply_naming_facts` adds later.
    pub(super) fn parse_field(text: &str) -> Option<Self> {
        let mut words = text.split(':');
        let property = words.next()?.to_owned();
        let max_length = words.next()?.parse().ok()?;
        let case_and_separator = words.next()?;
        let lower_case = case_and_separator.starts_with('a');
        let separator = case_and_separator.chars().nth(1);
        Some(Self::new(property, max_length, lower_case, separator))
    }
}

/// Writes the naming rule for the generated table of types, from which `parse_field` reads it at run time. For example,
/// `QueueName:80:A-` has the property, the largest length, `A` (any case) or `a` (only lower case), and the separator.
impl fmt::Display for NameRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let case = if self.lower_case { 'a' } else { 'A' };
        let separator = self.separator.map_or_default(String::from);
        write!(f, "{}:{}:{case}{separator}", self.property, self.max_length)
    }
}

/// Returns the first 50 bits of a SHA-256 in lower-case base32. The hash covers the parts of the seed, one on
/// each line, which is unambiguous because no part contains a line break.
fn hash(seed: &NameSeed<'_>) -> String {
    let NameSeed { account, region, stack, salt, logical_id, generation } = seed;
    let digest = Sha256::digest(format!("{account}\n{region}\n{stack}\n{salt}\n{logical_id}\n{generation}"));
    // Each digit takes five bits, from the highest down.
    let bits = digest.iter().take(8).fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
    (0..HASH_LENGTH).map(|i| char::from(BASE32[((bits >> (59 - 5 * i)) & 31) as usize])).collect()
}

/// Whether a name ends as those that cdkd generates.
pub(crate) fn ends_with_hash(name: &str) -> bool {
    let hash = name.rsplit('-').next().unwrap_or_default();
    hash.len() == HASH_LENGTH && hash.bytes().all(|digit| BASE32.contains(&digit))
}

/// Returns `{stack}-{logicalId}-{hash}` without applying a naming rule. `expanded_reference` uses it as the physical id
/// of a resource that cdkd deploys as parts.
pub(super) fn plain_name(seed: &NameSeed<'_>) -> String {
    format!("{}-{}-{}", seed.stack.flattened(), seed.logical_id, hash(seed))
}

/// Replaces, removes or completes the naming rule of a schema with the `NameFacts` of its type.
pub(super) fn apply_naming_facts(schema: &mut TypeSchema) {
    let facts = facts(&schema.type_name);
    match facts.names.naming {
        Naming::BySchema => {}
        Naming::Never => schema.name = None,
        Naming::AnyCase(property, max_length) | Naming::LowerCase(property, max_length) => {
            let lower_case = matches!(facts.names.naming, Naming::LowerCase(..));
            schema.name = Some(NameRule::new(property.to_owned(), max_length, lower_case, Some('-')));
        }
    }
    if let Some(rule) = &mut schema.name {
        rule.suffix = facts.names.name_suffix;
        rule.named_otherwise_by = facts.names.named_otherwise_by;
        rule.omits_stack = facts.names.omits_stack;
        rule.reserved = facts.names.reserved_prefixes;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::super::lookup;
    use super::*;

    fn with_seed<T>(
        stack: &str,
        logical_id: &str,
        generation: u64,
        act: impl FnOnce(&NameSeed<'_>) -> T,
    ) -> Option<T> {
        let account: Account = "123456789012".parse().ok()?;
        let region: Region = "eu-west-1".parse().ok()?;
        let stack = stack.parse().ok()?;
        let logical_id = logical_id.parse().ok()?;
        let seed = NameSeed {
            account: &account,
            region: &region,
            salt: "arn:stack/0",
            stack: &stack,
            logical_id: &logical_id,
            generation,
        };
        Some(act(&seed))
    }

    /// Calls `act` with a seed for tests: stack `App` and logical id `Queue1`.
    pub(in super::super) fn seed<T>(act: impl FnOnce(&NameSeed<'_>) -> T) {
        assert!(with_seed("App", "Queue1", 0, act).is_some());
    }

    fn name(type_name: &str, stack: &str, logical_id: &str, properties: &Value) -> Option<String> {
        let schema = lookup(type_name)?;
        let name = with_seed(stack, logical_id, 0, |seed| physical_name(&schema, seed, properties))?;
        name.map(|(_, name)| name)
    }

    /// Replaces the hash in a name by `#`.
    fn without_hash(name: &str) -> String {
        let hash = name.rsplit('-').next().unwrap_or_default();
        let hash = hash.split('.').next().unwrap_or_default();
        assert_eq!(hash.len(), HASH_LENGTH, "{name}");
        name.replace(hash, "#")
    }

    #[test]
    fn a_name_has_the_stack_the_logical_id_and_a_hash_in_the_form_of_the_type() {
        let long = "L".repeat(80);
        for (type_name, stack, logical_id, properties, want) in [
            ("AWS::SQS::Queue", "App", "Jobs", json!({}), "App-Jobs-#"),
            ("AWS::SQS::Queue", "App", "Jobs", json!({"QueueName": null}), "App-Jobs-#"),
            ("AWS::SQS::Queue", "App", "Jobs", json!({"FifoQueue": true}), "App-Jobs-#.fifo"),
            ("AWS::SQS::Queue", "App", "Jobs", json!({"FifoQueue": "true"}), "App-Jobs-#.fifo"),
            ("AWS::SQS::Queue", "App", "Jobs", json!({"FifoQueue": false}), "App-Jobs-#"),
            ("AWS::SNS::Topic", "App", "News", json!({"FifoTopic": true}), "App-News-#.fifo"),
            ("AWS::S3::Bucket", "MyApp", "Uploads", json!({}), "myapp-uploads-#"),
            ("AWS::SecretsManager::Secret", "shop-prod", "Password1A", json!({}), "Password1A-#"),
            // The stack is nested, or its name contains several separators in a row.
            ("AWS::SQS::Queue", "App~Child", "Jobs", json!({}), "App-Child-Jobs-#"),
            ("AWS::RDS::DBCluster", "a--b-", "Db", json!({}), "a-b-db-#"),
            // The service reserves the beginning `aws`.
            ("AWS::SSM::Parameter", "AwsThing", "P", json!({}), "cdkd-AwsThing-P-#"),
            ("AWS::SSM::Parameter", "Thing", "P", json!({}), "Thing-P-#"),
            // The name of the stack is shortened first, but not below half of the room.
            ("AWS::OpenSearchService::Domain", "Production", "Search", json!({}), "production-search-#"),
            ("AWS::OpenSearchService::Domain", "ProductionStack", "Search", json!({}), "production-search-#"),
            (
                "AWS::OpenSearchService::Domain",
                "ProductionStack",
                "SearchDomain",
                json!({}),
                "producti-searchdo-#",
            ),
            (
                "AWS::OpenSearchService::Domain",
                "Pro-ductionStack",
                "SearchDomain",
                json!({}),
                "pro-duct-searchdo-#",
            ),
            (
                "AWS::OpenSearchService::Domain",
                "Product-ionStack",
                "SearchDomain",
                json!({}),
                "product-searchdom-#",
            ),
        ] {
            let name = name(type_name, stack, logical_id, &properties).unwrap_or_default();
            assert_eq!(without_hash(&name), want, "{type_name} {stack} {logical_id} {properties}");
        }
        for (type_name, longest) in [
            ("AWS::SQS::Queue", 80),
            ("AWS::IAM::Role", 64),
            ("AWS::Lambda::Function", 64),
            ("AWS::ElasticLoadBalancingV2::LoadBalancer", 32),
            ("AWS::S3::Bucket", 63),
            ("AWS::IAM::ManagedPolicy", 128),
        ] {
            let name = name(type_name, &long, &long, &json!({"FifoQueue": true})).unwrap_or_default();
            assert_eq!(name.len(), longest, "{type_name}: {name}");
        }
    }

    #[test]
    fn no_name_is_set_if_there_is_one_or_the_type_has_no_rule() {
        for (type_name, properties) in [
            ("AWS::SQS::Queue", json!({"QueueName": "mine"})),
            ("AWS::S3::Bucket", json!({"BucketNamePrefix": "mine"})),
            ("AWS::Route53::HostedZone", json!({})),
            ("AWS::ApiGateway::Stage", json!({})),
            ("AWS::Cognito::UserPool", json!({})),
            ("AWS::SNS::Subscription", json!({})),
            ("AWS::EC2::VPC", json!({})),
            ("AWS::S3Express::DirectoryBucket", json!({})),
        ] {
            assert_eq!(name(type_name, "App", "Thing", &properties), None, "{type_name}");
        }
    }

    #[test]
    fn a_name_stays_until_the_next_replacement() {
        let hash_of = |stack: &str, id: &str, generation| with_seed(stack, id, generation, hash);
        let first = hash_of("App", "Jobs", 0);
        // The value must never change, because resources that an interrupted run has created could not be
        // found again.
        assert_eq!(first.as_deref(), Some("weel66e4ab"));
        assert_eq!(hash_of("App", "Jobs", 0), first);
        for other in [hash_of("App", "Jobs", 1), hash_of("App2", "Jobs", 0), hash_of("App", "Jobs2", 0)] {
            assert_ne!(other, first);
        }
    }

    #[test]
    fn reviewed_types_and_properties_are_in_the_schemas() {
        for facts in crate::resource_types::all() {
            let (Naming::AnyCase(property, max_length) | Naming::LowerCase(property, max_length)) =
                &facts.names.naming
            else {
                continue;
            };
            let type_name = facts.name;
            let schema = lookup(type_name).unwrap_or_default();
            assert!(!schema.required.iter().any(|required| required == property), "{type_name} {property}");
            let fixed = schema.create_only.iter().chain(&schema.primary_identifier);
            assert!(fixed.into_iter().any(|path| path.to_string() == *property), "{type_name} {property}");
            assert!(
                !schema.read_only.iter().any(|path| path.to_string() == *property),
                "{type_name} {property}"
            );
            assert!(*max_length >= SHORTEST_NAME, "{type_name}");
        }
    }
}
