//! Parses the part of a dynamic reference that follows the name of the service, so that the secret or parameter can be read.
//!
//! For example, `{{resolve:secretsmanager:db:SecretString:password}}` has the secret id `db` and the key `password`.
//! [`super::dynamic_reference`] finds the references in a string.
//!
//! Source: AWS CloudFormation User Guide, "Get a secret or secret value from Secrets Manager", "Get a plaintext value from
//! Systems Manager Parameter Store", "Get a secure string value from Systems Manager Parameter Store".

use super::dynamic_reference::{DynamicReference, Service, find_all};
use crate::arn::Arn;
use crate::error::{Code, Error, Result};

/// The secret or SSM parameter that a dynamic reference refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference<'t> {
    /// `secret-id[:SecretString[:json-key[:version-stage[:version-id]]]]`
    SecretsManager {
        /// The name or the ARN of the secret.
        id: &'t str,
        /// The key whose value is used, if the secret is a JSON object. `None` stands for the whole secret.
        key: Option<&'t str>,
        stage: Option<&'t str>,
        version: Option<&'t str>,
    },
    /// `parameter-name[:version]`
    Parameter {
        /// The name or the ARN of the parameter.
        name: &'t str,
        version: Option<&'t str>,
    },
}

/// The region and account in an ARN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home<'t> {
    pub region: &'t str,
    pub account: &'t str,
}

impl<'t> Reference<'t> {
    /// Parses the part of a dynamic reference that follows the name of the service.
    ///
    /// # Errors
    /// Returns [`Code::InvalidIntrinsic`] if it does not have the documented form.
    pub fn parse(service: Service, reference: &'t str) -> Result<Self> {
        let parsed = match service {
            Service::SecretsManager => Self::parse_secret(reference),
            Service::Ssm | Service::SsmSecure => Self::parse_parameter(reference),
        };
        parsed.map_err(|problem| {
            Error::new(
                Code::InvalidIntrinsic,
                format!("the dynamic reference `{{{{resolve:{service}:{reference}}}}}` {problem}"),
            )
            .detail("fragment", service.name())
        })
    }

