//! A [`TemplateLocation`] names the stack, the resource and the path in the template that an error is about.

use std::fmt;

use serde_json::{Map, Value, json};

/// The place in the user's documents that an error is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateLocation {
    pub stack: Option<String>,
    pub logical_id: Option<String>,
    /// Keys and indices that lead from the root of the template to the place, such as `Resources`, `Queue`,
    /// `Properties`, `Tags`, `0`.
    pub path: Vec<String>,
}

impl TemplateLocation {
    /// Creates a location that names only the stack.
    pub fn stack(stack: impl Into<String>) -> Self {
        Self { stack: Some(stack.into()), ..Self::default() }
    }

    /// Adds the logical id of the resource that the place belongs to.
    #[must_use]
    pub fn at(mut self, logical_id: impl Into<String>) -> Self {
        self.logical_id = Some(logical_id.into());
        self
    }

    /// Returns the place that lies one key or index further down.
    #[must_use]
    pub fn down(&self, segment: impl Into<String>) -> Self {
        let mut deeper = self.clone();
        deeper.path.push(segment.into());
        deeper
    }

    /// Adds the parts of the location to the details of an error, unless the error has its own details of those names.
    pub(super) fn add_to_details(&self, details: &mut Map<String, Value>) {
        if let Some(stack) = &self.stack {
            details.entry("stack").or_insert_with(|| json!(stack));
        }
        if let Some(logical_id) = &self.logical_id {
            details.entry("logicalId").or_insert_with(|| json!(logical_id));
        }
        if !self.path.is_empty() {
            details.entry("path").or_insert_with(|| json!(self.path.join(".")));
        }
    }
}

impl fmt::Display for TemplateLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = Vec::new();
        if let Some(stack) = &self.stack {
            parts.push(format!("stack `{stack}`"));
        }
        if let Some(logical_id) = &self.logical_id {
            parts.push(format!("resource `{logical_id}`"));
        }
        if !self.path.is_empty() {
            parts.push(format!("at `{}`", self.path.join(".")));
        }
        f.write_str(&parts.join(", "))
    }
}
