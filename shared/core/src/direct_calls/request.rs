//! Describes a direct request to an AWS service as plain data, because the core does no I/O. For example:
//! `Service::Sqs.idempotent("GetQueueUrl").with(input)`.
//!
//! Each request says whether it is idempotent, so that the sender knows whether it may retry after a lost response.

use serde_json::Value;

use crate::resource_types::Service;

/// A request to the API of a service. The parameters are those of the service's model.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceRequest {
    pub service: Service,
    pub action: &'static str,
    pub input: Value,
    is_idempotent: bool,
}

impl ServiceRequest {
    /// Whether the request may be repeated if it gets no response.
    pub const fn is_idempotent(&self) -> bool {
        self.is_idempotent
    }
}

/// A request without its parameters.
#[derive(Clone, Copy, Debug)]
pub struct Action {
    service: Service,
    name: &'static str,
    is_idempotent: bool,
}

impl Service {
    /// Names an action that is sent only once. If its response is lost, the caller has to find out whether it took effect.
    ///
    /// The action that makes a resource is always one of these. If the client repeated it and was refused, nobody would know that
    /// the first try may have left a resource (requirement P2).
    pub const fn action(self, name: &'static str) -> Action {
        Action { service: self, name, is_idempotent: false }
    }

    /// Names an action that does no harm if it takes effect twice, so that it is repeated if its response is lost.
    pub const fn idempotent(self, name: &'static str) -> Action {
        Action { is_idempotent: true, ..self.action(name) }
    }
}

impl Action {
    pub(super) const fn service(self) -> Service {
        self.service
    }

    pub const fn with(self, input: Value) -> ServiceRequest {
        ServiceRequest { service: self.service, action: self.name, input, is_idempotent: self.is_idempotent }
    }
}
