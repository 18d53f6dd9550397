//! Old names from released versions of this library, which forward to the current ones.
//!
//! They exist so that programs built on those versions still compile. cdkd itself uses none of them.

use std::time::Instant;

use aws_config::SdkConfig;
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use serde_json::Value;

use crate::{Client, EntryStatus, Error, OnProgress, Outcome, Result};

/// The earlier name of [`EntryStatus`].
pub type Fate = EntryStatus;

#[deprecated = "use `OnProgress`"]
pub type Tell<'a> = OnProgress<'a>;

impl Error {
    #[deprecated = "use `with_code`"]
    pub fn of(code: Code, message: impl Into<String>) -> Self {
        Self::with_code(code, message)
    }
}

impl Outcome {
    /// # Errors
    /// Fails as [`Self::output`].
    #[deprecated = "use `output`"]
    pub fn answer(self) -> Result<Value> {
        self.output()
    }
}

impl Client {
    /// # Errors
    /// Fails as [`Self::from_config`].
    #[deprecated = "use `from_config`"]
    pub async fn of(config: &SdkConfig) -> Result<Self> {
        Self::from_config(config).await
    }

    /// # Errors
    /// Fails as [`Self::assume_role`].
    #[deprecated = "use `assume_role`"]
    pub async fn abroad(&self, account: &str, role: &str) -> Result<Self> {
        self.assume_role(account, role).await
    }

    /// # Errors
    /// Fails as [`Self::poll`].
    #[deprecated = "use `poll`"]
    pub async fn look(&self, execution: &str) -> Result<Option<Outcome>> {
        self.poll(execution).await
    }

    /// # Errors
    /// Fails as [`Self::poll_with_retries`].
    #[deprecated = "use `poll_with_retries`"]
    pub async fn look_patiently(&self, execution: &str, seen: &mut Instant) -> Result<Option<Outcome>> {
        self.poll_with_retries(execution, seen).await
    }

    /// The earlier name of [`Self::stacks_of_deploy`].
    ///
    /// # Errors
    /// Returns the errors of that method.
    pub async fn stacks_of_release(&self, rollback_to: &str) -> Result<Vec<RecordKey>> {
        self.stacks_of_deploy(rollback_to).await
    }
}
