//! How a resource has come into its stack. A rollback deletes only what cdkd has created.

use serde::{Deserialize, Serialize};

use super::ResourceState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "by")]
pub enum Origin {
    Create {
        run: String,
        /// What tells the resource from all others, if an update may change its physical id.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mark: Option<String>,
    },
    /// The resource existed before. It was imported, or adopted with its stack.
    Import { run: String },
}

impl ResourceState {
    /// Returns `None` for a resource that an earlier release or another tool has put on record.
    pub fn origin(&self) -> Option<&Origin> {
        self.own().origin.get().map(|origin| &**origin)
    }

    pub fn set_origin(&mut self, origin: Option<Origin>) {
        self.change_own(|own| own.origin.set(origin.map(Into::into)));
    }

    pub fn is_imported(&self) -> bool {
        matches!(self.origin(), Some(Origin::Import { .. }))
    }

    /// Returns only what it takes to find the resource again and to prove whose it is. That has no value of a property.
    #[must_use]
    pub fn without_values(&self) -> Self {
        let mut bare = Self::new(self.resource_type(), self.physical_id());
        if let Some(form) = self.provisioned_by() {
            bare.set_provisioned_by(form.clone());
        }
        let known = self.own();
        bare.change_own(|own| {
            own.generation.clone_from(&known.generation);
            own.token.clone_from(&known.token);
            own.stack.clone_from(&known.stack);
            own.origin.clone_from(&known.origin);
        });
        bare
    }
}
