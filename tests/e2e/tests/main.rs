//! Whole runs of cdkd on an emulator, where it is installed as in an account. The tests look at them from
//! outside.
//!
//! A test here takes seconds, and a unit test takes milliseconds. So unit tests check each decision case by
//! case, and these tests show only what needs a run: that functions, state machines and AWS work together.
//!
//! A test does not have to destroy what it has deployed: [`cdkd_e2e::world`] says what the next test finds.

mod command_line;
mod cross_stack;
mod deploys;
mod failures;
mod guards;
mod migration;
mod ownership;
mod resources;
mod rollbacks;
mod secrecy;
mod setup;
mod upkeep;
