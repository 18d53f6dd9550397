//! Turns the arguments of `deploy`, `plan`, `import` and `publish-assets` into a [`Request`]: a signed-in client, a synthesized assembly to
//! upload, and the input of a *run*, which is an execution of one of cdkd's state machines.
//!
//! The request then uploads the assembly, starts the run, and follows it to its end. If the app has stacks in other accounts,
//! `reach_accounts` has to be called first. The module `accounts` then starts one run in each account.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::thread;
use std::time::Instant;

use cdkd_client::{Assembly, Client, Error, Machine, Result, sign_in_may_prompt};
use cdkd_core::address::StackPath;
use cdkd_core::assembly;
use cdkd_core::assembly::input::{ALL_STACKS, StackValues};
use cdkd_core::assembly::manifests::findings::Findings;
use cdkd_core::assembly::stacks::accounts::{AccountPlan, AccountRun, Accounts};
use cdkd_core::assembly::stacks::bundling::{Documents, stacks_to_deploy};
use cdkd_core::assembly::stacks::select::Exporters;
use cdkd_core::input::execution::{Adoption, DeployRequest, StartDeploy};
use cdkd_core::input::expiry::Expiry;
use cdkd_core::input::options::{OnDataLoss, OnExportChange, OnExportRemoval};
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::{Map, Value, json};

use crate::account::{announce, connect, sign_in, sign_in_beside_app};
use crate::app::App;
use crate::app::assembly_lock;
use crate::app::assembly_lock::AssemblyLock;
use crate::app::patterns;
use crate::app::synthesis::{Runner, Standby, Synthesis, unbundled};
use crate::assignment;
use crate::config::Config;
use crate::deploy::accounts::{Connections, Installations, check_input};
use crate::deploy::list::{AppAndStacks, paths_selected_by_all_flag};
use crate::deploy::moves;
use crate::deploy::no_echo::GivenParameters;
use crate::screen::follow::{Ended, follow};
use crate::screen::terminal::Terminal;
use crate::screen::{print, show};

/// The prefix in the uploads bucket for callers who may only plan. A deploy accepts an upload from there only through the id of its saved
/// plan.
const PLAN_UPLOAD_PREFIX: &str = "plans/";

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

/// Everything that decides a plan.
#[derive(Args, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct PlanArguments {
    #[command(flatten)]
    pub selection: StackSelection,
    /// A value for a CloudFormation parameter, for one stack or for all
    #[arg(long = "parameter", visible_alias = "parameters", short, value_name = "[STACK:]NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// Uses the defaults for parameters without a value, instead of the values of the last deploy
    #[arg(long)]
    no_previous_parameters: bool,
    /// A tag for all stacks. If you give any, they replace the stack tags that the app sets
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = tag)]
    tags: Vec<(String, String)>,
    /// An SNS topic that is notified when the deploy ends
    #[arg(long, value_name = "ARN")]
    notification_arns: Vec<String>,
    /// Imports an existing resource instead of creating it. The id is what `Ref` returns
    #[arg(long = "adopt", value_name = "STACK:LOGICAL_ID=ID", value_parser = parse_stack_value)]
    existing: Vec<(String, String)>,
    /// Imports an existing resource instead of creating it, if the app gives it a fixed name and a `Retain` policy
    #[arg(long)]
    import_existing_resources: bool,
    /// Moves resources whose logical id or stack changed, instead of replacing them: `auto` for all identical resources, or a
    /// mapping file of `cdk refactor`
    #[arg(long, value_name = "auto | FILE")]
    moves: Vec<String>,
    /// Replaces a resource even if it has not changed
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    recreate: Vec<String>,
    /// Like `--recreate`, and the whole deploy uses the Cloud Control API instead of direct service calls
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    recreate_via_cc_api: Vec<String>,
    /// The same as `--recreate`, which calls the service directly where cdkd can
    #[arg(long, value_name = "PATH | LOGICAL_ID", conflicts_with = "recreate_via_cc_api")]
    recreate_via_sdk_provider: Vec<String>,
    /// Refuses to delete stateful resources, or to replace them with empty ones
    #[arg(long)]
    refuse_data_loss: bool,
    /// Allows data loss for this resource, and refuses it for all others
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    allow_data_loss: Vec<String>,
    /// Looks for imported exports and outputs only in cdkd's stacks, and not also in CloudFormation
    #[arg(long)]
    no_cfn_fallback: bool,
    /// Also deploys the stacks that import or read a changed value, even stacks of other apps
    #[arg(long)]
    update_consumers: bool,
    /// Keeps exports that you removed from the app, and their resources, as long as other stacks import them
    #[arg(long)]
    retire_exports: bool,
    /// The name of the app to which the stacks belong; defaults to `appName` in `cdk.json`
    #[arg(long, value_name = "NAME")]
    app_name: Option<String>,
    /// Destroys stacks that you removed from the app, but only in the stages that are being deployed
    #[arg(long)]
    pub prune: bool,
    /// Destroys new stacks automatically after a time such as `3d` or `12h`. For stacks that already expire, extends the time;
    /// `never` removes the expiry
    #[arg(long, value_name = "TIME", value_parser = expiry)]
    expire_in: Option<String>,
    /// A CloudWatch alarm that rolls the deploy back. The stacks keep their alarms for later deploys; `none` removes them
    #[arg(long, value_name = "ARN", value_delimiter = ',')]
    rollback_trigger_alarm_arns: Vec<String>,
    /// How many minutes the alarms are monitored after the stacks are deployed
    #[arg(long, value_name = "MINUTES", requires = "rollback_trigger_alarm_arns", value_parser = clap::value_parser!(u32).range(..=180))]
    monitoring_time_minutes: Option<u32>,
    /// The IAM path of cdkd's roles in other accounts, if cdkd was installed there with the parameter `RolePath`
    #[arg(long, value_name = "PATH", value_parser = role_path)]
    role_path: Option<String>,
}

