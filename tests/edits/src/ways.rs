//! The ways in which a team deploys.

use std::fmt;

use cdkd_test_support::workspace;
use clap::ValueEnum;

use crate::Result;
use crate::account::{ALL_STACKS, Account, MAPPING};
use crate::history::Commit;
use crate::terminal::Terminal;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Way {
    /// `cdkdctl deploy` on a terminal
    Terminal,
    /// The commands of `docs/guides/pipelines.md`
    Pipeline,
    /// `cdkdctl watch` on a terminal
    Watch,
    /// A deploy that an alarm undoes, and then `cdkdctl deploy` on a terminal
    Alarm,
    /// Lost records, deploys that fail or are cancelled, a rollback, and then `cdkdctl deploy` on a terminal
    Failure,
    /// A release of all stacks and their adoption, and then `cdkdctl deploy` on a terminal
    Adoption,
    /// The pipeline, while Cloud Control refuses every update that is not known to work
    Refusals,
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// What a team adds to the commands of its way.
#[derive(Clone, Debug, Default)]
pub(crate) struct Additions {
    pub arguments: Vec<String>,
    /// Whether a person approves a deploy that loses data. They approve all others.
    pub approves_loss: bool,
    /// Whether the commit only undoes the last deploy. A terminal then runs `rollback`.
    pub goes_back: bool,
}

/// How an attempt to deploy has ended.
pub(crate) struct Attempt {
    pub succeeded: bool,
    pub output: String,
}

/// Deploys commits, and keeps `watch` running between them.
#[derive(Default)]
pub(crate) struct Deployer {
    /// The terminal of `watch`, and its arguments.
    watching: Option<(Terminal, Vec<String>)>,
}

impl Deployer {
    pub fn deploy(
        &mut self,
        way: Way,
        account: &Account,
        commit: &Commit,
        additions: &Additions,
    ) -> Result<Attempt> {
        let mut arguments = vec![if way == Way::Watch { "watch" } else { "deploy" }.to_owned()];
        arguments.extend(additions.arguments.iter().cloned());
        if !commit.mapping.is_empty() {
            arguments.extend(["--moves", MAPPING].map(str::to_owned));
        }
        if additions.goes_back && way == Way::Terminal {
            // A rollback removes the stacks that did not exist then by itself.
            let others = additions
                .arguments
                .iter()
                .filter(|argument| !["--prune", ALL_STACKS].contains(&argument.as_str()))
                .cloned();
            arguments = ["rollback".to_owned()].into_iter().chain(others).collect();
        }
        // For other arguments, `watch` has to be started again.
        let running = self.watching.take().filter(|(_, running)| *running == arguments);
        account.check_out(commit)?;
        if way == Way::Pipeline {
            return run_pipeline(account, &arguments[1..]);
        }
        let mut terminal = match running {
            Some((terminal, _)) => terminal,
            None => Terminal::open(account, &arguments)?,
        };
        let (output, code) = terminal.converse(|shown| additions.approves_loss || !asks_about_loss(shown))?;
        if code.is_none() {
            self.watching = Some((terminal, arguments));
        }
        let succeeded = code == (way == Way::Terminal).then_some(0) && !has_error(&output);
        Ok(Attempt { succeeded, output })
    }
}

/// Whether a line begins with the code of an error. `watch` has no exit code that would tell.
fn has_error(screen: &str) -> bool {
    let mut first_words = screen.lines().filter_map(|line| Some(line.split_once(':')?.0));
    first_words.any(|word| cdkd_core::Code::ALL.iter().any(|code| code.name() == word))
}

/// Whether a terminal gives the loss of data as a reason why it asks for an approval.
fn asks_about_loss(shown: &str) -> bool {
    shown.rsplit_once("needs your approval").is_some_and(|(_, reasons)| reasons.contains("data"))
}

/// Runs the two commands with which the example for GitHub deploys `Prod`, for both stages. A mapping file takes the place of `--moves auto`.
fn run_pipeline(account: &Account, arguments: &[String]) -> Result<Attempt> {
    let page = std::fs::read_to_string(workspace::root().join("docs/guides/pipelines.md"))
        .map_err(|error| error.to_string())?;
    let command = |start: &str| {
        let example = page.split_once("```yaml\n").map_or_default(|(_, example)| example);
        let found = example.find(start).and_then(|at| example[at..].split([';', '\n']).next());
        found.ok_or_else(|| format!("the first example in docs/guides/pipelines.md has no `{start}`"))
    };
    let plan = command("cdkdctl plan cdk.out ")?;
    let deploy = command("cdkdctl deploy --plan ")?;
    let mut plan = plan.split(" --markdown").next().unwrap_or_default().replace(" cdk.out 'Prod/**'", "");
    if arguments.iter().any(|argument| argument == "--moves") {
        plan = plan.replace(" --moves auto", "");
    }
    let script = format!("exec 2>&1\n{plan} \"$@\"\nID=$(cat plan.id)\n{deploy}");
    let output = account.command("bash")?.args(["-exc", &script, "pipeline"]).args(arguments).output();
    let output = output.map_err(|error| format!("bash: {error}"))?;
    Ok(Attempt {
        succeeded: output.status.success(),
        output: String::from_utf8_lossy(&output.stdout).into_owned(),
    })
}
