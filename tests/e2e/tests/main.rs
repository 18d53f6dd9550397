//! Whole runs of cdkd on an emulator, where it is installed as in an account. The tests look at them from
//! outside.
//!
//! A test here takes seconds, and a unit test takes milliseconds. So unit tests check each decision case by
//! case, and these tests show only what needs a run: that functions, state machines and AWS work together.
//!
//! A test does not have to destroy what it has deployed: [`cdkd_e2e::world`] says what the next test finds.

mod accounts;
mod adopt;
mod approval;
mod assets;
mod bootstrap;
mod cdk_edits;
mod cdk_users;
mod code_updates;
mod command;
mod custom;
mod drift;
mod estate;
mod faults;
mod followers;
mod foreign;
mod garbage;
mod greeter;
mod holders;
mod images;
mod index;
mod inputs;
mod installation;
mod kills;
mod language;
mod large_runs;
mod leaks;
mod lifecycle;
mod local;
mod locks;
mod moves;
mod nested;
mod npm;
mod pages;
mod pipelines;
mod planned_values;
mod plans;
mod properties;
mod providers;
mod proxy_stacks;
mod publish;
mod races;
mod records;
mod references;
mod refusals;
mod release;
mod retirement;
mod review;
mod revisions;
mod rotation;
mod scan;
mod scrub;
mod secrets;
mod services;
mod several;
mod shop;
mod sign_in;
mod single_resource_stacks;
mod stack_roles;
mod stops;
mod synthesis;
mod timeline;
mod tool;
mod trust;
mod turns;
mod upgrade;
mod uploads;
mod waits;
mod watch;
mod webapp;
