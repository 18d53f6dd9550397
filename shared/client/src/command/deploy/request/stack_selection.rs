//! Synthesizes the app, signs in, and selects the stacks of a run. Start at `StackSelection::request`.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Instant;

use cdkd_client::{Assembly, Client, Error, Result, sign_in_may_prompt};
use cdkd_core::assembly::manifests::findings::Findings;
use cdkd_core::assembly::stacks::bundling::{Documents, stacks_to_deploy};
use cdkd_core::input::execution::StartDeploy;
use cdkd_core::{Code, assembly};
use clap::Args;

use super::{Request, Upload, selection_request};
use crate::account::{announce, sign_in, sign_in_beside_app};
use crate::app::synthesis::{Runner, Standby, Synthesis, unbundled};
use crate::app::{App, assembly_lock, patterns};
use crate::config::Config;
use crate::deploy::list::{AppAndStacks, paths_selected_by_all_flag};
use crate::screen::terminal::Terminal;

/// The stacks of a run, and where their assets go.
#[derive(Args, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct StackSelection {
    #[command(flatten)]
    pub positionals: AppAndStacks,
    /// Selects all stacks that are not in a stage, as the CDK CLI does
    #[arg(long)]
    pub all: bool,
    /// Selects only the named stacks, without their dependencies
    #[arg(long, short)]
    pub exclusively: bool,
    /// Fails if the app has a warning for one of these stacks
    #[arg(long)]
    strict: bool,
    /// Keeps assets in the bucket and repository created by `cdk bootstrap`
    #[arg(long)]
    use_cdk_bootstrap_assets: bool,
}

impl StackSelection {
    /// Synthesizes the app, signs in, and adds the selected stacks to `input`. `standby` may hold a synthesis that `watch` has started in
    /// advance.
    pub async fn request(
        &self,
        mut input: StartDeploy,
        standby: &Standby,
        config: &Config,
        terminal: &Terminal,
    ) -> Result<Request> {
        let app = config.app()?;
        assembly_lock::remove_stale(&app.assembly);

        // The sign-in usually runs in parallel with the app, further below. It comes first if the assembly is already
        // synthesized. It also comes first if it may prompt the user, because the app might prompt at the same time.
        let signed_in = OnceLock::new();
        let is_already_synthesized = app.source.is_none();
        if is_already_synthesized || sign_in_may_prompt() {
            let client = sign_in(config.region.as_deref(), config).await;
            signed_in.get_or_init(|| client);
        }
        let synthesis = Synthesis {
            runner: Runner {
                app: &app,
                config,
                client: &|| signed_in.wait().clone().ok(),
                has_cli_synthesized: &AtomicBool::default(),
            },
            all: self.all,
            exclusively: self.exclusively,
            standby,
            terminal,
            lock: Cell::default(),
        };

        let began = Instant::now();
        // Three things run in parallel: the sign-in, the lookup of the Git commit, and the first synthesis.
        let (first_synthesis, checkout) = thread::scope(|scope| {
            scope.spawn(|| signed_in.get_or_init(|| sign_in_beside_app(config)));
            let commit_lookup = scope.spawn(|| app.git()?.checkout());
            (synthesis.begin(), commit_lookup.join().unwrap_or_default())
        });
        let bundled_so_far = first_synthesis?;
        let first_synthesis_time = began.elapsed();

        let zip = app.zip()?;
        let client = signed_in.wait().clone()?;
        announce(&client, client.region_for_input(config.region.as_deref()).as_deref(), config, terminal);

        if !input.options.publish_only {
            (input.commit, input.git) = checkout.unzip();
        }
        input.stacks = self.stacks(&app, zip.as_deref(), &client, terminal)?;
        input.region = client.region_for_input(config.region.as_deref());
        input.options.exclusively = self.exclusively;

        let began = Instant::now();
        let selected = selection_request(&input, &client)?;
        if is_already_synthesized && zip.is_none() {
            // The user has given a synthesized folder, so there is no app that could bundle the assets that it lacks.
            unbundled::refuse(&app, &selected)?;
        }
        // Only now are the selected stacks known. If the first synthesis has not bundled all their assets, the app runs again.
        let asset_manifests = synthesis.complete(bundled_so_far, &selected)?;
        synthesis.report(first_synthesis_time + began.elapsed());
        if self.strict {
            app.inspect(zip.as_deref(), |assembly, documents| {
                refuse_warnings(assembly, &selected, documents)
            })??;
        }

        let upload = match zip {
            Some(zip) => Upload::Zip(zip),
            None => Upload::Folder(Assembly::open_for(
                &app.assembly,
                asset_manifests.as_ref(),
                &terminal.assembly_progress_callback(),
            )?),
        };
        input.options.use_cdk_bootstrap_assets =
            (self.use_cdk_bootstrap_assets || app.uses_cdk_bootstrap_assets()?).then_some(true);
        let lock = synthesis.lock.take();
        Ok(Request { app: Some(app), upload: Some(upload), lock, ..Request::new(client, input) })
    }

    /// Returns the field `stacks` of the run's input, from the stack arguments or from `--all`.
    fn stacks(
        &self,
        app: &App,
        zip: Option<&[u8]>,
        client: &Client,
        terminal: &Terminal,
    ) -> Result<Vec<String>> {
        let inspected = app.inspect(zip, |assembly, _| {
            let names_and_patterns = if self.all {
                paths_selected_by_all_flag(app, assembly, client, terminal)?
            } else {
                app.stacks.clone()
            };
            patterns::stacks_for_deploy_input(assembly, &names_and_patterns, &client.account)
        });
        match inspected {
            // The assembly was read. `names` is an error if the stack arguments are wrong.
            Ok(names) => names,
            // The assembly cannot be read, and `--all` needs it to list the stacks.
            Err(error) if self.all => Err(error),
            // The stack arguments are passed on as they are, and the run reports what is wrong with the assembly.
            Err(_) => Ok(app.stacks.clone()),
        }
    }
}

/// Fails if the app has a warning for a selected stack, for `--strict`.
fn refuse_warnings(
    assembly: &assembly::manifests::tree::Assembly,
    request: &assembly::Request,
    documents: Documents<'_>,
) -> Result<()> {
    let stacks: Vec<_> =
        patterns::stacks_at(assembly, &stacks_to_deploy(assembly, request, documents)).collect();
    let Some(warning) = Findings::from_stacks(&stacks, documents).warnings.into_iter().next() else {
        return Ok(());
    };

    Err(Error::with_code(
        Code::SynthesisFailed,
        format!("the app has warnings, which `--strict` refuses: {warning}"),
    )
    .hint("fix them in the app, or acknowledge them with `Annotations.of(scope).acknowledgeWarning(id)`"))
}
