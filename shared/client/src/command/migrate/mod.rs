//! The commands of the group "Migrate" in `--help`. `adopt` moves whole stacks from CloudFormation to cdkd, `import` adds single resources
//! to a stack, and `release` returns stacks to CloudFormation.
//!
//! The calls with which a release changes CloudFormation are in the client library. Start with `adopt`.

pub(super) mod adopt;
pub(super) mod import;
pub(super) mod release;
