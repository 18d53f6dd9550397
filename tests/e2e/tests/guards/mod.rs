//! What plans show, and what approvals, rules and roles allow.
//!
//! Secrets in plans are in `secrecy`. Start with `approval`.

pub(super) mod approval;
mod bounds;
mod commits;
mod consent;
mod hotfixes;
pub(super) mod named_data;
mod named_stacks;
mod plans;
mod review;
mod rules;
mod shown_plans;
mod stack_roles;
mod trust;
mod users_guards;
