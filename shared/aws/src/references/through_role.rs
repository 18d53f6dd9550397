//! Assumes the role that an `Fn::GetStackOutput` names in `RoleArn`, in order to read the state record of a stack,
//! usually in another account (requirements G3, G4, G8, G10, G11).
//!
//! `docs/contributing/decisions/references.md#each-process-assumes-a-reader-role-itself` says why the invocations of a run do not share
//! the credentials. Source: AWS Security Token Service API Reference, `AssumeRole`.

use std::rc::Rc;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_sts::config::{Credentials, SharedCredentialsProvider};
use cdkd_core::name::RoleArn;
use cdkd_core::state::Record;
use cdkd_core::template::OutputRead;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::clients::failure::Failure;
use crate::clients::{self, executions};
use crate::settings::Settings;
use crate::{Aws, Invocation, system};

/// How long the credentials of a role are valid, in seconds. AWS allows no shorter time.
const CREDENTIALS_LIFETIME_SECONDS: i32 = 900;
/// How long before their expiry the cache gives up credentials, so that reads that have begun can finish.
const EXPIRY_MARGIN_SECONDS: i32 = 60;

/// The credentials of a role, and the time until which they are used.
#[derive(Clone)]
pub(crate) struct AssumedRole {
    credentials: Credentials,
    usable_until: Timestamp,
}

impl Invocation {
    /// Returns an invocation that reads records with the credentials of a role, and does nothing else. In another
    /// account it reads the bucket `cdkd-state-{account}` and the prefix `cdkd`. The process keeps the credentials, and
    /// assumes the role again only when they are about to expire.
    ///
    /// Fails with `AccessDenied`, which says what trust or permission is missing.
    pub(crate) async fn as_reader_role(&self, role: &RoleArn) -> Result<Self> {
        let assumed = self.assume_unless_cached(role).await?;
        let settings = self.settings_for_role(role);

        let config: SdkConfig = self
            .aws
            .config
            .to_builder()
            .credentials_provider(SharedCredentialsProvider::new(assumed.credentials))
            .build();
        // Records are read through `store`. The client of Cloud Control keeps the function's own credentials, and the
        // caches begin empty.
        let aws = Aws {
            store: self.aws.store.with(&config, &settings),
            cloud_control: Rc::clone(&self.aws.cloud_control),
            services: None,
            executions: executions::Executions::new(&config),
            roles: std::cell::RefCell::default(),
            long_documents: crate::store::run::LongDocuments::default(),
            known_locks: std::cell::RefCell::default(),
            config,
        };
        Ok(self.with_clients(aws, settings))
    }

    /// Returns the settings that locate the state records in the account of a role.
    fn settings_for_role(&self, role: &RoleArn) -> Settings {
        let account = role.account();
        let mut role_settings = Settings { exec_role: None, ..(*self.settings).clone() };
        if account != self.settings.account {
            role_settings.state_bucket = format!("cdkd-state-{account}");
            "cdkd".clone_into(&mut role_settings.prefix);
        }
        role_settings.account = account;
        role_settings
    }

    async fn assume_unless_cached(&self, role: &RoleArn) -> Result<AssumedRole> {
        let cached = self.aws.roles.borrow().get(role).cloned();
        if let Some(cached) = cached
            && cached.usable_until > system::now()
        {
            return Ok(cached);
        }
        let assumed = self.assume(role).await?;
        self.aws.roles.borrow_mut().insert(role.clone(), assumed.clone());
        Ok(assumed)
    }

    async fn assume(&self, role: &RoleArn) -> Result<AssumedRole> {
        let asked_at = system::now();
        let client = aws_sdk_sts::Client::new(&clients::retrying(&self.aws.config, &self.settings.region));
        let response = client
            .assume_role()
            .role_arn(role.as_str())
            .role_session_name("cdkd")
            .duration_seconds(CREDENTIALS_LIFETIME_SECONDS)
            .send()
            .await;

        let response = response.map_err(|error| assume_role_error(Failure::from_sdk(&error), role))?;
        let Some(issued) = response.credentials else {
            return Err(Error::new(
                Code::ServiceUnavailable,
                format!("the response of STS to assuming {role} does not have the documented form"),
            ));
        };
        let credentials = Credentials::new(
            issued.access_key_id,
            issued.secret_access_key,
            Some(issued.session_token),
            None,
            "cdkd",
        );

        let usable_for =
            Duration::from_secs((CREDENTIALS_LIFETIME_SECONDS - EXPIRY_MARGIN_SECONDS).unsigned_abs().into());
        Ok(AssumedRole { credentials, usable_until: asked_at + usable_for })
    }
}

