//! Finds the CDK app or the cloud assembly that a command works on, reads its `cdk.json`, and runs the app to
//! synthesize it.
//!
//! What is done with the assembly belongs to each command. Start with `App` in this file.

pub(super) mod argument;
pub(super) mod assembly_lock;
mod compiler_errors;
pub(super) mod folder;
pub(super) mod patterns;
pub(super) mod relay;
pub(super) mod settings;
mod stage;
pub(super) mod synthesis;

use std::env;
use std::fs::canonicalize;
use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;
use std::time::SystemTime;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::archive::path::resolve;
use cdkd_core::assembly::manifests::manifest::{ArtifactKind, Manifest};
use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::source::{Source as _, ZipBytes};
use cdkd_core::assembly::stacks::accounts::{Accounts, split};
use cdkd_core::assembly::stacks::bundling::Documents;
use cdkd_core::assembly::{AssemblyReader, Request, Selection};
use cdkd_core::assets::mode::{CDK_JSON, uses_cdk_bootstrap_assets};
use cdkd_core::json::to_utf8;
use clap::Args;
use tempfile::TempDir;

use self::argument::is_assembly;
use self::folder::{DEFAULT_OUTPUT, is_app};
use self::relay::{Relayed, Route};
use self::settings::{Settings, unusable};
use self::stage::Stage;
use self::synthesis::Runner;
use self::synthesis::cli;
use self::synthesis::cli::CliCommand;
use crate::config::Config;
use crate::private;
use crate::screen::terminal::Terminal;

/// The flags with which the CDK command line tool finds and runs an app.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct AppOptions {
    /// The command that runs the app, or its cloud assembly; defaults to `app` in `cdk.json`
    #[arg(long, short, global = true, value_name = "COMMAND | FOLDER")]
    pub app: Option<String>,
    /// A context value for the app
    #[arg(long, short, global = true, value_name = "KEY=VALUE")]
    pub context: Vec<String>,
    /// The folder into which the app is synthesized; defaults to `cdk.out`
    #[arg(long, short, global = true, value_name = "FOLDER")]
    pub output: Option<PathBuf>,
}

/// A CDK app or an already synthesized cloud assembly, with the names and patterns of the stacks that the user has
/// selected.
#[derive(Clone, Debug)]
pub struct App {
    /// The cloud assembly: a folder, or a zip.
    pub assembly: PathBuf,
    /// The folder of the app, if it has to be synthesized first. It is `None` if an existing assembly is used as it
    /// is.
    pub source: Option<PathBuf>,
    pub settings: Settings,
    /// The names and patterns of the selected stacks, such as `Api` or `Dev/*`.
    pub stacks: Vec<String>,
    /// Whether `stacks` lists all stacks of a [stage], because the user gave the stage's assembly and no stack.
    pub is_whole_stage: bool,
    /// The same folder as `assembly`, but as the app sees it: relative to `source`, or absolute. For `deploy ../shop`,
    /// `assembly` is `../shop/cdk.out`, and `output` is `cdk.out`.
    ///
    /// It is `None` if there is no app to run, or if `list` has replaced a relative folder by a temporary folder.
    /// `outdir` returns the path for the app in all cases.
    pub output: Option<PathBuf>,
    options: AppOptions,
    /// Whether `settings` come from the `cdk.json` of this very app. It is false for an assembly whose app was not
    /// found, and after `--app 'node other.js'`. The settings are then read from a `cdk.json` that may describe
    /// another app, so its `appName` must not be used.
    has_own_settings: bool,
    /// The temporary folder that holds the assembly if the app was only [listed](Self::list).
    temporary: Option<Arc<TempDir>>,
}

impl App {
    /// Finds the app or the assembly at a path, or else that in the current folder.
    pub fn find(path: Option<&Path>, stacks: &[String], options: &AppOptions) -> Result<Self> {
        let is_given_assembly = path.is_some_and(|path| !is_app(path));
        let path = path.unwrap_or(Path::new(".")).to_owned();
        let stacks = stacks.to_vec();
        let options = options.clone();

        // `--app` is either the path of an assembly, or the command that runs the app.
        if let Some(app_flag) = &options.app {
            if is_given_assembly {
                return Err(conflict_with_assembly("`--app`", &path));
            }
            if is_assembly(Path::new(app_flag)) {
                let assembly = PathBuf::from(app_flag);
                return Self::from_assembly(assembly, stacks, options);
            }
            return Self::from_source(path, stacks, options);
        }

        if is_app(&path) {
            return Self::from_source(path, stacks, options);
        }
        if is_assembly(&path) {
            return Self::from_assembly(path, stacks, options);
        }
        let message = "the current folder has neither a `cdk.json` nor a cloud assembly";
        Err(Error::with_code(Code::AppNotFound, message)
            .hint("change to the folder of the app, or name that folder as the first argument"))
    }

