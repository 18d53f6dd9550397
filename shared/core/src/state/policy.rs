//! The values of `DeletionPolicy` and `UpdateReplacePolicy`. The state record keeps them, because a removed resource has no template.

/// What happens to a resource that is removed from its stack or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, strum::IntoStaticStr)]
#[strum(const_into_str)]
pub enum DeletionPolicy {
    Delete,
    Retain,
    RetainExceptOnCreate,
    Snapshot,
}

impl DeletionPolicy {
    pub const ALL: [Self; 4] = [Self::Delete, Self::Retain, Self::RetainExceptOnCreate, Self::Snapshot];

    /// Returns the name that templates and records use.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// Whether the resource stays in AWS as it is.
    pub const fn retains(self) -> bool {
        matches!(self, Self::Retain | Self::RetainExceptOnCreate)
    }

    /// Finds the policy that has this [name](Self::name).
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name() == name)
    }
}
