//! Installs cdkd in an account with the command `cdkdctl`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::workspace;
use crate::{FUNCTIONS, Package, local_program};

/// Parameters of the template by name, without those that follow from the package.
pub type Parameters = BTreeMap<String, String>;

/// The time limits of functions in seconds.
pub type TimeLimits = BTreeMap<String, u32>;

/// An installed cdkd, as `cdkdctl install` describes it.
#[derive(Clone, Debug, Deserialize)]
pub struct Installation {
    /// The outputs of the stack by name.
    pub outputs: BTreeMap<String, String>,
    /// The answer of `cdkd-bootstrap`.
    pub bootstrap: Value,
    /// Whether the stack was created or updated.
    pub changed: bool,
}

impl Installation {
    /// Returns the bucket with the records of stacks.
    pub fn state_bucket(&self) -> &str {
        self.outputs.get("StateBucket").map_or("", String::as_str)
    }

    /// Returns the bucket with the results of runs.
    pub fn runs_bucket(&self) -> &str {
        self.outputs.get("RunsBucket").map_or("", String::as_str)
    }

    /// Returns the bucket for assemblies.
    pub fn uploads_bucket(&self) -> &str {
        self.outputs.get("UploadsBucket").map_or("", String::as_str)
    }
}

impl Api {
    /// Returns the command `cdkdctl` for this account and region.
    pub fn cdkdctl(&self) -> Result<Command> {
        Ok(self.cdkdctl_at(&local_program("cdkdctl")?))
    }

    /// Does the same as [`Api::cdkdctl`] with another build of it.
    pub fn cdkdctl_at(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        // Variables such as `AWS_ENDPOINT_URL_S3` or `AWS_PROFILE` could lead the command away from the emulator.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
            command.env_remove(name);
        }
        // A proxy would send the requests for the emulator to its own machine.
        for name in ["NO_PROXY", "no_proxy"] {
            let others = std::env::var(name).map_or_default(|others| format!(",{others}"));
            command.env(name, format!("127.0.0.1{others}"));
        }
        command
            .env_remove("CDK_PROFILE")
            .env_remove("CDK_ROLE_ARN")
            // As in a pipeline. Whoever tests the default, or has a terminal, removes the variable.
            .env("CDK_REQUIRE_APPROVAL", "never")
            .env("AWS_CONFIG_FILE", "/dev/null")
            .env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
            .env("AWS_ENDPOINT_URL", self.endpoint())
            .env("AWS_REGION", self.region())
            .env("AWS_ACCESS_KEY_ID", self.access_key().0)
            .env("AWS_SECRET_ACCESS_KEY", self.access_key().1)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            // A profile in the developer's `~/.cdk.json` would win over these credentials.
            .env("HOME", workspace::target())
            .current_dir(workspace::root())
            .stdin(Stdio::null());
        command
    }

    /// Installs a package with `cdkdctl`, or updates the installation if it differs. This creates no asset storage, so tests
    /// that need it invoke `cdkd-bootstrap` again.
    pub fn install(&self, package: &Package, parameters: &Parameters) -> Result<Installation> {
        let mut command = self.cdkdctl()?;
        // Variables such as `CDK_REGION` or `CDK_TAGS` are meant for an app.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CDK_")) {
            command.env_remove(name);
        }
        command.arg("install").arg(package.folder()?).args(["--yes", "--now", "--no-assets", "--json"]);
        for (name, value) in parameters {
            command.arg("--parameter").arg(format!("{name}={value}"));
        }
        let output = command.output().map_err(|error| Error::other(format!("cdkdctl: {error}")))?;
        if !output.status.success() {
            return Err(Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        serde_json::from_slice(&output.stdout)
            .map_err(|error| Error::other(format!("the answer of `cdkdctl install`: {error}")))
    }

    /// Returns the time limits of the installed functions.
    pub fn time_limits(&self) -> Result<TimeLimits> {
        let limit = |function: &str| {
            let path = format!("/2015-03-31/functions/{function}/configuration");
            let answer = self.rest_ok("lambda", Method::GET, &path, &[], &[])?;
            let answer: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            let seconds = answer["Timeout"].as_u64().and_then(|seconds| u32::try_from(seconds).ok());
            seconds.ok_or_else(|| Error::other(format!("{function} has no time limit: {answer}")))
        };
        let functions = FUNCTIONS.iter().map(|name| format!("cdkd-{name}"));
        functions.map(|function| Ok((function.clone(), limit(&function)?))).collect()
    }

    /// Changes the time limits of functions. A parameter of the template would need another installation.
    pub fn set_time_limits(&self, limits: &TimeLimits) -> Result<()> {
        for (function, seconds) in limits {
            let path = format!("/2015-03-31/functions/{function}/configuration");
            let change = json!({ "Timeout": seconds }).to_string();
            self.rest_ok("lambda", Method::PUT, &path, &[], change.as_bytes())?;
        }
        Ok(())
    }

    /// Decides whether `cdkd-provision` calls services directly, as the parameter `ServiceCalls` of the template does.
    pub fn set_service_calls(&self, on: bool) -> Result<()> {
        let path = "/2015-03-31/functions/cdkd-provision/configuration";
        let found = self.rest_ok("lambda", Method::GET, path, &[], b"")?;
        let found: Value = serde_json::from_slice(&found.body).unwrap_or_default();
        let mut environment = found["Environment"].clone();
        environment["Variables"]["CDKD_SERVICE_CALLS"] = json!(if on { "on" } else { "off" });
        let change = json!({ "Environment": environment }).to_string();
        self.rest_ok("lambda", Method::PUT, path, &[], change.as_bytes()).map(drop)
    }
}
