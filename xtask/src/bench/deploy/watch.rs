//! Measures what people wait for: the time from a command or a save until the change is live, in the app of `cdk init` with five
//! stacks.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cdkd_test_support::init_app::{InitApp, Runner, Watching};
use cdkd_test_support::{LocalAws, Options};
use serde_json::json;

use crate::bench::app::time;
use crate::bench::{Row, local_aws, median, model_durations};

const RUNS: u32 = 3;
/// What `cdkdctl watch` prints after each deploy.
const IDLE: &str = "Ctrl-C ends it";
/// How much of a synthesis `cdkdctl deploy` may need beside the deploy of an assembly, if the command of the app begins with `tsc`.
const SHARE_OF_DEPLOY: f64 = 0.6;
/// The seconds that a terminal may add if there is nothing to ask.
const OF_TERMINAL: f64 = 0.2;

pub fn with_tsx() -> Result<Vec<Row>, String> {
    let aws = installation()?;
    let app = deployed_app(&aws, "Tsx", Runner::Tsx)?;
    let with_tsx = Times::measure(&app)?;
    let on_terminal = terminal_rows(&app)?;
    let of_cdk = TimesOfCdk::measure(&aws)?;

    let mut rows = with_tsx.rows("tsx", Some(SHARE_OF_DEPLOY), 0.4);
    rows.extend([
        Row::new("  cdk deploy --hotswap in the folder of the app", of_cdk.hotswap, "s"),
        Row::new("  cdkdctl deploy compared with that", with_tsx.deploys.of_app / of_cdk.hotswap, "times")
            .below(0.6),
        Row::new("  cdk watch, new code", of_cdk.watch, "s"),
        Row::new("  cdkdctl watch compared with that", with_tsx.new_code / of_cdk.watch, "times").below(0.6),
    ]);
    rows.extend(on_terminal);
    Ok(rows)
}

pub fn with_ts_node() -> Result<Vec<Row>, String> {
    let aws = installation()?;
    let app = deployed_app(&aws, "TsNode", Runner::TsNode)?;
    Ok(Times::measure(&app)?.rows("ts-node", None, 0.5))
}

pub fn with_python() -> Result<Vec<Row>, String> {
    let aws = installation()?;
    let app = deployed_app(&aws, "Python", Runner::Python)?;
    Ok(Deploys::measure(&app)?.rows("Python", None))
}

fn installation() -> Result<LocalAws, String> {
    let aws = local_aws(&Options::default())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    Ok(aws)
}

/// Creates and deploys an app. From then on, the emulator takes as long as AWS.
fn deployed_app<'a>(aws: &'a LocalAws, name: &str, runner: Runner) -> Result<InitApp<'a>, String> {
    let app = InitApp::create(aws, name, runner)?;

    model_durations(aws, false)?;
    seconds(app.cdkdctl()?.args(["deploy", "--quiet"]))?;
    model_durations(aws, true)?;
    Ok(app)
}

fn seconds(command: &mut Command) -> Result<f64, String> {
    Ok(time(command.stderr(Stdio::null()))?.seconds)
}

/// The medians, in seconds.
struct Deploys {
    synthesis: f64,
    of_assembly: f64,
    of_app: f64,
}

impl Deploys {
    fn measure(app: &InitApp<'_>) -> Result<Self, String> {
        let mut syntheses = Vec::new();
        let mut of_assembly = Vec::new();
        let mut of_app = Vec::new();
        for run in 1..=RUNS {
            app.save_code(100 + run)?;
            syntheses.push(seconds(app.cdk()?.args(["synth", "--quiet"]))?);
            of_assembly.push(seconds(app.cdkdctl()?.args(["deploy", "cdk.out", "--quiet"]))?);
            app.save_code(200 + run)?;
            of_app.push(seconds(app.cdkdctl()?.args(["deploy", "--quiet"]))?);
        }
        Ok(Self { synthesis: median(syntheses), of_assembly: median(of_assembly), of_app: median(of_app) })
    }

    /// Returns how much of a synthesis a command needs beside the deploy of an assembly.
    fn share(&self, seconds: f64) -> Row {
        Row::new("    its share of a synthesis", (seconds - self.of_assembly) / self.synthesis, "times")
    }

    fn rows(&self, runner: &str, bound: Option<f64>) -> Vec<Row> {
        vec![
            Row::new(format!("cdk synth with {runner}"), self.synthesis, "s"),
            Row::new("  the deploy of its assembly", self.of_assembly, "s"),
            Row::new("  cdkdctl deploy in the folder of the app", self.of_app, "s"),
            Row { bound, ..self.share(self.of_app) },
        ]
    }
}

/// The same with the saves of `watch`.
struct Times {
    deploys: Deploys,
    new_code: f64,
    new_stack: f64,
}