    /// Describes an assembly that exists already, with the settings of its app if that can be found.
    fn from_assembly(assembly: PathBuf, stacks: Vec<String>, options: AppOptions) -> Result<Self> {
        // The assembly of a stage, such as `cdk.out/assembly-Dev`, means `cdk.out` with the stage's stacks selected.
        let stage = Stage::from_folder(&assembly);
        let is_whole_stage = stage.is_some() && stacks.is_empty();
        let (assembly, stacks) = match stage {
            Some(stage) => (stage.assembly.clone(), stage.select(&stacks)?),
            None => (assembly, stacks),
        };

        let folder = folder::for_assembly(&assembly);
        let settings = Settings::read_folder(folder.as_deref().unwrap_or(Path::new(".")))?;
        let has_own_settings = folder.is_some();
        Ok(Self {
            assembly,
            source: None,
            settings,
            stacks,
            is_whole_stage,
            output: None,
            options,
            has_own_settings,
            temporary: None,
        })
    }

    /// Describes the app in a folder with a `cdk.json`, and works out where its assembly is written.
    fn from_source(source: PathBuf, stacks: Vec<String>, options: AppOptions) -> Result<Self> {
        let settings = Settings::read_folder(&source)?;

        // The CDK CLI synthesizes nothing if the setting `app` is the path of an assembly.
        if options.app.is_none()
            && let Some(app_setting) = settings.app()?
            && is_assembly(&source.join(&app_setting))
        {
            return Ok(Self {
                assembly: source.join(app_setting),
                source: None,
                settings,
                stacks,
                is_whole_stage: false,
                output: None,
                options,
                has_own_settings: true,
                temporary: None,
            });
        }

        // `assembly` is the path from the current folder, and `output` is the path from the folder of the app.
        // `--output` is relative to the current folder, so an app in another folder gets it as an absolute path. The
        // setting `output` is relative to the folder of the app.
        let (assembly, output) = match options.output.clone() {
            Some(output_flag) if is_current_folder(&source) => (output_flag.clone(), output_flag),
            Some(output_flag) => {
                (output_flag.clone(), absolute(&output_flag).map_err(|error| unusable(&output_flag, &error))?)
            }
            None => {
                let output = settings.text("output")?.unwrap_or_else(|| DEFAULT_OUTPUT.to_owned());
                (source.join(&output), output.into())
            }
        };
        let has_own_settings = options.app.is_none();
        Ok(Self {
            assembly,
            source: Some(source),
            settings,
            stacks,
            is_whole_stage: false,
            output: Some(output),
            options,
            has_own_settings,
            temporary: None,
        })
    }

    /// Returns the name of the app in its `cdk.json`.
    pub fn name(&self) -> Result<Option<String>> {
        if self.has_own_settings { self.settings.app_name() } else { Ok(None) }
    }

    /// Returns the commit that is checked out where the app is, if Git tracks its `cdk.json`.
    pub fn commit(&self) -> Option<String> {
        // Git prints one hash for each argument. `HEAD:./cdk.json` is there only to make Git fail if the commit does
        // not contain the app's `cdk.json`.
        let git_output = std::process::Command::new("git")
            .args(["rev-parse", "HEAD", &format!("HEAD:./{CDK_JSON}")])
            .current_dir(Path::new(".").join(&self.settings.folder))
            .output()
            .ok()?;
        if !git_output.status.success() {
            return None;
        }

        let hashes = String::from_utf8_lossy(&git_output.stdout);
        let commit = hashes.trim().lines().next()?;
        Some(commit.to_owned())
    }

    /// Whether the `cdk.json` of the app says that its assets stay in the storage of `cdk bootstrap`.
    pub fn uses_cdk_bootstrap_assets(&self) -> Result<bool> {
        let cdk_json = std::fs::read(self.settings.folder.join(CDK_JSON)).ok();
        Ok(uses_cdk_bootstrap_assets(None, cdk_json.as_deref())?)
    }

