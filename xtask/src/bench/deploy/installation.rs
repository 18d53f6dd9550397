//! A version of cdkd in an emulator of its own. The emulator is always that of the working tree, so that all versions meet the same
//! durations and quotas.

use std::path::{Path, PathBuf};

use cdkd_test_support::{LocalAws, Options, local_program};
use serde_json::json;

use crate::bench::app::time;
use crate::bench::{install, local_aws};
use crate::version::Version;

pub(super) struct Installation {
    pub aws: LocalAws,
    /// The path of its `cdkdctl`.
    program: PathBuf,
}

impl Installation {
    pub fn current() -> Result<Self, String> {
        Self::with_storage(local_aws(&Options::default())?, local_program("cdkdctl")?)
    }

    pub fn earlier(revision: &str) -> Result<Self, String> {
        let version = Version::build(revision)?;
        Self::with_storage(install(&version, Options::default())?, version.program)
    }

    /// Creates the storage for assets, so that no deploy has to.
    fn with_storage(aws: LocalAws, program: PathBuf) -> Result<Self, String> {
        aws.api().invoke("cdkd-bootstrap", &json!({}))?;
        Ok(Self { aws, program })
    }

    pub fn deploy_seconds(&self, assembly: &Path) -> Result<f64, String> {
        let mut command = self.aws.api().cdkdctl_at(&self.program);
        Ok(time(command.arg("deploy").arg(assembly).args(["**", "--quiet"]))?.seconds)
    }
}