/// Checks the value of `--expire-in`.
fn expiry(text: &str) -> std::result::Result<String, String> {
    Expiry::parse(text)
        .map(|_| text.to_owned())
        .map_err(|_| "write a time such as `3d`, `12h` or `30m`, or `never`".to_owned())
}

fn role_path(text: &str) -> std::result::Result<String, String> {
    if text.starts_with('/') && text.ends_with('/') {
        Ok(text.to_owned())
    } else {
        Err("an IAM path begins and ends with a slash, such as `/platform/`".to_owned())
    }
}

/// Parses `--tags`. An empty value adds no tag, but cancels the tags in `cdk.json`.
fn tag(text: &str) -> std::result::Result<(String, String), String> {
    if text.is_empty() { Ok(Default::default()) } else { assignment(text) }
}

/// Parses `[STACK:]NAME=VALUE`. Without a stack, the key gets the prefix for all stacks.
pub fn parameter(text: &str) -> std::result::Result<(String, String), String> {
    let (name, value) = assignment(text)?;
    Ok((if name.contains(':') { name } else { format!("{ALL_STACKS}:{name}") }, value))
}

/// Parses `STACK:LOGICAL_ID=ID`.
pub fn parse_stack_value(text: &str) -> std::result::Result<(String, String), String> {
    match assignment(text) {
        Ok((name, id)) if name.contains(':') => Ok((name, id)),
        _ => Err("write the stack, the logical id and the physical id, such as `WebApp:Files=my-bucket`"
            .to_owned()),
    }
}

/// Turns pairs of name and value into a JSON object.
pub fn by_name(values: &[(String, String)]) -> Map<String, Value> {
    values.iter().map(|(name, value)| (name.clone(), json!(value))).collect()
}

/// A run that is ready to start.
pub struct Request {
    pub client: Client,
    /// The run's input, except for `no_early_creates` and `import_existing_resources`, which `whole_input` adds. A new
    /// field in `StartDeploy` would break programs that use the client library.
    pub input: StartDeploy,
    /// Whether new stacks create nothing before the stacks that they depend on have ended.
    pub no_early_creates: bool,
    /// Whether a new resource with a fixed name and a `Retain` policy is imported if that name exists in AWS.
    import_existing_resources: bool,
    /// The app, or `None` if the run needs none, as for a saved plan or a rollback.
    pub app: Option<App>,
    /// The assembly that still has to be uploaded. It is `None` without an app, and after the method `upload` has put
    /// its address into `input`. A request for several accounts keeps it, because `accounts` uploads it.
    upload: Option<Upload>,
    /// Keeps other commands from synthesizing into the assembly until it is uploaded.
    lock: Option<AssemblyLock>,
    /// A client for each account. Only `reach_accounts` sets it. `None` means that there is one run, in the account of
    /// `client`.
    installations: Option<Installations>,
    /// The run of each account, producers first. It is empty without `installations`, and for a saved plan.
    account_runs: Vec<AccountRun>,
}