/// Explains why a role could not be assumed. If STS has refused the request, the hint names the missing trust.
fn assume_role_error(failure: Failure, role: &RoleArn) -> Error {
    let is_client_error = matches!(failure.status, Some(400..=499));
    // A network error, a server error or throttling says nothing about the role's trust policy.
    if !is_client_error || failure.throttled() {
        return failure.into_error(&format!("assume the role {role}"));
    }
    Error::new(
        Code::AccessDenied,
        format!("the role {role} of an `Fn::GetStackOutput` cannot be assumed: {}: {}", failure.code, failure.message),
    )
    .hint(
        "let that role's trust policy allow the role of the Lambda function `cdkd-resolve`, and add its ARN to the \
         installation's parameter `ReaderRoles`; cdkd's template `infra/reader-role.yaml` creates such a role",
    )
    .detail("role", role.as_str())
}

/// Explains why a read with a role has failed, and names the missing permission.
pub(crate) fn explain_read_error(error: Error, read: &OutputRead, role: &RoleArn) -> Error {
    match error.code() {
        Code::AccessDenied | Code::BucketUnavailable => {
            let account = role.account();
            Error::new(
                Code::AccessDenied,
                format!("`Fn::GetStackOutput` cannot read the state of {} with the role {role}: {}", read.source, error.message()),
            )
            .hint(format!(
                "allow the role `s3:GetBucketLocation` and `s3:ListBucket` on the bucket `cdkd-state-{account}`, `s3:GetObject` on \
                 its objects `cdkd/*`, and `kms:Decrypt` if the bucket has a KMS key; cdkd's template \
                 `infra/reader-role.yaml` grants them"
            ))
            .detail("role", role.as_str())
            .detail("stack", read.source.stack.as_str())
            .detail("region", read.source.region.as_str())
        }
        _ => error.detail("role", role.as_str()),
    }
}

/// Refuses an output of another account that is a secret (requirement G4). Its reference names a secret of that
/// account, but would be looked up in this one.
pub(crate) fn refuse_secret_output(read: &OutputRead, role: &RoleArn, record: &Record) -> Result<()> {
    if !record.is_secret_output(&read.output) {
        return Ok(());
    }
    Err(Error::new(
        Code::IntrinsicResolutionRefusalError,
        format!("the {read} is a secret of account {}, and cdkd does not read secrets across accounts", role.account()),
    )
    .hint("output the secret's ARN from the producing stack, and refer to that; the secret's resource policy must allow this account")
    .detail("role", role.as_str())
    .detail("output", read.output.as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use cdkd_core::name::RecordKey;

    fn read() -> (OutputRead, RoleArn) {
        let role: RoleArn = "arn:aws:iam::111122223333:role/team/reader".parse().unwrap();
        let source = RecordKey::parse("Net", "eu-west-1").unwrap();
        (OutputRead { source, output: "Vpc".into(), role: Some(role.clone()) }, role)
    }

    #[test]
    fn g3_the_missing_permission_is_named() {
        let (read, role) = read();
        let error = explain_read_error(Error::new(Code::AccessDenied, "no"), &read, &role);
        let said = format!("{} {}", error.message(), error.hint_text().unwrap());
        for part in [
            role.as_str(),
            "Net (eu-west-1)",
            "s3:GetObject",
            "s3:GetBucketLocation",
            "cdkd-state-111122223333",
        ] {
            assert!(said.contains(part), "{said}");
        }
        assert_eq!(
            explain_read_error(Error::new(Code::Throttled, "slow"), &read, &role).code(),
            Code::Throttled
        );
    }

    #[test]
    fn g4_a_secret_of_another_account_is_refused_by_output_and_role() {
        let (read, role) = read();
        let of = |value: &str, text: Option<serde_json::Value>| {
            let mut document = json!({"version": 9, "stackName": "Net", "region": "eu-west-1", "resources": {}, "outputs": {"Vpc": value}});
            if let Some(text) = text {
                document["outputTexts"] = json!({ "Vpc": text });
            }
            let record = Record::parse(document.to_string().as_bytes(), &read.source).unwrap();
            refuse_secret_output(&read, &role, &record)
        };
        assert_eq!(of("vpc-1", None), Ok(()));
        for value in ["{{resolve:secretsmanager:s}}", "x {{resolve:ssm:/p}}", "***"] {
            let error = of(value, None).unwrap_err();
            assert_eq!(error.code(), Code::IntrinsicResolutionRefusalError);
            assert!(error.message().contains("`Vpc`") && error.message().contains(role.as_str()), "{error}");
        }
        // The record notes that this text only looks like a secret.
        let text = json!({"$text": ["{{resolve:ssm:/p}}"]});
        assert_eq!(of("{{resolve:ssm:/p}}", Some(text)), Ok(()));
    }
}
