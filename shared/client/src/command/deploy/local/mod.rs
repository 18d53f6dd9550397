//! `local` runs a Lambda function, an ECS task or any command on this machine, with the environment variables that the app defines.
//!
//! With `--from-state`, references and secrets get their values from the deployed stack. `target` finds the resource and resolves its
//! values. `invoke` and `task` run it, and `local exec` is in this file.

mod container;
mod invoke;
mod process;
mod runtime_api;
mod search_paths;
mod target;
mod task;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::local::{FUNCTION, Function, TASK, Task, Variable};
use clap::{Args, Subcommand};

use self::target::{Environment, Target};
use crate::config::Config;
use crate::screen::terminal::Terminal;

#[derive(Args)]
pub struct Local {
    #[command(subcommand)]
    action: Action,
    /// Resolves references and secrets from the deployed stack. Without this, the command makes no calls to AWS
    #[arg(long, global = true)]
    from_state: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Runs a command with the environment of a function or a container
    Exec {
        /// The construct path or the logical id of a function or a task definition
        target: String,
        /// The container of a task; by default its first essential one
        #[arg(long, value_name = "NAME")]
        container: Option<String>,
        /// The program and its arguments
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Invokes the code of a function once, and prints its response
    Invoke {
        /// The construct path or the logical id of a function
        target: String,
        /// A file with the event, or `-` for the standard input; by default the event is `{}`
        #[arg(long, value_name = "FILE")]
        event: Option<PathBuf>,
    },
    /// Runs the containers of a task definition until an essential one ends
    RunTask {
        /// The construct path or the logical id of a task definition
        target: String,
    },
}

impl Local {
    pub async fn run(&self, config: &Config, terminal: &Terminal) -> Result<ExitCode> {
        if config.print {
            return Err(Error::with_code(
                Code::InvalidInput,
                "`--print` does not work with `local`, which has no equivalent AWS CLI commands",
            )
            .hint("leave out `--print`"));
        }
        // The standard output belongs to the code that runs.
        let terminal = &terminal.with_progress_on_stderr();
        let find_target = |name, types| Box::pin(Target::find(self, name, types, config, terminal));
        match &self.action {
            Action::Exec { target, container, command } => {
                let target = find_target(target, &[FUNCTION, TASK][..]).await?;
                let environment = target.environment(variables(&target, container.as_deref())?).await?;
                exec(command, environment)
            }
            Action::Invoke { target, event } => {
                let event = invoke::read_event(event.as_deref())?;
                invoke::run(&find_target(target, &[FUNCTION]).await?, event).await
            }
            Action::RunTask { target } => task::run(&find_target(target, &[TASK]).await?).await,
        }
    }
}

/// Replaces this process with a command, which gets the environment of the function or container. `clap` refuses an empty command.
fn exec(command: &[OsString], mut environment: Environment) -> Result<ExitCode> {
    let mut program = Command::new(&command[0]);

    // The `PATH` of the function or container comes last, so that it does not hide the programs of this machine.
    let path_variable_of_target = environment.take("PATH").unwrap_or_default();
    let folders =
        search_paths::from_shell("PATH").into_iter().chain(search_paths::split(&path_variable_of_target));
    search_paths::set(&mut program, "PATH", folders);

    environment.apply(program.args(&command[1..]));
    process::replace_this_process(program)
}

/// Returns the variables of a function, or of a container of a task.
fn variables(target: &Target<'_>, container: Option<&str>) -> Result<Vec<Variable>> {
    let values = target.values();
    if values.resource.type_name() == TASK {
        return Ok(Task::environment(&values.properties, container)?);
    }
    if container.is_some() {
        return Err(Error::with_code(
            Code::InvalidInput,
            "`--container` is for an ECS task definition, but the target is a Lambda function",
        )
        .hint("leave out `--container`"));
    }
    Ok(Function::environment(&values.properties, &target.function_name()))
}
