//! The TypeScript app of the real `cdk init`, with the five stacks of `tests/typescript/shop.ts`.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use serde_json::{Value, json};

use crate::{LocalAws, local_program, node, workspace};

type Result<T> = std::result::Result<T, String>;

/// How long a test waits for a synthesis and a deploy on a busy machine.
const PATIENCE: Duration = Duration::from_mins(10);

/// What runs an app.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    /// This is what `cdk init` chooses.
    Tsx,
    /// This is what it chose in earlier versions.
    TsNode,
    /// The same stacks are written in Python.
    Python,
}

pub struct InitApp<'a> {
    aws: &'a LocalAws,
    /// The name of the function, with which the names of the stacks begin too.
    name: String,
    pub folder: PathBuf,
    /// The temporary folder of all commands.
    temporary: PathBuf,
}

impl<'a> InitApp<'a> {
    pub fn create(aws: &'a LocalAws, name: &str, runner: Runner) -> Result<Self> {
        let home = aws.folder().join(name);
        let app = Self { aws, name: name.to_owned(), folder: home.join("shop"), temporary: home.join("tmp") };
        for folder in [&app.folder, &app.temporary] {
            fs::create_dir_all(folder).map_err(|error| error.to_string())?;
        }
        let packages = workspace::npm_packages_of(match runner {
            Runner::Tsx | Runner::Python => "tests/typescript/tsx",
            Runner::TsNode => "tests/typescript/ts-node",
        })?;
        let mut init = app.command(&packages.join(".bin/cdk"))?;
        init.args(["init", "app", "--language=typescript", "--generate-only"]);
        workspace::run(init.stdout(Stdio::null()).stderr(Stdio::null()))?;
        symlink(packages, app.folder.join("node_modules")).map_err(|error| error.to_string())?;
        if runner == Runner::TsNode {
            app.change_settings(|settings| {
                settings["app"] = json!("npx ts-node --prefer-ts-exts bin/shop.ts");
            })?;
        }
        if runner == Runner::Python {
            let command = format!("{} app.py", python_with_cdk()?.display());
            app.change_settings(|settings| settings["app"] = json!(command))?;
            app.save("app.py", include_str!("../../bench/shop.py"))?;
        }
        app.save("bin/shop.ts", include_str!("../../typescript/shop.ts"))?;
        app.save_code(0)?;
        app.save_greeting(0)?;
        Ok(app)
    }

    pub fn save(&self, file: &str, content: &str) -> Result<()> {
        let path = self.folder.join(file);
        let written =
            path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, content));
        written.map_err(|error| format!("{file}: {error}"))
    }

    /// Changes the code of the function.
    pub fn save_code(&self, number: u32) -> Result<()> {
        let code =
            format!("import os\nhandler = lambda event, context: [{number}, int(os.environ['GREETING'])]\n");
        self.save("handler/index.py", &code)
    }

    /// Changes a module of the app, which sets a variable of the function.
    pub fn save_greeting(&self, number: u32) -> Result<()> {
        self.save("lib/greeting.ts", &format!("export const GREETING: string = '{number}';\n"))
    }

    /// Changes `cdk.json`.
    pub fn change_settings(&self, change: impl FnOnce(&mut Value)) -> Result<()> {
        let text = fs::read_to_string(self.folder.join("cdk.json")).map_err(|error| error.to_string())?;
        let mut settings = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        change(&mut settings);
        self.save("cdk.json", &settings.to_string())
    }

    /// Invokes the function, which returns the numbers of its code and of its greeting.
    pub fn live(&self) -> Result<Value> {
        Ok(self.aws.api().invoke(&self.name, &json!({}))?)
    }

    pub fn cdk(&self) -> Result<Command> {
        self.command(&self.folder.join("node_modules/.bin/cdk"))
    }

    pub fn cdkdctl(&self) -> Result<Command> {
        self.command(&local_program("cdkdctl")?)
    }

    /// Returns `cdkdctl` on a pseudo-terminal, which hangs up when the command is killed. Nobody answers its questions.
    pub fn cdkdctl_on_terminal(&self) -> Result<Command> {
        const TERMINAL: &str =
            "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

        let mut command = self.command(&workspace::python()?)?;
        command
            .args(["-c", TERMINAL])
            .arg(local_program("cdkdctl")?)
            .env("TERM", "xterm")
            .env_remove("CDK_REQUIRE_APPROVAL")
            .stdin(Stdio::null());
        Ok(command)
    }

    /// Returns a command in the folder of the app, which calls nothing but the emulator.
    fn command(&self, program: &Path) -> Result<Command> {
        let mut command = self.aws.api().cdkdctl_at(program);
        let path = node::path_after(&[])?;
        command.current_dir(&self.folder).env("PATH", path).env("HOME", &self.temporary);
        command
            .env("TMPDIR", &self.temporary)
            .env("CDK_NOTICES", "false")
            .env("npm_config_update_notifier", "false");
        command.env_remove("NODE_OPTIONS").env_remove("XDG_CACHE_HOME");
        for name in [
            "AWS_EC2_METADATA_DISABLED",
            "CDK_DISABLE_CLI_TELEMETRY",
            "CDK_DISABLE_VERSION_CHECK",
            "CDK_S3_FORCE_PATH_STYLE",
            "npm_config_offline",
        ] {
            command.env(name, "true");
        }
        Ok(command)
    }

    /// Starts a command that runs until it is interrupted.
    pub fn start(&self, command: &mut Command) -> Result<Watching> {
        let log = self.temporary.join("watch.log");
        let started = File::create(&log)
            .and_then(|file| command.stdout(file.try_clone()?).stderr(file).process_group(0).spawn());
        Ok(Watching { process: started.map_err(|error| error.to_string())?, log })
    }

    /// Whether `cdkdctl watch` has prepared the next synthesis.
    pub fn is_standing_by(&self) -> bool {
        let entries = fs::read_dir(&self.temporary).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).any(|folder| waits_for_a_save(&folder))
    }
}

