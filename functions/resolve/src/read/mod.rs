//! All reads of `resolve`, from cdkd's buckets and from AWS, as methods of [`Reader`]. Nothing here writes, and the
//! core decides what to read. Start with [`Reader::stored_stack`], which loads a stack for planning, and
//! [`Reader::survey`], which loads what the checks of a plan need.

mod activity;
mod adoption;
mod documents;
mod fixed_names;
mod hotfixes;
mod lost_records;
mod records;
mod repair;
mod retained;
mod survey;
mod values;

use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::settings::Settings;

pub(crate) use self::adoption::AdoptedResources;
pub(crate) use self::documents::TurnDocuments;
pub(crate) use self::fixed_names::ExistingResources;
pub(crate) use self::records::NO_JOURNAL;
pub(crate) use self::survey::SurveyedState;

/// Sends the requests of an invocation that change nothing.
pub(crate) struct Reader {
    invocation: Invocation,
}

impl Reader {
    pub const fn new(invocation: Invocation) -> Self {
        Self { invocation }
    }

    pub fn settings(&self) -> &Settings {
        &self.invocation.settings
    }

    /// Returns the time until Lambda ends the invocation.
    pub fn time_left(&self) -> Duration {
        self.invocation.time_left(Duration::ZERO)
    }
}
