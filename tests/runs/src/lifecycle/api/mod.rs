//! The services through which the functions reach the things of [`Cloud`].

mod cloud_control;
pub mod handler;
pub mod services;
pub mod stacks;

use std::cell::{Cell, RefCell};

use super::cloud::Cloud;

#[derive(Default)]
pub struct Things {
    /// Whether the history is about them. Cloud Control then has their types, in the place of those of the apps.
    pub are_in_use: Cell<bool>,
    pub cloud: RefCell<Cloud>,
    stacks: RefCell<Vec<stacks::Stack>>,
}
