//! `cargo xtask demo` shows the life of a CDK app on an emulator of its own, from the installation of cdkd to the destroy.
//!
//! The demo types what a user types, and shows what a user sees. It trusts none of it, and asks the services themselves
//! after each part which resources exist.

mod service;
mod thing;

use std::fmt::{self, Display};
use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use cdkd_test_support::{LocalAws, Options, Package, cdk, workspace};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use cdkd_build::check::capture;
use thing::Thing;

/// The stack of the sample application that the demo deploys.
const STACK: &str = "WebApp";
/// Where this application was synthesized to, first as it is and then with a change.
const APP: &str = "tests/apps/webapp/cdk.out";
const CHANGED_APP: &str = "tests/apps/webapp/cdk.out.changed";
/// A stage of two stacks. `Beta-Service` imports from `Beta-Data`.
const STAGE: &str = "tests/apps/stages/cdk.out";
const STACKS: [&str; 2] = ["Beta-Data", "Beta-Service"];

type Result<T> = std::result::Result<T, String>;

/// How the demo ends.
const OWN_APP: &str = "Deploy your own app to the emulator:
   $ cargo xtask local cdkdctl deploy path/to/your/app";

/// Plays the demo. Returns an error if a command or a check fails. The emulator is stopped in any case.
pub fn run() -> Result<()> {
    println!("Building cdkd, and installing an emulator of AWS below target/");
    let python = thread::spawn(workspace::python);
    Package::local()?;
    python.join().map_err(|_| "the installation of the emulator panicked")??;

    // From here on, a signal must not end this process before the emulator is stopped.
    let interrupted = watch_signals()?;
    println!("\n1. Start the emulator, and install cdkd in it");
    let aws = LocalAws::start(&Options { bare: true, ..Options::default() })?;
    aws.record_traffic("demo")?;
    let mut demo = Demo { aws, interrupted, seen: Vec::new(), checks: Checks::default() };
    demo.play()?;
    println!("\n{}.\n\n{OWN_APP}", demo.checks);
    demo.checks.verdict()
}

/// Returns a flag that becomes true when this process is asked to end.
fn watch_signals() -> Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    let mut signals =
        Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(|error| format!("no signal handlers: {error}"))?;
    let flag = Arc::clone(&interrupted);
    thread::spawn(move || {
        for _ in &mut signals {
            flag.store(true, Ordering::Relaxed);
            eprintln!("\nstopping, the emulator goes first");
        }
    });
    Ok(interrupted)
}

struct Demo {
    aws: LocalAws,
    interrupted: Arc<AtomicBool>,
    /// All resources that have been on record.
    seen: Vec<Thing>,
    checks: Checks,
}

impl Demo {
    fn play(&mut self) -> Result<()> {
        let package = Package::local()?.folder()?;
        let package =
            package.strip_prefix(workspace::root()).unwrap_or(&package).to_string_lossy().into_owned();
        self.command(&["install", &package, "--yes", "-p", "PermissionDelay=1"])?;
        self.aws.install(&Options::default())?;

        println!("\n2. Deploy a stack");
        self.command(&["deploy", APP, STACK, "--yes"])?;
        let first = self.things()?;
        let there = self.count(&first)?;
        self.check(
            format!("{there} of {} resources are there, say their services", first.len()),
            there == first.len(),
        );

        println!(
            "\n3. Plan a change, and deploy it: an update, a removal, and a queue that is replaced only if it is named"
        );
        self.refuse(&["plan", CHANGED_APP, STACK], "DataLossRefused")?;
        self.command(&["deploy", CHANGED_APP, STACK, "--allow-data-loss", "WebApp/Audit", "--yes"])?;
        let second = self.things()?;
        self.check_change(&first, &second)?;

        println!("\n4. Deploy a value that SQS refuses: the stack is rolled back");
        let before = self.aws.record(STACK)?.unwrap_or_default()["resources"].clone();
        self.refuse(&["deploy", &broken_app()?, STACK, "--yes"], "ProvisioningFailed")?;
        let after = self.aws.record(STACK)?.unwrap_or_default()["resources"].clone();
        self.check("the stack is as it was before", after == before);

        let [producer, consumer] = STACKS;
        println!("\n5. {consumer} imports from {producer}, so {producer} cannot be destroyed alone");
        self.command(&["deploy", STAGE, "Beta/*", "--yes"])?;
        self.refuse(&["destroy", producer, "--yes"], "StackHasActiveImportsError")?;

        println!("\n6. Deploy without cdkdctl, by an execution of the state machine");
        self.deploy_by_execution()?;

        println!("\n7. The assets are in cdkd's own storage, which `cdk gc` does not touch");
        self.check_asset_storage()?;

        println!("\n8. Delete the index of exports: the next S3 event of a state record repairs it");
        self.repair_index(producer)?;

        println!("\n9. Plant a secret in a state record: the scrub, which runs each day, removes it");
        self.scrub_planted_secret()?;

        println!("\n10. Destroy everything, consumers first");
        let stacks = [&[STACK, producer, consumer], service::STACKS].concat();
        self.command(&[&["destroy"], stacks.as_slice(), &["--yes"]].concat())?;
        let left = self.count(&self.seen)?;
        self.check(
            format!("{left} of the {} resources that {STACK} ever had are left", self.seen.len()),
            left == 0,
        );
        self.check_at_rest()
    }