/// A cloud assembly on this machine.
pub enum Upload {
    Folder(Assembly),
    Zip(Vec<u8>),
}

impl Upload {
    /// Uploads the assembly, and returns its S3 address.
    ///
    /// A caller who may only plan is denied the usual upload. So if the upload is for a dry run, a denied upload is
    /// tried again below [`PLAN_UPLOAD_PREFIX`].
    pub async fn send(&self, client: &Client, is_dry_run: bool, terminal: &Terminal) -> Result<String> {
        terminal.status("uploading the cloud assembly");
        let meter = terminal.assembly_progress_callback();
        let upload_with_prefix = async |prefix: &str| match self {
            Self::Folder(assembly) => client.upload_below(prefix, assembly, &meter).await,
            Self::Zip(zip) => client.upload_zip_below(prefix, zip.clone(), &meter).await,
        };
        let address = match upload_with_prefix("").await {
            Err(error) if is_dry_run && error.is(Code::AccessDenied) => {
                upload_with_prefix(PLAN_UPLOAD_PREFIX).await?
            }
            other => other?,
        };
        terminal.detail(&format!("the assembly is {address}"));
        Ok(address)
    }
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
            runner: Runner { app: &app, config, client: &|| signed_in.wait().clone().ok() },
            all: self.all,
            exclusively: self.exclusively,
            standby,
            terminal,
            lock: Cell::default(),
        };

        let began = Instant::now();
        // Three things run in parallel: the sign-in, the lookup of the Git commit, and the first synthesis.
        let (first_synthesis, commit) = thread::scope(|scope| {
            scope.spawn(|| signed_in.get_or_init(|| sign_in_beside_app(config)));
            let commit_lookup = scope.spawn(|| app.commit());
            (synthesis.begin(), commit_lookup.join().unwrap_or_default())
        });
        let bundled_so_far = first_synthesis?;
        let first_synthesis_time = began.elapsed();

        let zip = app.zip()?;
        let client = signed_in.wait().clone()?;
        announce(&client, config, terminal);

        if !input.options.publish_only {
            input.commit = commit;
        }
        input.stacks = self.stacks(&app, zip.as_deref(), &client, terminal)?;
        input.region.clone_from(&config.region);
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

impl PlanArguments {
    pub async fn request(&self, config: &Config, terminal: &Terminal) -> Result<Request> {
        self.request_with(&Standby::default(), config, terminal).await
    }

    /// Like [`Self::request`], but can use a synthesis that `watch` has started in advance.
    pub async fn request_with(
        &self,
        standby: &Standby,
        config: &Config,
        terminal: &Terminal,
    ) -> Result<Request> {
        let input = self.input()?;
        let mut request = Box::pin(self.selection.request(input, standby, config, terminal)).await?;
        request.import_existing_resources = self.import_existing_resources;
        if let Some(app) = &request.app {
            GivenParameters(&self.parameters).check_app(app, request.zip())?;
            request.input.app_name = match &self.app_name {
                Some(name) => Some(name.clone()),
                None => app.name()?,
            };
        }
        Ok(request)
    }

    /// Returns the part of the run's input that the flags decide, without the app and its stacks.
    fn input(&self) -> Result<StartDeploy> {
        let mut input = StartDeploy {
            adopt: (!self.existing.is_empty()).then(|| Adoption::Resources(by_name(&self.existing))),
            parameters: by_name(&self.parameters),
            move_resources: moves::read(&self.moves)?,
            recreate: [&self.recreate[..], &self.recreate_via_cc_api, &self.recreate_via_sdk_provider]
                .concat(),
            allow_data_loss: self.allow_data_loss.clone(),
            stack_tags: self.tags.iter().filter(|(key, _)| !key.is_empty()).cloned().collect(),
            notification_arns: self.notification_arns.clone(),
            prune: self.prune,
            expire_in: self.expire_in.clone(),
            rollback_triggers: self.rollback_triggers()?,
            ..StartDeploy::default()
        };
        input.options.previous_parameters = !self.no_previous_parameters;
        input.options.service_calls = self.recreate_via_cc_api.is_empty();
        input.options.cfn_fallback = !self.no_cfn_fallback;
        if self.update_consumers {
            input.options.on_export_change = OnExportChange::Follow;
        }
        if self.retire_exports {
            input.options.on_export_removal = OnExportRemoval::Retire;
        }
        input.options.on_data_loss = self.on_data_loss();
        Ok(input)
    }