    /// Runs the app if necessary, so that its stacks can be listed. Like `cdk ls`, it bundles and validates nothing.
    /// Afterwards, `self.assembly` usually points to a temporary folder, from which [`Self::all_stacks`] reads the
    /// stacks.
    pub fn list(&mut self, client: Option<&Client>, config: &Config, terminal: &Terminal) -> Result<()> {
        let Some(source) = &self.source else { return Ok(()) };
        terminal.with_progress_on_stderr().note(&format!("synthesizing {}", source.display()));

        let with_usual_folder = self.clone();
        let last_synthesis = self.synthesized_at();

        // An assembly without bundled assets cannot be deployed, so it must not overwrite one that can.
        self.use_temporary_folder()?;
        let listing_result = self.run_listing(client, config);

        // An app with `new App({ outdir: 'cdk.out' })` ignores the temporary folder. The listing then fails, and the
        // usual folder has a new manifest. Such an app runs again with its usual folder.
        let has_written_usual_folder = || with_usual_folder.synthesized_at() != last_synthesis;
        if listing_result.is_err() && has_written_usual_folder() {
            *self = with_usual_folder;
            assembly_lock::remove_stale(&self.assembly);
            return self.run_listing(client, config);
        }
        listing_result
    }

    /// Makes the next synthesis write its assembly into a temporary folder.
    fn use_temporary_folder(&mut self) -> Result<()> {
        let folder = private::temporary_folder("cdkd-list-")?;
        self.assembly = folder.path().join(DEFAULT_OUTPUT);
        self.temporary = Some(Arc::new(folder));

        // An app that calls `process.chdir` needs an absolute output folder. So if the usual folder is absolute, the
        // temporary folder is absolute too. Otherwise `None` makes `outdir` compute a relative path.
        let was_absolute = self.output.as_deref().is_some_and(Path::is_absolute);
        self.output = if was_absolute { Some(self.assembly.clone()) } else { None };
        Ok(())
    }

    fn run_listing(&self, client: Option<&Client>, config: &Config) -> Result<()> {
        Runner { app: self, config, client: &|| client.cloned() }.run(&CliCommand::List(Relayed::Errors))
    }

    /// Returns the output folder as the app gets it in `CDK_OUTDIR`.
    ///
    /// An app may depend on the spelling, for example if it calls `path.join(__dirname, app.outdir)`. So the path is
    /// relative wherever the CDK CLI would pass a relative path, even if it leads to a temporary folder.
    pub fn outdir(&self) -> PathBuf {
        if let Some(output) = &self.output {
            return output.clone();
        }
        if let (Some(source), Some(temporary)) = (&self.source, &self.temporary)
            && let Some(relative_folder) = relative_path(source, temporary.path())
        {
            return relative_folder.join(DEFAULT_OUTPUT);
        }
        self.assembly.clone()
    }

    /// Returns when the manifest of the assembly was written.
    pub fn synthesized_at(&self) -> Option<SystemTime> {
        self.assembly.join("manifest.json").metadata().and_then(|file| file.modified()).ok()
    }

    /// Returns the command with which CDK runs the app.
    pub fn command(&self) -> Option<String> {
        self.options.app.clone().or_else(|| self.settings.app().ok()?)
    }

    /// Runs `cdk synth` for the stacks, which prints their templates.
    pub fn print_templates(&self, config: &Config) -> Result<()> {
        assembly_lock::remove_stale(&self.assembly);

        let mut arguments = vec!["synth"];
        arguments.extend(self.stacks.iter().map(String::as_str));
        arguments.extend(config.quiet.then_some("--quiet"));
        arguments.extend(config.json.then_some("--json"));

        // The CLI runs the app's own command, and prints the templates to the standard output, which is not relayed.
        let other_app_command = None;
        let cdk_synth = cli::command(self, &arguments, other_app_command, config)?;
        relay::run(cdk_synth, Relayed::Errors, Route::for_command(config))
    }

    /// Returns the content of the assembly if it is a zip, and `None` if it is a folder. Fails for a zip that cdkd's
    /// Lambda functions would refuse.
    pub fn zip(&self) -> Result<Option<Vec<u8>>> {
        if !self.assembly.is_file() {
            return Ok(None);
        }
        let zip = std::fs::read(&self.assembly).map_err(|error| unusable(&self.assembly, &error))?;
        // The zip is opened here only for its errors.
        ZipBytes::new(&zip)?;
        Ok(Some(zip))
    }