/// Installs CDK into a Python environment of its own, and returns its interpreter.
fn python_with_cdk() -> Result<PathBuf> {
    let environment = workspace::target().join("python-cdk");
    let python = environment.join("bin/python");
    if !python.exists() {
        workspace::run(Command::new(workspace::python()?).args(["-m", "venv"]).arg(&environment))?;
    }
    workspace::run(Command::new(&python).args(["-m", "pip", "install", "--quiet", "aws-cdk-lib==2.275.0"]))?;
    Ok(python)
}

/// Whether a folder is that of a paused synthesis. That of a command which was killed waits for no save.
fn waits_for_a_save(folder: &Path) -> bool {
    let settings = fs::read(folder.join("settings.json")).unwrap_or_default();
    let Ok(settings) = serde_json::from_slice::<Value>(&settings) else { return false };
    let is_paused = folder.join("waiting").exists() && !folder.join("go").exists();

    is_paused && has_running_process("pid", &settings["parent"].to_string())
}

/// Whether a process has this value in a column of `ps`. One that has ended does not count, even if its parent has not asked
/// for its status yet.
fn has_running_process(column: &str, value: &str) -> bool {
    let listed = Command::new("ps").args(["-A", "-o", &format!("{column}="), "-o", "stat="]).output();
    let listed = listed.unwrap_or_else(|error| panic!("the tests need `ps`: {error}"));

    String::from_utf8_lossy(&listed.stdout).lines().any(|line| {
        let mut fields = line.split_whitespace();
        fields.next() == Some(value) && fields.next().is_some_and(|state| !state.starts_with('Z'))
    })
}

/// A running `watch` in a process group of its own, which ends when this is dropped.
pub struct Watching {
    process: Child,
    log: PathBuf,
}

impl Watching {
    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns how often the command has printed a text.
    pub fn count(&self, text: &str) -> usize {
        self.output().matches(text).count()
    }

    pub fn wait_until(&self, is_done: impl Fn() -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_done() {
            if began.elapsed() > PATIENCE || !self.has_processes() && !is_done() {
                return Err(format!("`watch` has not got further than this: {}", self.output()));
            }
            thread::sleep(Duration::from_millis(25));
        }
        Ok(())
    }

    /// Presses Ctrl-C, and waits until no process of the group is left.
    pub fn interrupt(&mut self) -> Result<()> {
        self.signal("INT");
        self.process.wait().map_err(|error| error.to_string())?;
        self.wait_until(|| !self.has_processes())
    }

    fn has_processes(&self) -> bool {
        // This question is asked all the time, and `ps` is slow.
        let without_waiting = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let command = waitid(WaitId::Pid(Pid::from_child(&self.process)), without_waiting);

        matches!(command, Ok(None)) || has_running_process("pgid", &self.process.id().to_string())
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} -{}", self.process.id());
        let _gone = Command::new("sh").args(["-c", &kill]).stderr(Stdio::null()).status();
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.signal("KILL");
        let _ended = self.process.wait();
    }
}
