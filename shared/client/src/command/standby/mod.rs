//! Starts `cdk synth` ahead: while the user of `watch` is still typing, or else while `tsc` checks the types.
//!
//! The real CDK CLI starts the real command of the app, with a script that loads the libraries and then pauses before the first module
//! of the user. After that, only the app itself is left to run. `docs/internals/decisions/synthesis-starts-before-the-save.md` has
//! the reasons.

mod app_command;
mod configuration;
mod process;
mod type_check;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use cdkd_client::{Result, sign_in_may_prompt};

use self::app_command::AppCommand;
use self::configuration::Configuration;
use self::process::PausedSynthesis;
use self::type_check::TypeCheck;
use crate::Output;
use crate::app::App;
use crate::settings::variable;

/// What a command asks of `cdk synth`.
#[derive(Clone, PartialEq, Eq)]
pub struct SynthesisArguments {
    pub flags: Vec<String>,
    /// The region of the stacks that name none.
    pub region: Option<String>,
}

#[derive(Default)]
pub struct Standby(RefCell<State>);

#[derive(Default)]
struct State {
    /// The next synthesis will most likely have the arguments of the last one, and use the same files of CDK.
    last_arguments: Option<SynthesisArguments>,
    last_modules: Vec<PathBuf>,
    prepared: Option<Prepared>,
}

struct Prepared {
    synthesis: PausedSynthesis,
    type_check: Option<TypeCheck>,
    configuration: Configuration,
}

/// What a paused synthesis waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Save,
    TypeCheck,
}

impl Standby {
    /// Starts the next synthesis, if the app has a command for which that is safe.
    pub fn prepare(&self, app: &App, output: &Output) {
        let mut state = self.0.borrow_mut();
        state.prepared = None;
        state.prepared = state.start(app, Awaited::Save, output);
    }

    /// Finishes the prepared synthesis, or runs one that starts beside `tsc`. Returns `None` if neither is possible, so that the
    /// caller has to run a plain `cdk synth`.
    pub fn synthesize(
        &self,
        app: &App,
        arguments: SynthesisArguments,
        output: &Output,
    ) -> Option<Result<()>> {
        let mut state = self.0.borrow_mut();
        let has_same_arguments = state.last_arguments.as_ref() == Some(&arguments);
        state.last_arguments = Some(arguments);

        let fits = |prepared: &Prepared| has_same_arguments && !prepared.configuration.has_changed();
        let mut prepared = match state.prepared.take().filter(fits) {
            Some(prepared) => prepared,
            None => state.start(app, Awaited::TypeCheck, output)?,
        };

        let outcome = prepared.finish()?;
        if outcome.is_ok() {
            state.last_modules = prepared.synthesis.used_modules().unwrap_or_default();
        }
        Some(outcome)
    }
}

impl State {
    fn start(&self, app: &App, awaited: Awaited, output: &Output) -> Option<Prepared> {
        let arguments = self.last_arguments.as_ref()?;
        // With `--verbose`, CDK prints more than a pipe holds, and would block before it starts the app.
        if cfg!(not(unix)) || output.verbose || runs_user_code_early(app, output) {
            return None;
        }

        let command = AppCommand::parse(&app.command()?)?;
        // Nobody would see a question of CDK, because its messages are held back until the app runs.
        if awaited == Awaited::TypeCheck && (command.tsc.is_none() || sign_in_may_prompt()) {
            return None;
        }

        let folder = app.source.as_ref()?.canonicalize().ok()?;
        let entry = folder.join(&command.entry).canonicalize().ok()?;
        installed(entry.parent()?, "aws-cdk-lib")?;
        let configuration = Configuration::of(&folder, &entry);
        let mut type_check = match &command.tsc {
            Some(flags) => Some(TypeCheck::find(&folder, flags.clone())?),
            None => None,
        };

        let synthesis = PausedSynthesis::start(&command, &entry, &self.last_modules, |command| {
            let app = app.with_command(command);
            let mut synth = app.synth_command(&arguments.flags, arguments.region.as_deref(), output).ok()?;
            if awaited == Awaited::Save {
                synth.stdin(Stdio::null());
            }
            Some(synth)
        })?;

        // After a save the libraries are loaded, so the app itself is all that can run beside the check.
        if awaited == Awaited::Save
            && let Some(check) = &mut type_check
        {
            check.runs_first = check.writes_files();
        }
        Some(Prepared { synthesis, type_check, configuration })
    }
}

impl Prepared {
    fn finish(&mut self) -> Option<Result<()>> {
        let (before, beside) = match &self.type_check {
            Some(check) if check.runs_first => (Some(check), None),
            check => (None, check.as_ref()),
        };
        if let Some(Err(error)) = before.map(TypeCheck::run) {
            return Some(Err(error));
        }

        self.synthesis.resume().ok()?;
        if let Some(Err(error)) = beside.map(TypeCheck::run) {
            // What the app says would bury the type error. It still has to end before another one writes to its folder.
            self.synthesis.silence();
            self.synthesis.wait();
            return Some(Err(error));
        }
        self.synthesis.wait()
    }
}

/// Whether CDK or Node.js would run a build, a plugin or a module of the user before the pause, and so before the save.
fn runs_user_code_early(app: &App, output: &Output) -> bool {
    let is_set = |name: &str| {
        app.settings.has(name)
            || variable(&format!("CDK_{}", name.to_uppercase())).is_some()
            || output.for_cdk.iter().any(|flag| flag.starts_with(&format!("--{name}")))
    };
    let is_harmless = |option: &str| {
        ["--enable-source-maps", "--max-", "--max_", "--no-"].iter().any(|known| option.starts_with(known))
    };
    let node_options = variable("NODE_OPTIONS").unwrap_or_default();
    is_set("build") || is_set("plugin") || !node_options.split_whitespace().all(is_harmless)
}

/// Finds a package or a program in the `node_modules` of a folder or of one above it.
fn installed(folder: &Path, name: &str) -> Option<PathBuf> {
    folder.ancestors().map(|folder| folder.join("node_modules").join(name)).find(|path| path.exists())
}