    /// Returns the alarms that roll the deploy back. Without the flag, this is `None`, and the stacks keep the alarms
    /// of earlier deploys. The value `none` gives an empty list, which removes those alarms.
    fn rollback_triggers(&self) -> Result<Option<RollbackTriggers>> {
        let given_arns = &self.rollback_trigger_alarm_arns;
        let triggers = RollbackTriggers {
            alarm_arns: if *given_arns == ["none"] { Vec::new() } else { given_arns.clone() },
            monitoring_time_minutes: self.monitoring_time_minutes.unwrap_or(0),
        };
        triggers.check()?;
        Ok((!given_arns.is_empty()).then_some(triggers))
    }

    /// Connects to the other accounts that the request's stacks or saved plan include.
    ///
    /// Fails if an account cannot be reached, with one exception: if no other account can be reached, and the request
    /// can do without them, their stacks are left out.
    pub async fn reach_accounts(&self, request: &mut Request, terminal: &Terminal) -> Result<()> {
        let needed_accounts = match &request.input.plan_id {
            // The id of a plan for several accounts lists one saved plan for each account. Each saved plan already has
            // its stacks, so `runs` stays empty. For the id of a plan in one account, `parse` returns `None`.
            Some(id) => AccountPlan::parse(id)?.map(|plans| Accounts {
                accounts: plans.into_iter().map(|plan| plan.account).collect(),
                runs: Ok(Vec::new()),
                requires_other_accounts: true,
            }),
            None => request.accounts()?,
        };
        // `None` means that the request concerns only the caller's account.
        let Some(Accounts { accounts, runs, requires_other_accounts: are_required }) = needed_accounts else {
            return Ok(());
        };
        let role_path = self.role_path.as_deref().unwrap_or("/");
        let is_dry_run = request.input.options.dry_run;
        let Connections { reached, denial } =
            Installations::connect(&request.client, &accounts, role_path, is_dry_run).await?;

        if let Some(error) = denial {
            // If none of the other accounts can be reached, each is probably deployed by a command of its own, with its
            // own credentials. But the accounts are required if, for example, the user has named `Prod/Api`, and that
            // stack is in another account.
            let may_leave_out = !are_required && reached.has_only_account_of(&request.client);
            if !may_leave_out {
                return Err(error);
            }
            terminal.announce(&format!(
                "Stacks of other accounts are left out, because {}. Deploy them with credentials for their own account.",
                error.message
            ));
            return Ok(());
        }

        // An error in splitting the stacks into runs matters only now that the other accounts take part.
        let runs = runs?;
        check_input(&runs, &request.input)?;
        request.installations = Some(reached);
        request.account_runs = runs;
        Ok(())
    }

    const fn on_data_loss(&self) -> OnDataLoss {
        if self.refuse_data_loss { OnDataLoss::Refuse } else { OnDataLoss::Allow }
    }

    /// Returns the request that deploys the saved plan `id`. Fails if an argument is given that the plan has decided.
    pub async fn request_of_plan(&self, id: String, config: &Config, terminal: &Terminal) -> Result<Request> {
        let mut input = StartDeploy {
            plan_id: Some(id),
            allow_data_loss: self.allow_data_loss.clone(),
            ..StartDeploy::default()
        };
        input.options.on_data_loss = self.on_data_loss();
        // Any argument besides these three must have its default, because the saved plan has already decided it.
        let only_allowed_arguments = Self {
            refuse_data_loss: self.refuse_data_loss,
            allow_data_loss: self.allow_data_loss.clone(),
            role_path: self.role_path.clone(),
            ..Self::default()
        };
        let has_flag_for_app =
            ["app", "context", "output", "region"].iter().any(|flag| config.is_on_command_line(flag));
        if *self != only_allowed_arguments || has_flag_for_app {
            let message = "a saved plan already defines its app, stacks and parameters, so you cannot specify them with `--plan`";
            return Err(Error::with_code(Code::InvalidInput, message).hint(format!(
                "pass these arguments to {}, and deploy the id that it prints",
                NextCommand::plan()
            )));
        }
        let client = connect(config, terminal).await?;
        Ok(Request::new(client, input))
    }
}

