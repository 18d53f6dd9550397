//! The commands of the group "Maintain" in `--help`, which look after the stored state and the assets, and `drift`.
//!
//! Each file but `report` has one command. Commands that change the installation itself belong in `set_up`.

pub(super) mod drift;
pub(super) mod gc;
pub(super) mod report;
pub(super) mod restore;
pub(super) mod scrub;
