//! The context that every Lambda handler of cdkd gets with its event.
//!
//! The AWS clients and the settings live as long as the process. An [`Invocation`] adds the deadline of one event, and bundles the
//! stores through which the handler reaches AWS.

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
    /// The state records, locks and journals of stacks.
    pub state: StateBucket,
    /// The listings of all stacks.
    pub catalog: CatalogStore,
    /// The indexes of exports.
    pub index: IndexStore,
    /// The documents that the steps of a run pass to each other.
    pub runs: RunsBucket,
    /// The asset storage of all regions.
    pub assets: AssetStorage,
    /// Which assets are in use, and the marks of the unused ones.
    pub garbage: GarbageStore,
    /// The stacks that CloudFormation manages.
    pub cloudformation: CloudFormation,
    /// The values that templates look up in the account.
    pub lookups: LookupService,
}

impl Invocation {
    pub fn new(aws: Rc<Aws>, settings: Rc<Settings>, deadline: Timestamp, request_id: String) -> Self {
        let shared_aws = || Rc::clone(&aws);
        let shared_settings = || Rc::clone(&settings);
        let state = StateBucket { aws: shared_aws(), settings: shared_settings() };
        let catalog = CatalogStore { aws: shared_aws(), settings: shared_settings(), state: state.clone() };
        let runs = RunsBucket { aws: shared_aws(), settings: shared_settings(), read_ahead: Rc::default() };
        Self {
            index: IndexStore {
                aws: shared_aws(),
                settings: shared_settings(),
                state: state.clone(),
                catalog: catalog.clone(),
            },
            assets: AssetStorage { aws: shared_aws(), settings: shared_settings() },
            garbage: GarbageStore {
                aws: shared_aws(),
                settings: shared_settings(),
                state: state.clone(),
                deadline,
            },
            cloudformation: CloudFormation {
                aws: shared_aws(),
                settings: shared_settings(),
                runs: runs.clone(),
            },
            lookups: LookupService { aws: shared_aws(), settings: shared_settings() },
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
    pub(crate) fn with_clients(&self, aws: Aws, settings: Settings) -> Self {
        Self::new(Rc::new(aws), Rc::new(settings), self.deadline, self.request_id.clone())
    }

    /// Returns the time until the deadline, minus a `margin` that the handler needs to finish cleanly.
    pub fn time_left(&self, margin: Duration) -> Duration {
        time_left(self.deadline, margin)
    }
}