/// Returns the fields of an input that decide which stacks of the assembly are selected.
pub fn selection_request(input: &StartDeploy, client: &Client) -> Result<assembly::Request> {
    Ok(assembly::Request {
        stacks: input.stacks.clone(),
        exclusively: input.options.exclusively,
        region: match &input.region {
            Some(region) => region.parse()?,
            None => client.region.clone(),
        },
        account: client.account.parse()?,
        parameters: StackValues::read("parameters", &input.parameters)?,
        publish_only: input.options.publish_only,
        exporters: Exporters::NONE,
    })
}

impl Request {
    /// Creates a request without an app, in the name of the caller.
    pub fn new(client: Client, mut input: StartDeploy) -> Self {
        show::caller_name(&client.caller).clone_into(&mut input.started_by);
        Self {
            client,
            input,
            no_early_creates: false,
            import_existing_resources: false,
            app: None,
            upload: None,
            lock: None,
            installations: None,
            account_runs: Vec::new(),
        }
    }

    /// Returns the accounts of the selected stacks, or `None` if there is no app or only the caller's account.
    fn accounts(&self) -> Result<Option<Accounts>> {
        let Some(app) = &self.app else { return Ok(None) };
        let request = selection_request(&self.input, &self.client)?;
        Ok(app.accounts(self.zip(), &request))
    }

    /// Returns the content of the assembly, if it is a zip that is not uploaded yet.
    pub fn zip(&self) -> Option<&[u8]> {
        match &self.upload {
            Some(Upload::Zip(zip)) => Some(zip),
            _ => None,
        }
    }

