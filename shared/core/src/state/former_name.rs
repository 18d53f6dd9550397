//! The name of a resource that somebody has deleted by hand. The next deploy creates the resource under that name again.

use serde_json::{Value, json};

use super::Deploy;
use crate::address::ResourceAddress;
use crate::name::ResourceType;

/// The key under which a given name is stored. A generated name is stored under its resource type, so the two cannot collide.
const GIVEN_KEY: &str = "given";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormerName {
    /// The template has set no name. Only a resource of the same type reuses the generated one.
    Generated { type_name: ResourceType, name: String },
    /// The template has set the name, which was also the physical id.
    Given(String),
}

impl FormerName {
    fn from_stored(stored: &Value) -> Option<Self> {
        let (key, name) = stored.as_object()?.iter().next()?;
        let name = name.as_str()?.to_owned();
        if key == GIVEN_KEY {
            Some(Self::Given(name))
        } else {
            Some(Self::Generated { type_name: key.as_str().into(), name })
        }
    }

    fn to_stored(&self) -> Value {
        match self {
            Self::Generated { type_name, name } => json!({ type_name.as_str(): name }),
            Self::Given(name) => json!({ GIVEN_KEY: name }),
        }
    }
}

impl Deploy {
    pub(crate) fn former_name(&self, address: &ResourceAddress) -> Option<FormerName> {
        FormerName::from_stored(self.former_names.get(address.as_str())?)
    }

    pub fn set_former_name(&mut self, address: &ResourceAddress, name: &FormerName) {
        self.former_names.insert(address.as_str().to_owned(), name.to_stored());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_name_keeps_its_stored_form() {
        let generated = FormerName::Generated { type_name: "AWS::S3::Bucket".into(), name: "logs".into() };
        let given = FormerName::Given("logs".into());
        let table = [(generated, json!({ "AWS::S3::Bucket": "logs" })), (given, json!({ "given": "logs" }))];
        for (name, stored) in table {
            assert_eq!(name.to_stored(), stored);
            assert_eq!(FormerName::from_stored(&stored), Some(name));
        }
    }
}
