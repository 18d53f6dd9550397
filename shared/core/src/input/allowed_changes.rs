//! The values of `--allow-change`: expected changes, which need no approval and fail no plan.
//!
//! A value has the form `[CHECKS=]RESOURCE[#PROPERTY]`, as in the CDK CLI. `stack_plan::view::approval` applies them.

use fast_glob::glob_match;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::options::Approval;
use crate::error::{Code, Error, Result};
use crate::text::one_line;

/// One value of `--allow-change`, such as `destructive=Api/Deployment*` or `Api/Handler#Code`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AllowedChange {
    text: String,
    /// The approval levels for which the value counts. An empty list means all of them.
    checks: Vec<Approval>,
    /// A pattern for the type if it contains `::`, and otherwise for the construct path.
    resource: String,
    /// A pattern for the path of a property, with slashes in the place of dots.
    property: Option<String>,
}

impl AllowedChange {
    /// # Errors
    /// Returns `InvalidInput` for an unknown check, and for an empty resource or property.
    pub fn parse(text: &str) -> Result<Self> {
        let invalid = |why: &str| {
            Error::new(Code::InvalidInput, format!("the allowed change `{}` {why}", one_line(text)))
                .hint("write `[CHECKS=]RESOURCE[#PROPERTY]`, such as `destructive=Api/Deployment*`")
        };
        let are_words = |prefix: &str| prefix.chars().all(|it| it.is_ascii_lowercase() || "-, ".contains(it));
        let (words, selector) = match text.split_once('=') {
            Some((prefix, selector)) if are_words(prefix) => (prefix.split(',').collect(), selector),
            _ => (Vec::new(), text),
        };

        let mut checks = Vec::new();
        for word in words {
            match serde_json::from_value(json!(word.trim())) {
                Ok(Approval::Never) | Err(_) => {
                    return Err(invalid(
                        "has a check other than `any-change`, `broadening` or `destructive`",
                    ));
                }
                Ok(check) => checks.push(check),
            }
        }

        let (resource, property) = match selector.split_once('#') {
            Some((resource, property)) => (resource, Some(property)),
            None => (selector, None),
        };
        if resource.is_empty() || property == Some("") {
            return Err(invalid("has an empty resource or property"));
        }
        Ok(Self {
            text: text.to_owned(),
            checks,
            resource: resource.to_owned(),
            property: property.map(|property| property.replace('.', "/")),
        })
    }

    /// # Errors
    /// Returns the error of the first value that [`Self::parse`] refuses.
    pub fn parse_all(texts: &[String]) -> Result<Vec<Self>> {
        texts.iter().map(|text| Self::parse(text)).collect()
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the value counts at an approval level for a resource. Its construct path matches with or without a last
    /// `Resource` or `Default`.
    pub(crate) fn selects(&self, level: Approval, type_name: &str, path: &str) -> bool {
        if !self.checks.is_empty() && !self.checks.contains(&level) {
            return false;
        }
        if self.resource.contains("::") {
            return glob_match(&self.resource, type_name);
        }
        let construct = path.strip_suffix("/Resource").or_else(|| path.strip_suffix("/Default"));
        glob_match(&self.resource, path) || construct.is_some_and(|path| glob_match(&self.resource, path))
    }

    /// Whether the value also allows the creation and the removal of the resource, and changes of its policies.
    pub(crate) const fn covers_whole_resource(&self) -> bool {
        self.property.is_none()
    }

    /// Whether the value allows a difference at a path such as `Code.S3Key` or `Tags[team].Value`. It does if it
    /// matches that path or one of its parents.
    pub(crate) fn covers_property(&self, path: &str) -> bool {
        let Some(pattern) = &self.property else { return true };
        let path = path.replace(['.', '['], "/").replace(']', "");
        let mut ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        ends.any(|end| glob_match(pattern, &path[..end]))
    }
}

impl TryFrom<String> for AllowedChange {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        Self::parse(&text)
    }
}

impl From<AllowedChange> for String {
    fn from(change: AllowedChange) -> Self {
        change.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_selects_by_type_or_by_construct_path() {
        let selects = |text: &str| {
            let change = AllowedChange::parse(text).unwrap();
            change.selects(Approval::Broadening, "AWS::IAM::Role", "Api/Handler/ServiceRole/Resource")
        };
        for text in [
            "AWS::IAM::*",
            "Api/Handler/ServiceRole",
            "Api/{Handler,Worker}/**",
            "broadening,destructive=**#Tags",
        ] {
            assert!(selects(text), "{text}");
        }
        for text in ["AWS::IAM::Policy", "Handler/ServiceRole", "Api/*", "destructive=**"] {
            assert!(!selects(text), "{text}");
        }
    }

    #[test]
    fn a_property_covers_what_is_below_it() {
        let covers = |text: &str, path: &str| AllowedChange::parse(text).unwrap().covers_property(path);
        assert!(
            covers("**#Code", "Code.S3Key") && covers("**#Tags", "Tags[team].Value") && covers("**#*", "A.B")
        );
        assert!(!covers("**#Code", "CodeSigningConfigArn") && !covers("**#Code.S3Key", "Code.S3Bucket"));
    }

    #[test]
    fn a_malformed_value_is_refused() {
        for text in ["", "destructve=**", "never=**", "=**", "broadening=", "#Tags", "Api#"] {
            assert_eq!(AllowedChange::parse(text).unwrap_err().code(), Code::InvalidInput, "{text}");
        }
    }
}
