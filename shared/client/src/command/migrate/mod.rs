//! The commands of the group "Migrate" in `--help`, which bring resources to cdkd or return them.
//!
//! The calls with which a release changes CloudFormation are in the client library. Start with `adopt`.

pub(super) mod adopt;
pub(super) mod import;
pub(super) mod release;
