//! Names are parsed once, where they enter cdkd. Whoever holds a value of one of these types can rely on it.
//!
//! The macro `name!` declares the types whose form is checked, such as [`Region`].
//!
//! - `identifiers` has the types that take any text, such as [`PhysicalId`].
//! - `record_key` has [`RecordKey`], which identifies a deployed stack.

mod identifiers;
mod record_key;

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

pub use self::identifiers::{ExportName, PhysicalId, ResourceType};
pub(crate) use self::identifiers::{compares_as_text, identifier, reads_as_text};
pub use self::record_key::RecordKey;
use crate::arn::Arn;
use crate::error::{Code, Error};

/// Declares a type for texts that have a fixed form. `$parse` returns the normalized text if it is valid, and `$form` describes valid
/// texts in the error message.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $parse:expr, $form:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                let parse: fn(&str) -> Option<String> = $parse;
                parse(text).map(Self).ok_or_else(|| {
                    Error::new(Code::InvalidInput, format!("`{text}` is not a valid {}", $form))
                })
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = Cow::<'de, str>::deserialize(deserializer)?;
                text.parse().map_err(|error: Error| D::Error::custom(error.message()))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
    };
}

fn text_if(is_valid: bool, text: &str) -> Option<String> {
    is_valid.then(|| text.to_owned())
}

fn is_stack_name_segment(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        && text.len() <= 128
}

name!(
    /// The name of a stack: `[A-Za-z][A-Za-z0-9-]*`, at most 128 characters (CloudFormation API Reference,
    /// `CreateStack`). The record of a nested stack is called `Parent~LogicalId`, at any depth. Each
    /// part between the `~` then has that form, and the whole name has at most 512 characters.
    StackName,
    |text| text_if(text.len() <= 512 && text.split('~').all(is_stack_name_segment), text),
    "stack name (a letter, then letters, digits and `-`, at most 128 characters)"
);

name!(
    /// The name of a region in lower case: `US-EAST-1` is the region `us-east-1` (requirement A15).
    Region,
    parse_region,
    "region (such as `eu-west-1`)"
);

/// Accepts three or more alphanumeric parts that are joined by `-`, if the last one is a number.
fn parse_region(text: &str) -> Option<String> {
    let lower = text.to_ascii_lowercase();
    let parts: Vec<&str> = lower.split('-').collect();
    let [_, _, .., last_part] = parts.as_slice() else { return None };

    let ends_with_number = last_part.chars().all(|c| c.is_ascii_digit());
    let is_valid = ends_with_number && parts.iter().all(|part| is_alphanumeric_word(part));
    is_valid.then_some(lower)
}

fn is_alphanumeric_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric())
}

name!(
    /// The id of an AWS account, which has 12 digits.
    Account,
    |text| text_if(text.len() == 12 && text.chars().all(|c| c.is_ascii_digit()), text),
    "account id (12 digits)"
);

name!(
    /// The logical id of a resource, which has 1 to 255 letters and digits.
    LogicalId,
    |text| text_if(text.len() <= 255 && is_alphanumeric_word(text), text),
    "logical id (letters and digits, at most 255)"
);

reads_as_text!(LogicalId);

impl LogicalId {
    /// Creates a logical id without checking its form, because the records of other tools may have ids that no template could.
    pub(crate) fn unchecked(text: &str) -> Self {
        Self(text.to_owned())
    }
}

name!(
    /// The ARN of an IAM role with any path: `arn:{partition}:iam::{account}:role/{path}{name}` (requirement G9).
    /// The IAM User Guide describes the ARN under "IAM identifiers", and the IAM API Reference says under
    /// `CreateRole` what a path and a name may contain.
    RoleArn,
    |text| text_if(is_role_arn(text), text),
    "ARN of a role (such as `arn:aws:iam::111122223333:role/reader`)"
);

fn is_role_arn(arn: &str) -> bool {
    let Some(Arn { partition, service: "iam", region: "", account, resource }) = Arn::parse(arn) else {
        return false;
    };
    is_partition_name(partition) && account.parse::<Account>().is_ok() && is_role_resource(resource)
}

/// Checks only the form of the name, so that a new partition needs no change here.
fn is_partition_name(name: &str) -> bool {
    let Some(suffix) = name.strip_prefix("aws") else { return false };
    suffix.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// Whether the last field of an ARN has the form `role/{path}{name}`.
fn is_role_resource(resource: &str) -> bool {
    let Some(path_and_name) = resource.strip_prefix("role/") else { return false };
    if !path_and_name.chars().all(|c| c.is_ascii_graphic()) {
        return false;
    }
    let name = path_and_name.rsplit('/').next().unwrap_or_default();
    (1..=64).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c))
}

impl RoleArn {
    /// Returns the name of the partition, such as `aws`.
    pub fn partition(&self) -> &str {
        self.fields().partition
    }

    pub fn account(&self) -> Account {
        Account(self.fields().account.to_owned())
    }

    #[expect(clippy::expect_used, reason = "only a text with all fields becomes a `RoleArn`")]
    fn fields(&self) -> Arn<'_> {
        Arn::parse(&self.0).expect("the ARN was checked when it was parsed")
    }
}

impl Arn<'_> {
    /// Returns the region, unless the field is empty or names none.
    pub fn parsed_region(&self) -> Option<Region> {
        self.region.parse().ok()
    }
}

impl StackName {
    /// Returns the name of the parent, if this is the name of a nested stack.
    pub fn parent(&self) -> Option<StackName> {
        self.0.rsplit_once('~').map(|(parent, _)| StackName(parent.to_owned()))
    }

    pub fn is_nested(&self) -> bool {
        self.0.contains('~')
    }

