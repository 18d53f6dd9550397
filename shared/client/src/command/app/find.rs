//! Decides whether the arguments name an app or an existing cloud assembly, and where that assembly is. Start with
//! [`App::find`].

use std::fs::canonicalize;
use std::path::{Path, PathBuf, absolute};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use super::argument::is_assembly;
use super::folder::{DEFAULT_OUTPUT, is_app};
use super::settings::{Settings, unusable};
use super::stage::Stage;
use super::{App, AppOptions, folder};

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
}

fn is_current_folder(folder: &Path) -> bool {
    canonicalize(folder).ok() == canonicalize(".").ok()
}

fn conflict_with_assembly(argument: &str, assembly: &Path) -> Error {
    let message = format!(
        "{argument} cannot be used with `{}`, which is an already synthesized cloud assembly",
        assembly.display()
    );
    Error::with_code(Code::InvalidInput, message)
        .hint("pass the folder with the app's `cdk.json` instead of the assembly")
}
