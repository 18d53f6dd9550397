//! The version and the commit from which cdkd was built. This is a crate of its own, so that a commit does not rebuild the core.

/// The version, such as `0.3.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The first eight digits of the commit, or `unknown` if the source was not a Git repository.
pub const COMMIT: &str = env!("CDKD_COMMIT");

/// Both, such as `0.3.0 (1a2b3c4d)`.
pub const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CDKD_COMMIT"), ")");
