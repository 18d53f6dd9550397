//! Names that programs may use because a released version of the client library has them in its signatures. cdkd itself uses none.
//! The modules in which they stood export them again.

use crate::revision::history::RunKind;
use crate::state::{Record, ResourceState};
use crate::timestamp::Timestamp;

/// The earlier name of [`RunKind`].
pub type Occasion = RunKind;

#[deprecated = "use `ResourceState`"]
pub type Row = ResourceState;

/// The earlier paths of [`crate::run::rollback`], which has the argument of `Client::before_last_deploy`.
pub mod planning {
    pub use crate::run::rollback;
    pub use crate::run::rollback as going_back;
}

impl Record {
    /// Returns [`Self::expiry`] in milliseconds since 1970.
    pub fn expires_at(&self) -> Option<i64> {
        self.expiry().map(Timestamp::as_millis)
    }

    /// Returns [`Self::written_at`] in milliseconds since 1970.
    pub fn last_modified(&self) -> Option<i64> {
        self.written_at().map(Timestamp::as_millis)
    }

    #[deprecated = "use `resources`"]
    pub fn rows(&self) -> impl Iterator<Item = (&str, &ResourceState)> {
        self.resources()
    }

    #[deprecated = "use `resource`"]
    pub fn row(&self, logical_id: &str) -> Option<ResourceState> {
        self.resource(logical_id)
    }
}