    /// Returns the types of the resources in a stack of the app and in its nested stacks, by address, such as `Network~Vpc`.
    pub fn resource_types(&self, stack: &str) -> Result<BTreeMap<String, String>> {
        let mut types = BTreeMap::new();
        let Some(app) = &self.app else { return Ok(types) };
        let request = assembly::Request {
            stacks: vec![stack.to_owned()],
            exclusively: true,
            ..selection_request(&self.input, &self.client)?
        };

        for stack in app.select(request)?.stacks {
            let nested = stack.nested.iter().map(|(path, nested)| (path, &nested.template));
            for (path, template) in nested.chain([(StackPath::root(), &stack.template)]) {
                let template: Value = serde_json::from_slice(template).unwrap_or_default();
                for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
                    types.insert(path.join(logical_id).into(), show::plain(&resource["Type"]));
                }
            }
        }
        Ok(types)
    }

    /// Returns the client for one of the request's accounts. `None` is the caller's own account.
    pub fn client_of(&self, account: Option<&str>) -> Result<&Client> {
        match (&self.installations, account) {
            (Some(installations), Some(account)) => installations.client(&account.parse()?),
            _ => Ok(&self.client),
        }
    }

    pub const fn has_other_accounts(&self) -> bool {
        self.installations.is_some()
    }

    /// Prints the commands of AWS that upload the app and start the run.
    pub fn print(mut self, config: &Config, terminal: &Terminal) {
        if let (Some(upload), Some(app)) = (&self.upload, &self.app) {
            let assembly = print::quoted(&app.assembly.to_string_lossy());
            let (file, address) = match upload {
                Upload::Zip(zip) => (assembly, self.client.address_of_zip(zip)),
                Upload::Folder(folder) => {
                    // `zip` would add to an archive that exists, so each app gets a folder of its own.
                    print::command(config, terminal, "archive=$(mktemp -d)/app.zip");
                    print::command(config, terminal, &format!(r#"(cd {assembly} && zip -qr "$archive" .)"#));
                    (r#""$archive""#.to_owned(), self.client.address_of(folder))
                }
            };
            print::command(config, terminal, &format!("aws s3 cp {file} {address}"));
            self.input.assembly = Some(address);
        }
        print::start(config, terminal, &self.client, Machine::Deploy, &json!(self.whole_input()));
    }

    /// Whether the run waits for stacks that another run has locked (`--wait-in-line`), instead of failing.
    pub const fn waits_in_line(&self) -> bool {
        self.input.options.lock_timeout.lock_wait_seconds > 0
    }

    /// Returns the input of a deploy: `self.input` with `no_early_creates` and `import_existing_resources`.
    pub fn whole_input(&self) -> DeployRequest {
        DeployRequest { no_early_creates: self.no_early_creates, ..self.planned_input() }
    }

    /// Returns the input of a dry run: the whole input without `no_early_creates`, which only a real deploy reads.
    fn planned_input(&self) -> DeployRequest {
        // A saved plan already includes this option.
        let import_existing_resources = self.import_existing_resources && self.input.plan_id.is_none();
        DeployRequest { import_existing_resources, ..self.input.clone().into() }
    }

    /// Uploads the assembly, puts its address into `input`, and unlocks its folder. A second call does nothing.
    pub async fn upload(&mut self, terminal: &Terminal) -> Result<()> {
        let Some(upload) = self.upload.take() else { return Ok(()) };
        self.input.assembly = Some(upload.send(&self.client, self.input.options.dry_run, terminal).await?);
        drop(self.lock.take());
        Ok(())
    }

    /// Uploads the app, starts a dry run, and follows it to its end.
    pub async fn plan(&mut self, terminal: &Terminal) -> Result<Ended> {
        if let (Some(installations), Some(upload)) = (&self.installations, &self.upload) {
            return Box::pin(installations.plan(&self.account_runs, &self.planned_input(), upload, terminal))
                .await;
        }
        Box::pin(self.upload(terminal)).await?;
        let execution = self.client.start_whole_plan(self.planned_input()).await?;
        follow(&self.client, &execution, terminal).await
    }

    /// Uploads the app, starts the deploy, and follows it to its end.
    ///
    /// The run gets the request's own input, which may name a saved plan. A deploy in several accounts has to name a
    /// saved plan. Without one, the method reports that there is nothing to deploy.
    pub async fn deploy(&mut self, terminal: &Terminal) -> Result<Ended> {
        if let Some(installations) = &self.installations {
            let Some(plans) = AccountPlan::parse(self.input.plan_id.as_deref().unwrap_or_default())? else {
                let message = "none of the selected stacks has resources to deploy, in any account";
                return Err(Error::with_code(Code::StackNotFound, message)
                    .hint(format!("select other stacks; {} shows those of the app", NextCommand::list())));
            };
            return Box::pin(installations.deploy_saved_plans(&plans, &self.whole_input(), terminal)).await;
        }
        Box::pin(self.upload(terminal)).await?;
        let execution = self.client.start(Machine::Deploy, &json!(self.whole_input())).await?;
        follow(&self.client, &execution, terminal).await
    }

    /// Deploys without a saved plan. `input` is the [whole input](Self::whole_input) with guards added. For example,
    /// with the approval level `destructive` as a guard, the run fails before any change if its plan is destructive.
    pub async fn deploy_guarded(&mut self, mut input: DeployRequest, terminal: &Terminal) -> Result<Ended> {
        let mut ended = if let (Some(installations), Some(upload)) = (&self.installations, &self.upload) {
            Box::pin(installations.deploy_guarded(&self.account_runs, &input, upload, terminal)).await?
        } else {
            Box::pin(self.upload(terminal)).await?;
            // The caller may have copied `input` before the upload, which has only now given the assembly an address.
            input.start.assembly.clone_from(&self.input.assembly);
            let execution = self.client.start(Machine::Deploy, &json!(input)).await?;
            follow(&self.client, &execution, terminal).await?
        };

        hide_warnings_about_unknown_guards(&mut ended);
        Ok(ended)
    }
}

/// Removes the warnings of an older installation that does not know the input fields `keepOwners` and `stopToAsk`.
/// `cdkdctl` adds these guards itself, so the user would be warned of fields that the user has never written.
fn hide_warnings_about_unknown_guards(ended: &mut Ended) {
    ended.view.warnings.retain(|warning| !is_about_unknown_guard(warning));
    if let Some(warnings) = ended.result.get_mut("warnings").and_then(Value::as_array_mut) {
        warnings.retain(|warning| !warning.as_str().is_some_and(is_about_unknown_guard));
    }
}

fn is_about_unknown_guard(warning: &str) -> bool {
    warning.contains("unknown field `keepOwners`") || warning.contains("unknown field `stopToAsk`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_for_one_stack_or_for_all() {
        let table = [
            ("WebApp:Stage=prod", Some(("WebApp:Stage", "prod"))),
            ("WebApp:Url=https://a?b=c", Some(("WebApp:Url", "https://a?b=c"))),
            ("WebApp:Empty=", Some(("WebApp:Empty", ""))),
            ("Url=https://a", Some(("*:Url", "https://a"))),
            ("WebApp:Stage", None),
        ];
        for (text, expected) in table {
            let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(parameter(text).ok(), expected, "{text}");
        }
    }
}
