//! The local AWS with cdkd installed in it, for as long as a test needs it.

use std::fs::File;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use cdkd_archive::files_under;
use cdkd_fault_proxy::FaultProxy;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::Package;
use crate::api::Api;
use crate::cdk;
use crate::emulator::{Emulator, EmulatorOptions, free_port};
use crate::error::{Error, Result};
use crate::executions::Outcome;
use crate::install::{Installation, Parameters};
use crate::process::{Process, allow_many_open_files, create_locked, is_locked};
use crate::workspace::{self, hex};
use crate::{ACCOUNT, REGION};

/// How to start a [`LocalAws`]. The default is a free port, no fault proxy, and the defaults of the template.
#[derive(Debug, Default)]
pub struct Options {
    /// The port of the emulator. Without one, any free port is used.
    pub port: Option<u16>,
    /// Whether the functions' calls pass the fault proxy.
    pub fault_proxy: bool,
    /// How many seconds a function may take. Without it, the template decides.
    pub time_limit: Option<u32>,
    /// Other parameters of the template.
    pub parameters: Parameters,
    /// Whether to start an empty account, without cdkd.
    pub bare: bool,
}

impl Options {
    /// Sends the calls of the functions through the fault proxy.
    #[must_use]
    pub fn fault_proxy(mut self) -> Self {
        self.fault_proxy = true;
        self
    }

    /// Sets how many seconds a function may take.
    #[must_use]
    pub fn time_limit(mut self, seconds: u32) -> Self {
        self.time_limit = Some(seconds);
        self
    }

    /// Sets a parameter of the template.
    #[must_use]
    pub fn parameter(mut self, name: &str, value: &str) -> Self {
        self.parameters.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Returns the parameters of the template that follow from these options.
    pub fn parameters(&self) -> Parameters {
        let mut parameters = self.parameters.clone();
        // The local AWS takes half a second.
        parameters.entry("PermissionDelay".to_owned()).or_insert_with(|| "1".to_owned());
        if let Some(seconds) = self.time_limit {
            parameters.insert("FunctionTimeLimit".to_owned(), seconds.to_string());
            parameters.insert("ShortTimeLimit".to_owned(), seconds.min(60).to_string());
        }
        parameters
    }
}

/// A running local AWS. It stops when it is dropped.
#[derive(Debug)]
pub struct LocalAws {
    emulator: Emulator,
    proxy: Option<FaultProxy>,
    api: Api,
    installation: Option<Installation>,
    _owner_lock: File,
}

impl LocalAws {
    /// Starts the emulator, behind the fault proxy if asked, and installs cdkd.
    pub fn start(options: &Options) -> Result<Self> {
        allow_many_open_files();
        end_orphans();
        let port = options.port.map_or_else(free_port, Ok)?;
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let proxy = if options.fault_proxy {
            let proxy = FaultProxy::start(0, address);
            Some(proxy.map_err(|error| Error::other(format!("the fault proxy: {error}")))?)
        } else {
            None
        };
        let endpoint = proxy.as_ref().map_or_else(|| format!("http://{address}"), FaultProxy::url);
        let emulator =
            Emulator::start(&EmulatorOptions { port, folder: own_folder(), endpoint, detached: false })?;
        let owner_lock = own(&emulator)?;
        // If the installation fails, this is dropped, and the emulator stops.
        let mut aws =
            Self { emulator, proxy, api: Api::new(port)?, installation: None, _owner_lock: owner_lock };
        if !options.bare {
            aws.install(options)?;
        }
        Ok(aws)
    }

    /// Installs cdkd, unless it is installed with these options.
    pub fn install(&mut self, options: &Options) -> Result<()> {
        self.installation = Some(self.api.install(&Package::local()?, &options.parameters())?);
        Ok(())
    }

    /// Changes settings of the emulator, which `infra/local/README.md` lists.
    pub fn change_settings(&self, settings: &Value) -> Result<()> {
        self.api.control("settings", settings)
    }

