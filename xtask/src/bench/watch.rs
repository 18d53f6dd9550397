//! Measures what people wait for: the time from a save until the change is live, in the app of `cdk init` with five stacks.

use std::process::Stdio;
use std::time::{Duration, Instant};

use cdkd_test_support::init_app::{InitApp, Runner, Watching};
use cdkd_test_support::{LocalAws, Options};
use serde_json::json;

use super::app::time;
use super::{Row, local_aws, median, model_durations};

const RUNS: u32 = 3;
/// What `cdkdctl watch` prints after each deploy.
const IDLE: &str = "Ctrl-C ends it";

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    let with_tsx = Times::of_cdkd(&aws, "Tsx", Runner::Tsx)?;
    let of_cdk = cdk_watch(&aws)?;
    let mut rows = with_tsx.rows("tsx", 0.4);
    rows.push(Row::new("  cdk watch, new code", of_cdk, "s"));
    rows.push(Row::new("  cdkd compared with that", with_tsx.new_code / of_cdk, "times").below(0.6));
    rows.extend(Times::of_cdkd(&aws, "TsNode", Runner::TsNode)?.rows("ts-node", 0.5));
    Ok(rows)
}

/// The medians, in seconds.
struct Times {
    synthesis: f64,
    deploy_of_assembly: f64,
    deploy_of_app: f64,
    new_code: f64,
    new_stack: f64,
}

impl Times {
    fn of_cdkd(aws: &LocalAws, name: &str, runner: Runner) -> Result<Self, String> {
        let app = InitApp::create(aws, name, runner)?;
        let deploy = |what: &str| {
            time(app.cdkdctl()?.args(["deploy", what, "--quiet"]).stderr(Stdio::null()))
                .map(|usage| usage.seconds)
        };
        model_durations(aws, false)?;
        deploy(".")?;
        model_durations(aws, true)?;
        let mut syntheses = Vec::new();
        let mut of_assembly = Vec::new();
        let mut of_app = Vec::new();
        for run in 1..=RUNS {
            app.save_code(100 + run)?;
            syntheses.push(time(app.cdk()?.args(["synth", "--quiet"]).stderr(Stdio::null()))?.seconds);
            of_assembly.push(deploy("cdk.out")?);
            app.save_code(200 + run)?;
            of_app.push(deploy(".")?);
        }

        let watching = app.start(app.cdkdctl()?.args(["watch", "--yes"]))?;
        let mut new_code = Vec::new();
        let mut new_stack = Vec::new();
        for run in 1..=RUNS {
            // This is the time in which the user types.
            watching.wait_until(|| app.is_standing_by())?;
            new_code.push(time_save(&watching, IDLE, || app.save_code(run))?);
            check_live(&app, &watching, run, run - 1)?;
            watching.wait_until(|| app.is_standing_by())?;
            new_stack.push(time_save(&watching, IDLE, || app.save_greeting(run))?);
            check_live(&app, &watching, run, run)?;
        }
        Ok(Self {
            synthesis: median(syntheses),
            deploy_of_assembly: median(of_assembly),
            deploy_of_app: median(of_app),
            new_code: median(new_code),
            new_stack: median(new_stack),
        })
    }

    /// `share` is how much of a synthesis `watch` may need beside the deploy.
    fn rows(&self, runner: &str, share: f64) -> Vec<Row> {
        let bound = self.deploy_of_assembly + share * self.synthesis;
        vec![
            Row::new(format!("cdk synth with {runner}"), self.synthesis, "s"),
            Row::new("  the deploy of its assembly", self.deploy_of_assembly, "s"),
            Row::new("  cdkdctl deploy in the folder of the app", self.deploy_of_app, "s"),
            Row::new("  cdkdctl watch, new code", self.new_code, "s").below(bound),
            Row::new("  cdkdctl watch, a changed stack", self.new_stack, "s").below(bound),
        ]
    }
}

fn cdk_watch(aws: &LocalAws) -> Result<f64, String> {
    /// CDK prints this after the last stack.
    const DEPLOYED: &str = "Total time";
    let app = InitApp::create(aws, "Cdk", Runner::Tsx)?;
    model_durations(aws, false)?;
    time(app.cdk()?.arg("bootstrap").stderr(Stdio::null()))?;
    time(app.cdk()?.args(["deploy", "--all", "--require-approval=never"]).stderr(Stdio::null()))?;
    let watching = app.start(app.cdk()?.args(["watch", "--all"]))?;
    watching.wait_until(|| watching.count(DEPLOYED) == 1)?;
    model_durations(aws, true)?;
    let mut times = Vec::new();
    for run in 1..=RUNS {
        // CDK puts off a save that comes before it has wound up the last deploy.
        std::thread::sleep(Duration::from_secs(1));
        times.push(time_save(&watching, DEPLOYED, || app.save_code(run))?);
        check_live(&app, &watching, run, 0)?;
    }
    Ok(median(times))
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