    /// Runs `cdkdctl`, which has to succeed.
    fn command(&self, arguments: &[&str]) -> Result<()> {
        let (status, _) = self.run(arguments)?;
        if status.success() { Ok(()) } else { Err(format!("`cdkdctl {}` has failed", arguments.join(" "))) }
    }

    /// Runs `cdkdctl`, which has to fail with this error.
    fn refuse(&mut self, arguments: &[&str], code: &str) -> Result<()> {
        let (status, said) = self.run(arguments)?;
        self.check(format!("it fails with `{code}`"), !status.success() && said.contains(code));
        Ok(())
    }

    /// Shows a command and its result. The progress of each resource would fill many screens.
    fn run(&self, arguments: &[&str]) -> Result<(ExitStatus, String)> {
        if self.interrupted.load(Ordering::Relaxed) {
            return Err("interrupted".to_owned());
        }
        // A shell would take a pattern for files.
        let quoted = arguments
            .iter()
            .map(|word| if word.contains('*') { format!("'{word}'") } else { (*word).to_owned() });
        println!("   $ cdkdctl -q {}", quoted.collect::<Vec<_>>().join(" "));
        let mut command = self.aws.api().cdkdctl()?;
        command.arg("-q").args(arguments).env_remove("CDK_REQUIRE_APPROVAL");
        if std::io::stdout().is_terminal() {
            command.env("CLICOLOR_FORCE", "1");
        }
        capture(command, |line| println!("     {line}")).map_err(|error| format!("cdkdctl: {error}"))
    }

    /// Checks with the services that the change did what the template says.
    fn check_change(&mut self, first: &[Thing], second: &[Thing]) -> Result<()> {
        let api = self.aws.api().clone();
        let find = |things: &[Thing], prefix: &str| {
            things
                .iter()
                .find(|thing| {
                    thing.logical_id.starts_with(prefix) && thing.type_name != "AWS::SQS::QueuePolicy"
                })
                .cloned()
        };
        let jobs = find(second, "Jobs").ok_or("`Jobs` is not on record")?;
        let timeout = api.queue(&jobs.physical_id)?.and_then(|queue| queue.get("VisibilityTimeout").cloned());
        self.check("`Jobs` has the new visibility timeout", timeout == Some("120".into()));
        let audit = find(second, "Audit").ok_or("`Audit` is not on record")?;
        let fifo = api.queue(&audit.physical_id)?.and_then(|queue| queue.get("FifoQueue").cloned());
        self.check("`Audit` is a FIFO queue now", fifo == Some("true".into()));
        let gone: Vec<Thing> =
            ["Audit", "Greeting"].into_iter().filter_map(|name| find(first, name)).collect();
        self.check("the old `Audit` and `Greeting` are gone", gone.len() == 2 && self.count(&gone)? == 0);
        let there = self.count(second)?;
        self.check(format!("{there} of {} resources are there", second.len()), there == second.len());
        Ok(())
    }

    /// Checks that no lock and no journal is left.
    fn check_at_rest(&mut self) -> Result<()> {
        let objects = self.aws.api().list_objects(self.aws.state_bucket(), "")?;
        let left = |key: &String| key.starts_with("cdkd-journal/") || key.ends_with("/lock.json");
        self.check("locks and journals are gone", !objects.iter().any(left));
        Ok(())
    }

    /// Returns the resources that are on record now, and remembers them until the end.
    fn things(&mut self) -> Result<Vec<Thing>> {
        let record = self.aws.record(STACK)?.unwrap_or_default();
        let things: Vec<Thing> = record["resources"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(id, row)| Thing::from_state(id, row))
            .collect();
        for thing in &things {
            if !self.seen.iter().any(|seen| seen.is(thing)) {
                self.seen.push(thing.clone());
            }
        }
        Ok(things)
    }

    /// Returns how many of these resources exist.
    fn count(&self, things: &[Thing]) -> Result<usize> {
        let mut count = 0;
        for thing in things {
            count += usize::from(thing.exists(self.aws.api())?);
        }
        Ok(count)
    }

    fn check(&mut self, what: impl Display, holds: bool) {
        let word = if holds { "ok" } else { "FAILED" };
        println!("   {word:6} {what}");
        self.checks.made += 1;
        self.checks.failed += usize::from(!holds);
    }
}

/// Writes a copy of the changed app with a value that SQS refuses, and returns its folder.
fn broken_app() -> Result<String> {
    let folder = cdk::complete_assembly(CHANGED_APP)?;
    let template = workspace::root().join(&folder).join(format!("{STACK}.template.json"));
    let at = |error: std::io::Error| format!("{}: {error}", Path::new(&template).display());
    let text = std::fs::read_to_string(&template).map_err(at)?;
    let broken = text.replacen("\"VisibilityTimeout\": 120", "\"VisibilityTimeout\": 99999", 1);
    std::fs::write(&template, broken).map_err(at)?;
    Ok(folder)
}

#[derive(Default)]
struct Checks {
    made: usize,
    failed: usize,
}

impl Checks {
    fn verdict(&self) -> Result<()> {
        if self.failed == 0 { Ok(()) } else { Err(format!("{} of {} checks failed", self.failed, self.made)) }
    }
}

impl Display for Checks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} checks hold", self.made - self.failed, self.made)
    }
}