    /// Reads which stacks the synthesized app has.
    pub fn all_stacks(&self) -> Result<Assembly> {
        let zip = self.zip()?;
        let zip = zip.as_deref().map(ZipBytes::new).transpose()?;
        self.stacks_in(zip.as_ref())
    }

    /// Splits a request that includes other accounts into one run for each account. `zip` is the result of
    /// [`Self::zip`].
    pub fn accounts(&self, zip: Option<&[u8]>, request: &Request) -> Option<Accounts> {
        // Errors in the assembly are ignored here, because the run reports them.
        self.inspect(zip, |assembly, documents| split(assembly, request, documents)).ok()?
    }

    /// Reads the stacks that a request selects, with their templates.
    pub fn select(&self, request: Request) -> Result<Selection> {
        let zip = self.zip()?;
        let zip = zip.as_deref().map(ZipBytes::new).transpose()?;
        Ok(AssemblyReader::read(request, |path| self.document(zip.as_ref(), path).ok().flatten())?)
    }

    /// Calls a function with the stacks of the synthesized app, and with access to its documents. `zip` is the
    /// content of a zipped assembly. With `None`, the assembly is read as a folder.
    pub fn inspect<T>(
        &self,
        zip: Option<&[u8]>,
        inspect: impl FnOnce(&Assembly, Documents<'_>) -> T,
    ) -> Result<T> {
        let zip = zip.map(ZipBytes::new).transpose()?;
        let assembly = self.stacks_in(zip.as_ref())?;
        Ok(inspect(&assembly, &|path| self.document(zip.as_ref(), path).ok().flatten()))
    }

    /// Reads a document of an assembly that is a folder.
    pub fn file(&self, path: &str) -> Option<Vec<u8>> {
        std::fs::read(self.assembly.join(path)).ok()
    }

    fn document(&self, zip: Option<&ZipBytes<'_>>, path: &str) -> Result<Option<Vec<u8>>> {
        Ok(match zip {
            Some(zip) => zip.document(path)?,
            None => self.file(path),
        })
    }

    fn stacks_in(&self, zip: Option<&ZipBytes<'_>>) -> Result<Assembly> {
        read_stacks(|path| self.document(zip, path))
    }
}

/// Reads the manifests of an assembly and of its stages. `document` returns the file at a path, if there is one.
pub fn read_stacks(document: impl Fn(&str) -> Result<Option<Vec<u8>>>) -> Result<Assembly> {
    let mut manifests: Vec<(String, Manifest)> = Vec::new();
    let mut unread_folders = vec![String::new()];
    while let Some(folder) = unread_folders.pop() {
        let path = resolve(&folder, "manifest.json")?;
        let bytes = document(&path)?.ok_or_else(|| {
            Error::with_code(Code::InvalidAssembly, format!("the cloud assembly has no `{path}`"))
                .hint("synthesize the app again, and pass the whole `cdk.out` folder")
        })?;
        let manifest = Manifest::parse(&to_utf8(bytes), &folder)?;
        for artifact in manifest.artifacts.values() {
            if let ArtifactKind::Assembly { folder: stage_folder, .. } = &artifact.kind
                && manifests.iter().all(|(read_folder, _)| read_folder != stage_folder)
            {
                unread_folders.push(stage_folder.clone());
            }
        }
        manifests.push((folder, manifest));
    }
    Ok(Assembly::from_manifests(&manifests.into_iter().collect())?)
}

fn is_current_folder(folder: &Path) -> bool {
    canonicalize(folder).ok() == canonicalize(".").ok()
}

/// Returns the relative path from one folder to another. On Windows, there is none between drives.
fn relative_path(from: &Path, to: &Path) -> Option<PathBuf> {
    let from = canonicalize(from).ok()?;
    let to = canonicalize(to).ok()?;

    let mut upwards = PathBuf::new();
    for ancestor in from.ancestors() {
        if let Ok(rest) = to.strip_prefix(ancestor) {
            return Some(upwards.join(rest));
        }
        upwards.push("..");
    }
    None
}

fn conflict_with_assembly(argument: &str, assembly: &Path) -> Error {
    let message = format!(
        "{argument} cannot be used with `{}`, which is an already synthesized cloud assembly",
        assembly.display()
    );
    Error::with_code(Code::InvalidInput, message)
        .hint("pass the folder with the app's `cdk.json` instead of the assembly")
}

/// Finds a program in the folders of `PATH`.
pub fn on_path(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|program| program.is_file())
}