    /// Lets the emulator write its traffic to `target/traffic/NAME.jsonl`, for `tests/judges`.
    pub fn record_traffic(&self, name: &str) -> Result<()> {
        let folder = workspace::target().join("traffic");
        std::fs::create_dir_all(&folder).map_err(Error::at(&folder))?;
        let path = folder.join(format!("{name}.jsonl"));
        std::fs::write(&path, "").map_err(Error::at(&path))?;
        self.change_settings(&json!({ "traffic_file": path }))
    }

    /// Returns the types that Cloud Control reads from an emulated service. It invents what it says about the others.
    pub fn served_types(&self) -> Result<Vec<String>> {
        let answer = self.api.plain(http::Method::GET, "/_local/types", &[])?;
        let mut listed: Value =
            serde_json::from_slice(&answer.body).map_err(|error| Error::other(error.to_string()))?;
        serde_json::from_value(listed["served"].take()).map_err(|error| Error::other(error.to_string()))
    }

    /// Returns a client that calls the emulator directly, so that the fault proxy does not count the calls of a test.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Returns the fault proxy.
    ///
    /// # Panics
    ///
    /// Panics if the local AWS was started without it.
    #[track_caller]
    pub fn fault_proxy(&self) -> &FaultProxy {
        match &self.proxy {
            Some(proxy) => proxy,
            None => panic!("started without the fault proxy"),
        }
    }

    /// Returns the buckets and other outputs of the installation.
    ///
    /// # Panics
    ///
    /// Panics if the account is empty.
    #[track_caller]
    pub fn installation(&self) -> &Installation {
        match &self.installation {
            Some(installation) => installation,
            None => panic!("started without cdkd"),
        }
    }

    /// Returns the bucket with the records of stacks.
    #[track_caller]
    pub fn state_bucket(&self) -> &str {
        self.installation().state_bucket()
    }

    /// Returns the bucket with the results of runs.
    #[track_caller]
    pub fn runs_bucket(&self) -> &str {
        self.installation().runs_bucket()
    }

    /// Returns the bucket for assemblies.
    #[track_caller]
    pub fn uploads_bucket(&self) -> &str {
        self.installation().uploads_bucket()
    }

    pub fn account(&self) -> &str {
        self.api.account()
    }

    pub fn region(&self) -> &str {
        self.api.region()
    }

    /// Returns the folder with the data and the log of the emulator.
    pub fn folder(&self) -> &Path {
        self.emulator.folder()
    }

    /// Uploads a cloud assembly as a zip and returns its address. The path may be relative to the workspace.
    pub fn upload_assembly_zip(&self, assembly: impl AsRef<Path>) -> Result<String> {
        let zip = cdk::assembly(&workspace::root().join(assembly))?.zip(6)?;
        self.upload_zip(&zip)
    }

    /// Uploads any bytes as if they were a zipped assembly and returns their address.
    pub fn upload_zip(&self, zip: &[u8]) -> Result<String> {
        let key = format!("{}.zip", unique());
        self.api.put_object(self.uploads_bucket(), &key, zip)?;
        Ok(format!("s3://{}/{key}", self.uploads_bucket()))
    }

    /// Uploads a cloud assembly file by file and returns the address of its prefix.
    pub fn upload_prefix(&self, assembly: impl AsRef<Path>) -> Result<String> {
        let prefix = format!("{}/", unique());
        for (name, content) in files_under(&workspace::root().join(assembly))? {
            self.api.put_object(self.uploads_bucket(), &format!("{prefix}{name}"), &content)?;
        }
        Ok(format!("s3://{}/{prefix}", self.uploads_bucket()))
    }

