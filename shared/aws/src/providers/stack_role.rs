//! Lets cdkd change the resources of a stack with the stack's own IAM role, instead of the role `cdkd-exec` (requirement U9).
//!
//! This corresponds to the service role of a CloudFormation stack. Provisioning calls [`Invocation::acting_as`] before it works on a
//! stack.

use std::cell::RefCell;
use std::rc::Rc;

use cdkd_core::Result;
use cdkd_core::assembly::stack_role::is_allowed;
use cdkd_core::name::RoleArn;

use super::cloud_control::CloudControl;
use crate::clients::executions::Executions;
use crate::settings::Settings;
use crate::store::run::LongDocuments;
use crate::{Aws, Invocation};

impl Invocation {
    /// Returns a copy of the invocation whose clients change resources with `role`. The copy is unchanged without a
    /// role, with one that the installation does not allow, and in any function but `provision`, which alone has
    /// `aws.services`.
    ///
    /// If the role's trust policy does not let cdkd assume it, the role is still passed to Cloud Control, but cdkd
    /// cannot change resources through the APIs of their services. So `service_calls`, which prefers those APIs where
    /// they are faster, is turned off.
    pub async fn acting_as(&self, role: Option<&RoleArn>) -> Result<Self> {
        let (Some(role), Some(services)) = (role, &self.aws.services) else { return Ok(self.clone()) };
        if !is_allowed(role, &self.settings.stack_roles) {
            return Ok(self.clone());
        }

        let config = self.aws.config.clone();
        let services = services.for_stack(&config, role).await?;

        let settings = Settings {
            exec_role: Some(role.to_string()),
            service_calls: self.settings.service_calls && !services.only_reads(),
            ..(*self.settings).clone()
        };
        let aws = Aws {
            store: self.aws.store.with(&config, &settings),
            cloud_control: Rc::new(CloudControl::new(&config, settings.exec_role.clone())),
            services: Some(services),
            executions: Executions::new(&config),
            roles: RefCell::default(),
            long_documents: LongDocuments::default(),
            known_locks: RefCell::default(),
            config,
        };
        Ok(self.with_clients(aws, settings))
    }
}
