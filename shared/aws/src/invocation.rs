//! What a handler is given.

use cdkd_core::timestamp::Timestamp;
use std::rc::Rc;
use std::time::Duration;

use crate::Aws;
use crate::assets::asset_storage::AssetStorage;
use crate::assets::garbage::GarbageStore;
use crate::references::cloudformation::CloudFormation;
use crate::references::index::IndexStore;
use crate::secrets::LookupService;
use crate::settings::{Settings, time_left};
use crate::store::catalog::CatalogStore;
use crate::store::run::RunsBucket;
use crate::store::state::StateBucket;

/// What a handler gets in addition to its event: its deadline, the settings, and a store for each kind of
/// data that it reads or changes.
#[derive(Clone)]
pub struct Invocation {
    pub aws: Rc<Aws>,
    pub settings: Rc<Settings>,
    /// The time at which Lambda ends this invocation.
    pub deadline: Timestamp,
    pub request_id: String,
    pub state: StateBucket,
    pub catalog: CatalogStore,
    pub index: IndexStore,
    pub runs: RunsBucket,
    pub assets: AssetStorage,
    pub garbage: GarbageStore,
    pub cloudformation: CloudFormation,
    pub lookups: LookupService,
}

impl Invocation {
    pub fn new(aws: Rc<Aws>, settings: Rc<Settings>, deadline: Timestamp, request_id: String) -> Self {
        let clients = || Rc::clone(&aws);
        let shared = || Rc::clone(&settings);
        let state = StateBucket { aws: clients(), settings: shared() };
        let catalog = CatalogStore { aws: clients(), settings: shared(), state: state.clone() };
        let runs = RunsBucket { aws: clients(), settings: shared(), read_ahead: Rc::default() };
        Self {
            index: IndexStore {
                aws: clients(),
                settings: shared(),
                state: state.clone(),
                catalog: catalog.clone(),
            },
            assets: AssetStorage { aws: clients(), settings: shared() },
            garbage: GarbageStore { aws: clients(), settings: shared(), state: state.clone(), deadline },
            cloudformation: CloudFormation { aws: clients(), settings: shared(), runs: runs.clone() },
            lookups: LookupService { aws: clients(), settings: shared() },
            aws,
            settings,
            deadline,
            request_id,
            state,
            catalog,
            runs,
        }
    }

    /// Returns the same invocation with other clients, such as those of a role.
    pub(crate) fn with(&self, aws: Aws, settings: Settings) -> Self {
        Self::new(Rc::new(aws), Rc::new(settings), self.deadline, self.request_id.clone())
    }

    /// Returns the time until the deadline, less a `margin` that is needed to end properly.
    pub fn left(&self, margin: Duration) -> Duration {
        time_left(self.deadline, margin)
    }
}