    /// Writes the document that tells `publish-assets` which assets of a stack to publish. In a run,
    /// `rewrite-template` does this. `assets` is `{files, images?}`. Returns the stack as `publish-assets` gets it.
    pub fn write_assets_document(
        &self,
        run: &Value,
        stack: &str,
        assembly: &str,
        assets: &Value,
    ) -> Result<Value> {
        let object_key = assembly.strip_prefix("s3://").and_then(|object_key| object_key.split_once('/'));
        let (bucket, key) = object_key.ok_or_else(|| Error::other(format!("{assembly} is no address")))?;
        let version = match self.api.object_etag(bucket, key)? {
            Some(etag) if !key.ends_with('/') => json!({ "zip": etag }),
            // Without their digests, no asset is compared with the upload that `rewrite-template` has seen.
            _ => json!({ "prefix": {} }),
        };
        let upload = json!({ "address": assembly, "version": version });
        let mut document = assets.clone();
        document["execution"] = run["execution"].clone();
        document["upload"] = upload;
        let document = document.to_string();
        let name = run["name"].as_str().unwrap_or_default();
        let object_key = format!("runs/{name}/{stack}/{REGION}/assets.json");
        self.api.put_object(self.runs_bucket(), &object_key, document.as_bytes())?;
        let digest = hex(&Sha256::digest(&document));
        Ok(json!({ "stack": stack, "region": REGION, "documents": { "assets.json": digest } }))
    }

    /// Starts a deploy and waits for its end.
    pub fn deploy(&self, input: &Value) -> Result<Outcome> {
        self.api.wait(&self.api.start_execution("cdkd-deploy", input)?)
    }

    /// Starts a destroy and waits for its end.
    pub fn destroy(&self, input: &Value) -> Result<Outcome> {
        self.api.wait(&self.api.start_execution("cdkd-destroy", input)?)
    }

    /// Returns the record of a stack in this region, if there is one.
    pub fn record(&self, stack: &str) -> Result<Option<Value>> {
        self.document(self.state_bucket(), &format!("cdkd/{stack}/{REGION}/state.json"))
    }

    /// Returns the lock of a stack in this region, if there is one.
    pub fn lock(&self, stack: &str) -> Result<Option<Value>> {
        self.document(self.state_bucket(), &format!("cdkd/{stack}/{REGION}/lock.json"))
    }

    /// Returns the result document that the answer of an execution names.
    pub fn result(&self, answer: &Value) -> Result<Option<Value>> {
        self.document(self.runs_bucket(), answer["result"].as_str().unwrap_or_default())
    }

    fn document(&self, bucket: &str, key: &str) -> Result<Option<Value>> {
        let Some(body) = self.api.get_object(bucket, key)? else { return Ok(None) };
        let parsed = serde_json::from_slice(&body);
        parsed.map(Some).map_err(|error| Error::other(format!("{key} is not JSON: {error}")))
    }
}

impl Drop for LocalAws {
    fn drop(&mut self) {
        // The data are kept after a failure, because they may show its reason.
        if self.emulator.stop().is_ok() && !std::thread::panicking() {
            let _ = std::fs::remove_dir_all(self.emulator.folder());
        }
    }
}

/// Returns a folder for one emulator of this process.
fn own_folder() -> PathBuf {
    workspace::target().join("local").join(format!("test-{}", unique()))
}

/// The file in an emulator's folder that names the emulator. The process that uses the emulator has locked it.
const OWNER: &str = "owner.json";

/// Writes the file that [`end_orphans`] reads, which is locked until the result is dropped.
fn own(emulator: &Emulator) -> Result<File> {
    let path = emulator.folder().join(OWNER);
    let mut file = create_locked(&path)?;
    file.write_all(json!(emulator.process()).to_string().as_bytes()).map_err(Error::at(&path))?;
    Ok(file)
}

/// Removes what processes that have ended have left, and ends their emulators if any still runs.
fn end_orphans() {
    let folders = std::fs::read_dir(workspace::target().join("local")).into_iter().flatten().flatten();
    for folder in folders.map(|entry| entry.path()) {
        let Ok(text) = std::fs::read(folder.join(OWNER)) else { continue };
        let Ok(emulator) = serde_json::from_slice::<Process>(&text) else { continue };
        // Another process may do the same at this moment.
        if !is_locked(&folder.join(OWNER)) && emulator.stop().is_ok() {
            let _ = std::fs::remove_dir_all(folder);
        }
    }
}

/// Returns a name that no other call gets at the same time, also in other processes with this target folder.
fn unique() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{ACCOUNT}-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}