    /// Returns the name of the outermost stack, which is the one that is deployed and destroyed.
    #[must_use]
    pub fn root(&self) -> StackName {
        StackName(self.0.split('~').next().unwrap_or_default().to_owned())
    }

    /// Returns the name of the stack that is nested in this one under a logical id.
    #[must_use]
    pub fn nested(&self, logical_id: &str) -> StackName {
        StackName(format!("{}~{logical_id}", self.0))
    }
}

/// A partition of AWS, which is the second field of an ARN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    pub name: &'static str,
    /// The value of `AWS::URLSuffix`.
    pub url_suffix: &'static str,
}

/// The partitions other than `aws`, by the prefix of their regions. Source: `regionRegex` and
/// `dnsSuffix` in botocore's `endpoints.json`.
const PARTITIONS: &[(&str, Partition)] = &[
    ("cn-", Partition { name: "aws-cn", url_suffix: "amazonaws.com.cn" }),
    ("us-gov-", Partition { name: "aws-us-gov", url_suffix: "amazonaws.com" }),
    ("us-isob-", Partition { name: "aws-iso-b", url_suffix: "sc2s.sgov.gov" }),
    ("us-isof-", Partition { name: "aws-iso-f", url_suffix: "csp.hci.ic.gov" }),
    ("eu-isoe-", Partition { name: "aws-iso-e", url_suffix: "cloud.adc-e.uk" }),
    ("us-iso-", Partition { name: "aws-iso", url_suffix: "c2s.ic.gov" }),
    ("eusc-", Partition { name: "aws-eusc", url_suffix: "amazonaws.eu" }),
];

impl Region {
    pub fn partition(&self) -> Partition {
        for (prefix, partition) in PARTITIONS {
            if self.0.starts_with(prefix) {
                return *partition;
            }
        }
        Partition { name: "aws", url_suffix: "amazonaws.com" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_names_and_names_of_nested_stacks() {
        for good in ["A", "Web-App2", "Parent~Child", "Parent~Child~Grand"] {
            assert!(good.parse::<StackName>().is_ok(), "{good}");
        }
        for bad in ["", "1A", "A_b", "A/b", "A~", "~A", "-A", &"A".repeat(129)] {
            assert!(bad.parse::<StackName>().is_err(), "{bad}");
        }
        let nested: StackName = "P~C~G".parse().unwrap();
        assert_eq!(nested.parent().unwrap().as_str(), "P~C");
        assert_eq!(nested.parent().unwrap().nested("G"), nested);
    }

    #[test]
    fn a15_a_region_in_upper_case_is_the_region() {
        assert_eq!("US-EAST-1".parse::<Region>().unwrap().as_str(), "us-east-1");
        for bad in ["", "us", "us-east", "us-east-x", "us--1", "agnostic"] {
            assert!(bad.parse::<Region>().is_err(), "{bad}");
        }
    }

    #[test]
    fn g9_roles_of_every_partition_and_path_and_nothing_else() {
        for good in [
            "arn:aws:iam::111122223333:role/reader",
            "arn:aws-cn:iam::111122223333:role/reader",
            "arn:aws-us-gov:iam::111122223333:role/reader",
            "arn:aws-iso-b:iam::111122223333:role/reader",
            "arn:aws-eusc:iam::111122223333:role/reader",
            "arn:aws-new2:iam::111122223333:role/reader",
            "arn:aws:iam::111122223333:role/a/b:c/reader_+=,.@-",
            "arn:aws:iam::111122223333:role/aws-service-role/ecs.amazonaws.com/AWSServiceRoleForECS",
        ] {
            let role: RoleArn = good.parse().unwrap();
            assert_eq!(role.account().as_str(), "111122223333");
            assert!(good.starts_with(&format!("arn:{}:iam:", role.partition())));
        }
        let long = format!("arn:aws:iam::111122223333:role/{}", "r".repeat(65));
        for bad in [
            "",
            "arn:aws:iam::111122223333:user/me",
            "arn:aws:iam::111122223333:root",
            "arn:aws:iam::11112222333:role/reader",
            "arn:aws:iam::1111222233334:role/reader",
            "arn:aws:iam::11112222333x:role/reader",
            "arn:aws:iam:us-east-1:111122223333:role/reader",
            "arn:aws:sts::111122223333:assumed-role/reader/me",
            "arn:aws:s3:::role/reader",
            "arn:azure:iam::111122223333:role/reader",
            "arn:AWS:iam::111122223333:role/reader",
            "arn:aws:iam::111122223333:role/",
            "arn:aws:iam::111122223333:role/a/",
            "arn:aws:iam::111122223333:role/a b",
            "arn:aws:iam::111122223333:roles/reader",
            " arn:aws:iam::111122223333:role/reader",
            &long,
        ] {
            assert!(bad.parse::<RoleArn>().is_err(), "{bad}");
        }
    }

    #[test]
    fn every_region_has_its_partition_and_domain() {
        let table = [
            ("us-east-1", "aws", "amazonaws.com"),
            ("cn-north-1", "aws-cn", "amazonaws.com.cn"),
            ("us-gov-west-1", "aws-us-gov", "amazonaws.com"),
            ("us-iso-east-1", "aws-iso", "c2s.ic.gov"),
            ("us-isob-east-1", "aws-iso-b", "sc2s.sgov.gov"),
            ("us-isof-south-1", "aws-iso-f", "csp.hci.ic.gov"),
            ("eu-isoe-west-1", "aws-iso-e", "cloud.adc-e.uk"),
            ("eusc-de-east-1", "aws-eusc", "amazonaws.eu"),
        ];
        for (region, name, suffix) in table {
            let partition = region.parse::<Region>().unwrap().partition();
            assert_eq!((partition.name, partition.url_suffix), (name, suffix));
        }
    }
}