impl Times {
    fn measure(app: &InitApp<'_>) -> Result<Self, String> {
        let deploys = Deploys::measure(app)?;

        let mut watching = app.start(app.cdkdctl()?.args(["watch", "--yes"]))?;
        let mut new_code = Vec::new();
        let mut new_stack = Vec::new();
        for run in 1..=RUNS {
            // This is the time in which the user types.
            watching.wait_until(|| app.is_standing_by())?;
            new_code.push(time_save(&watching, IDLE, || app.save_code(run))?);
            check_live(app, &watching, run, run - 1)?;
            watching.wait_until(|| app.is_standing_by())?;
            new_stack.push(time_save(&watching, IDLE, || app.save_greeting(run))?);
            check_live(app, &watching, run, run)?;
        }
        watching.interrupt()?;

        Ok(Self { deploys, new_code: median(new_code), new_stack: median(new_stack) })
    }

    /// The bounds say how much of a synthesis `deploy` and `watch` may need beside the deploy of an assembly.
    fn rows(&self, runner: &str, bound_of_deploy: Option<f64>, bound_of_watch: f64) -> Vec<Row> {
        let mut rows = self.deploys.rows(runner, bound_of_deploy);
        rows.extend([
            Row::new("  cdkdctl watch, new code", self.new_code, "s"),
            self.deploys.share(self.new_code).below(bound_of_watch),
            Row::new("  cdkdctl watch, a changed stack", self.new_stack, "s"),
            self.deploys.share(self.new_stack).below(bound_of_watch),
        ]);
        rows
    }
}

/// Compares `deploy` and `watch` on a terminal with the same commands there that have `--yes`.
fn terminal_rows(app: &InitApp<'_>) -> Result<Vec<Row>, String> {
    let mut codes = 300..;
    let mut save = || app.save_code(codes.next().unwrap_or_default());

    // The synthesis is the same for both, and would only add its noise.
    let mut deploys = [Vec::new(), Vec::new()];
    for _ in 0..RUNS {
        for (flags, times) in [&["--yes"][..], &[]].into_iter().zip(&mut deploys) {
            save()?;
            seconds(app.cdk()?.args(["synth", "--quiet"]))?;
            times.push(seconds(app.cdkdctl_on_terminal()?.args(["deploy", "cdk.out"]).args(flags))?);
        }
    }

    let mut watches = [Vec::new(), Vec::new()];
    for (flags, times) in [&["--yes"][..], &[]].into_iter().zip(&mut watches) {
        let watching = app.start(app.cdkdctl_on_terminal()?.arg("watch").args(flags))?;
        for _ in 0..RUNS {
            watching.wait_until(|| app.is_standing_by())?;
            times.push(time_save(&watching, IDLE, &mut save)?);
        }
    }

    let mut rows = Vec::new();
    for (command, times) in [("deploy", deploys), ("watch", watches)] {
        let [agreed, asking] = times.map(median);
        rows.push(Row::new(format!("  cdkdctl {command} --yes on a terminal"), agreed, "s"));
        rows.push(Row::new("    more without that flag", asking - agreed, "s").below(OF_TERMINAL));
    }
    Ok(rows)
}

/// The medians for new code, in seconds, with the synthesis.
struct TimesOfCdk {
    hotswap: f64,
    watch: f64,
}

impl TimesOfCdk {
    fn measure(aws: &LocalAws) -> Result<Self, String> {
        /// CDK prints this after the last stack.
        const DEPLOYED: &str = "Total time";

        let app = InitApp::create(aws, "Cdk", Runner::Tsx)?;
        model_durations(aws, false)?;
        seconds(app.cdk()?.arg("bootstrap"))?;
        seconds(app.cdk()?.args(["deploy", "--all", "--require-approval=never"]))?;
        model_durations(aws, true)?;

        let mut hotswaps = Vec::new();
        for run in 1..=RUNS {
            app.save_code(100 + run)?;
            hotswaps.push(seconds(app.cdk()?.args(["deploy", "--all", "--hotswap"]))?);
        }

        let watching = app.start(app.cdk()?.args(["watch", "--all"]))?;
        watching.wait_until(|| watching.count(DEPLOYED) == 1)?;
        let mut saves = Vec::new();
        for run in 1..=RUNS {
            // CDK puts off a save that comes before it has wound up the last deploy.
            std::thread::sleep(Duration::from_secs(1));
            saves.push(time_save(&watching, DEPLOYED, || app.save_code(run))?);
            check_live(&app, &watching, run, 0)?;
        }
        Ok(Self { hotswap: median(hotswaps), watch: median(saves) })
    }
}

/// Returns the seconds from a save until a text has been printed once more.
fn time_save(
    watching: &Watching,
    text: &str,
    save: impl FnOnce() -> Result<(), String>,
) -> Result<f64, String> {
    let before = watching.count(text);
    let began = Instant::now();
    save()?;
    watching.wait_until(|| watching.count(text) > before)?;
    Ok(began.elapsed().as_secs_f64())
}

fn check_live(app: &InitApp<'_>, watching: &Watching, code: u32, greeting: u32) -> Result<(), String> {
    if app.live()? == json!([code, greeting]) {
        return Ok(());
    }
    Err(format!("the save is not live: {}", watching.output()))
}
