//! Creates, updates, replaces, deletes and rolls back the resources of one stack. `docs/concepts/lifecycle.md` states
//! the guarantees. Start with `phases`, which has the entry points of the [`Engine`].
//!
//! This code is `async`, but it has no runtime and no clock. It reaches the outside only through a [`Host`] and the
//! host's [providers](crate::provider). The Lambda function `provision` connects it to AWS, and the simulation to a
//! cloud in memory.
//!
//! | topic | here | related modules |
//! |---|---|---|
//! | replacing a resource after AWS has refused its update | `apply` | `stack_plan::changes::replacement` |
//! | rolling back | `rollback` | `stack_plan::rollback` |
//! | properties that a template no longer sets | `kept_values` | `stack_plan::changes::kept_values` |
//! | calls of a run that has died | `open_calls` | `protocol::journal`, `protocol::call` |
//! | cancelling, and updates that AWS goes on with | `give_up`, `ongoing` | `run::cancellation`, `direct_calls::rds_changes` |
//! | direct calls that the role may not make | `denials` | `provider::choice` |
//! | deletes that keep failing | `leftovers` | `stack_plan::removal::leftovers`, `run::plan::held_by_leftovers` |
//! | Lambda versions and API deployments | `snapshots`, `stages` | `resource_types::snapshots`, `stack_plan::changes::snapshots`, `stack_plan::changes::pins` |
//! | custom resources that empty a bucket or repository | `companions` | `resource_types::companions`, `stack_plan::removal::companions` |
//! | using a retained resource again | `reuse` | `stack_plan::rollback::resources`, `stack_plan::rollback::retained` |
//! | resources that stay in an adopted stack | `unadopted` | `references::unadopted` |
//! | masked values | `masked` | `stack_plan::changes::masked`, `secrets::comparison` |
//! | secret attributes of custom resources | `last_check` | `provider::custom_attributes`, `secrets::attribute_store` |
//! | records that version 0.1.0 has damaged | `repair` | [`crate::repair`] |

mod adoption;
mod apply;
mod between_stacks;
mod calls;
mod create;
mod delete;
mod denials;
mod destroy;
mod engine;
mod host;
mod kept_values;
mod last_check;
mod masked;
mod phases;
mod recovery;
mod repair;
mod rollback;
mod special_types;
mod step_log;
mod steps;
mod target;
mod temporary_stack;
mod update;

pub use adoption::record::Adoption;
pub use engine::{Engine, Settings};
pub use host::{Host, Pending, Reach};
pub use phases::{DeployOptions, Worked};
pub use recovery::open_calls::needs_recovery;
pub use rollback::RollbackExtent;
pub use step_log::StepLog;