    /// Parses a reference to Secrets Manager. The error says what is wrong with it.
    fn parse_secret(reference: &'t str) -> std::result::Result<Self, &'static str> {
        let (id, rest) = split_id(reference);
        let mut fields = rest.split(':');
        let mut next_field = || fields.next().map(str::trim).filter(|field| !field.is_empty());
        let kind = next_field();
        let key = next_field();
        // The guide forbids a stage beside a version, but CloudFormation accepts both (cloudformation-coverage-roadmap, 1976).
        let stage = next_field();
        let version = next_field();

        if id.is_empty() {
            return Err("does not name a secret");
        }
        if kind.is_some_and(|kind| kind != "SecretString") {
            return Err("can only read the `SecretString` of a secret");
        }
        if fields.any(|field| !field.is_empty()) {
            return Err("has more parts than secret, `SecretString`, key, version stage and version id");
        }
        Ok(Self::SecretsManager { id, key, stage, version })
    }

    /// Parses a reference to an SSM parameter. The error says what is wrong with it.
    fn parse_parameter(reference: &'t str) -> std::result::Result<Self, &'static str> {
        let (name, version) = match reference.rsplit_once(':') {
            Some((name, version)) if is_number(version) => (name, Some(version)),
            _ => (reference, None),
        };

        if name.is_empty() {
            return Err("does not name an SSM parameter");
        }
        let is_arn = home(name).is_some();
        if !is_arn && name.contains(':') {
            return Err("has a version that is not a number");
        }
        Ok(Self::Parameter { name, version })
    }

    /// Returns the region and account of the secret or parameter if the reference contains an ARN (requirement S4).
    pub fn home(&self) -> Option<Home<'t>> {
        match self {
            Self::SecretsManager { id, .. } => home(id),
            Self::Parameter { name, .. } => home(name),
        }
    }
}

/// Splits off the id of a secret. It may be an ARN, which contains colons itself.
fn split_id(reference: &str) -> (&str, &str) {
    // The ARN of a secret has seven parts: `arn:partition:secretsmanager:region:account:secret:name`.
    let parts_of_id = if reference.starts_with("arn:") { 7 } else { 1 };
    match reference.match_indices(':').nth(parts_of_id - 1) {
        Some((at, _)) => {
            (reference.get(..at).unwrap_or_default(), reference.get(at + 1..).unwrap_or_default())
        }
        None => (reference, ""),
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the region and account of a secret or parameter, if `id` is an ARN that has both.
fn home(id: &str) -> Option<Home<'_>> {
    let Arn { region, account, .. } = Arn::parse(id)?;
    (!region.is_empty() && !account.is_empty()).then_some(Home { region, account })
}

/// Checks the form of all dynamic references in a string.
pub fn check(text: &str) -> Result<()> {
    let errors = find_all(text).into_iter().filter_map(|token| parse(&token).err());
    Error::all(errors.collect())
}

/// Parses a dynamic reference that was found in a string.
///
/// # Errors
/// Returns the errors of [`Reference::parse`].
pub fn parse<'t>(token: &DynamicReference<'t>) -> Result<Reference<'t>> {
    Reference::parse(token.service, token.reference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s5_references_to_secrets_are_parsed() {
        const ARN: &str = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf";
        let secret = |id, key, stage, version| Ok(Reference::SecretsManager { id, key, stage, version });
        let table = [
            ("db".to_owned(), secret("db", None, None, None)),
            ("db:SecretString".to_owned(), secret("db", None, None, None)),
            ("db:SecretString:::".to_owned(), secret("db", None, None, None)),
            ("db:SecretString:pw".to_owned(), secret("db", Some("pw"), None, None)),
            ("db::pw".to_owned(), secret("db", Some("pw"), None, None)),
            (
                "db:SecretString:pw:AWSPREVIOUS".to_owned(),
                secret("db", Some("pw"), Some("AWSPREVIOUS"), None),
            ),
            ("db:SecretString:pw::v1".to_owned(), secret("db", Some("pw"), None, Some("v1"))),
            ("db::::v1".to_owned(), secret("db", None, None, Some("v1"))),
            (ARN.to_owned(), secret(ARN, None, None, None)),
            (format!("{ARN}:SecretString:pw::"), secret(ARN, Some("pw"), None, None)),
            (format!("{ARN}:SecretString:::"), secret(ARN, None, None, None)),
            ("db:SecretBinary".to_owned(), Err(())),
            ("db:SecretString:pw:STAGE:v1".to_owned(), secret("db", Some("pw"), Some("STAGE"), Some("v1"))),
            ("db:SecretString:pw:::x".to_owned(), Err(())),
            (":SecretString".to_owned(), Err(())),
        ];
        for (reference, expected) in table {
            let parsed = Reference::parse(Service::SecretsManager, &reference);
            assert_eq!(parsed.map_err(|_| ()), expected, "{reference}");
        }
    }

    #[test]
    fn s5_references_to_ssm_parameters_are_parsed() {
        const ARN: &str = "arn:aws:ssm:eu-west-1:123456789012:parameter/a";
        let parameter = |name, version| Ok(Reference::Parameter { name, version });
        let table = [
            ("/a/b", parameter("/a/b", None)),
            ("p:3", parameter("p", Some("3"))),
            ("/aws/reference/x", parameter("/aws/reference/x", None)),
            (ARN, parameter(ARN, None)),
            ("p:x", Err(())),
            ("p:", Err(())),
            (":3", Err(())),
        ];
        for (reference, expected) in table {
            for service in [Service::Ssm, Service::SsmSecure] {
                assert_eq!(Reference::parse(service, reference).map_err(|_| ()), expected, "{reference}");
            }
        }
        let versioned = format!("{ARN}:7");
        assert_eq!(
            Reference::parse(Service::Ssm, &versioned).unwrap(),
            Reference::Parameter { name: ARN, version: Some("7") }
        );
    }

    #[test]
    fn s4_an_arn_contains_the_region_and_account_of_a_secret() {
        let home = |service, reference| {
            let reference = Reference::parse(service, reference).unwrap();
            reference.home().map(|home| (home.region, home.account))
        };
        let arn = "arn:aws-cn:secretsmanager:cn-north-1:123456789012:secret:db-AbCdEf:SecretString:pw";
        assert_eq!(home(Service::SecretsManager, arn), Some(("cn-north-1", "123456789012")));
        assert_eq!(home(Service::Ssm, "arn:aws:ssm:eu-west-1:1:parameter/a:2"), Some(("eu-west-1", "1")));
        assert_eq!(home(Service::SecretsManager, "db:SecretString:pw"), None);
    }

    #[test]
    fn all_malformed_references_in_a_string_are_reported() {
        let error = check("{{resolve:ssm:a:b}} {{resolve:secretsmanager:x:SecretBinary}}").unwrap_err();
        assert_eq!(error.details()["errors"].as_array().map(Vec::len), Some(2));
        assert_eq!(check("{{resolve:ssm:a}}"), Ok(()));
    }
}
