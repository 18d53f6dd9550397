//! Connects to AWS: profiles, credentials, the region, proxies and time limits.
//!
//! Nothing here knows an installation of cdkd. Start with `profile`.

mod connection;
mod mfa;
pub(super) mod profile;
mod profile_files;
pub(super) mod time_limits;
