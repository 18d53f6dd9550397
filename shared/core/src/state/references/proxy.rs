//! The fields of a record that say why its stack has a proxy stack. Start at [`ProxySettings`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::state::Record;

/// The purposes of a *proxy stack*: a CloudFormation stack that represents a cdkd stack to CloudFormation. If all flags are false,
/// there is no proxy stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxySettings {
    /// CloudFormation stacks can import the exports.
    pub exports: bool,
    /// CloudFormation knows the stack's imports, and so protects their producers.
    pub imports: bool,
    /// Other accounts can read the outputs that CDK has generated for them.
    pub outputs: bool,
}

impl ProxySettings {
    pub const fn has_any(self) -> bool {
        self.exports || self.imports || self.outputs
    }

    /// Returns the purposes that either side has.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self {
            exports: self.exports || other.exports,
            imports: self.imports || other.imports,
            outputs: self.outputs || other.outputs,
        }
    }

    /// Returns the purposes that `other` does not have.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self {
            exports: self.exports && !other.exports,
            imports: self.imports && !other.imports,
            outputs: self.outputs && !other.outputs,
        }
    }
}

impl Record {
    /// Returns the purposes for which this stack may have a proxy stack. Only the record of a root has them.
    pub fn proxy(&self) -> ProxySettings {
        self.proxy_stack.cloned().unwrap_or_default()
    }

    /// Sets the purposes of the proxy stack. If these do not include the exports, it also removes the `proxy_outputs`.
    pub fn set_proxy(&mut self, settings: ProxySettings) {
        self.proxy_stack.set(settings.has_any().then(|| settings.into()));
        if !settings.exports {
            self.proxy_outputs.set(None);
        }
    }

    /// Returns the outputs that CloudFormation stacks may read. The proxy stack has these outputs for as long as it
    /// mirrors the exports.
    pub fn proxy_outputs(&self) -> BTreeSet<String> {
        self.proxy_outputs.items().cloned().collect()
    }

    pub fn set_proxy_outputs(&mut self, names: BTreeSet<String>) {
        self.proxy_outputs.set_items(names);
    }

    /// Whether a proxy stack exists only to preserve the stack's `AWS::StackId`. Deploys do not update such a proxy stack.
    pub fn proxy_keeps_id(&self) -> bool {
        self.proxy_keeps_id.get() == Some(&true)
    }

    pub fn note_proxy_keeps_id(&mut self) {
        self.proxy_keeps_id.set(Some(true));
    }
}
