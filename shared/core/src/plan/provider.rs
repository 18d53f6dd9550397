//! The four ways in which cdkd reaches a resource.

use serde::{Deserialize, Serialize};

use crate::state::Row;
use crate::{schema, services};

/// Who carries out a call. [`crate::protocol::routing::Routing`] chooses, and plan and journal name the choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProviderKind {
    /// The API of the resource's own service.
    Service,
    CloudControl,
    /// CloudFormation, in a stack that has nothing else.
    SingleResourceStack,
    /// The handler of a custom resource.
    Custom,
}

impl ProviderKind {
    pub const ALL: [Self; 4] = [Self::Service, Self::CloudControl, Self::SingleResourceStack, Self::Custom];

    /// Whether the provider stands between cdkd and the resource. It then names the resource, tells its attributes, and answers
    /// only with identifiers of what it has made for this stack.
    pub fn is_opaque(self) -> bool {
        matches!(self, Self::SingleResourceStack | Self::Custom)
    }
}

/// Returns the provider that knows the resource of a row.
pub(crate) fn keeper(row: &Row) -> ProviderKind {
    let type_name = row.resource_type();
    if schema::is_custom(type_name) {
        ProviderKind::Custom
    } else if row.stack().is_some() {
        ProviderKind::SingleResourceStack
    } else if services::is_only_way(type_name) {
        ProviderKind::Service
    } else {
        ProviderKind::CloudControl
    }
}
