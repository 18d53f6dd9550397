//! The commands of the group "Maintain" in `--help`, which look after the stored state and the assets.
//!
//! Commands that change the installation itself belong in `set_up`. Start with `restore`.

pub(super) mod drift;
pub(super) mod gc;
pub(super) mod restore;
pub(super) mod scrub;
