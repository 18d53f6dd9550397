//! Sends the requests to AWS for cdkd's Lambda functions. `cdkd_core` makes the decisions without any I/O, and this crate carries them
//! out, with the core's types and errors.
//!
//! Clients are created once per process from the environment ([`settings`]).
//! The status codes of each service are translated into errors in one place.
//!
//! Methods that most functions call return a boxed future, because an `async fn` is compiled again in each crate that awaits it.
//!
//! A handler gets an `Invocation`, through which it reaches the state, the indexes, the documents of runs, assets and CloudFormation.
//! `edge` connects it to Lambda, and `store::protocol::drive` makes the requests that the core's protocols, such as locking, ask for.

pub mod assets;
pub mod clients;
pub mod edge;
mod invocation;
pub mod providers;
pub mod references;
pub mod secrets;
pub mod settings;
pub mod store;
pub mod system;
pub mod tasks;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use aws_config::SdkConfig;
use cdkd_core::name::RoleArn;

pub use crate::invocation::Invocation;
use crate::settings::Settings;
use crate::store::s3::ObjectApi;

/// The clients that a process uses for all of its invocations.
pub struct Aws {
    pub store: store::Store,
    /// The client for the region in which cdkd is installed.
    pub cloud_control: Rc<providers::cloud_control::CloudControl>,
    /// The clients for resources that cdkd provisions without Cloud Control. They exist only in the functions that have
    /// `Settings::exec_role`, such as `provision`.
    pub services: Option<Rc<providers::service_apis::ServiceApis>>,
    pub executions: clients::executions::Executions,
    /// The credentials of the roles that this process has assumed to read records.
    roles: RefCell<BTreeMap<RoleArn, references::through_role::AssumedRole>>,
    /// Caches the last long run document of each type that this process has read.
    long_documents: store::run::LongDocuments,
    /// The `ETag`s of the locks that belong to cdkd's own executions, as of the last scan for consumers. The next scan need not read them.
    known_locks: RefCell<BTreeSet<String>>,
    /// The configuration for clients that only few functions need.
    config: SdkConfig,
}

impl Aws {
    /// Creates the clients. If `objects` is given, it replaces S3 as the store for documents. Only the simulation in
    /// `tests/runs` does that.
    pub fn new(config: SdkConfig, settings: &Settings, objects: Option<Rc<dyn ObjectApi>>) -> Self {
        let role = &settings.exec_role;
        Self {
            store: store::Store::new(&config, settings, objects),
            cloud_control: Rc::new(providers::cloud_control::CloudControl::new(&config, role.clone())),
            services: role.clone().map(|role| providers::service_apis::ServiceApis::new(&config, role)),
            executions: clients::executions::Executions::new(&config),
            roles: RefCell::default(),
            long_documents: store::run::LongDocuments::default(),
            known_locks: RefCell::default(),
            config,
        }
    }
}
