//! `cdkd-read-assembly` opens the assembly, checks it, selects the stacks and orders them.
//!
//! It reports everything that can be known to be wrong with the input, before anything is touched. The next step reads
//! `assembly.json` and the templates, which are in the runs bucket under `runs/{name}/`.

mod adopt;
mod owners;
mod redeploy;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::edge::{Invocation, answer};
use cdkd_aws::store::Listed;
use cdkd_core::assembly::input::{AssemblySource, DeployInput, Location};
use cdkd_core::assembly::source::assembly_not_found;
use cdkd_core::assembly::zip::{TAIL, ZipIndex, inflate, locate_end, read_directory};
use cdkd_core::assembly::{AssemblyReader, Request, SelectedStack, Selection};
use cdkd_core::assets::collect::collect;
use cdkd_core::assets::images::collect_images;
use cdkd_core::assets::mode::{CDK_JSON, opted_out};
use cdkd_core::assets::table::{AssetRedirections, DeployTarget, Keys};
use cdkd_core::name::Region;
use cdkd_core::plan;
use cdkd_core::run::assembly::AssemblyDocument;
use cdkd_core::run::assets::{Assets, FoundUpload, Listing, Upload, upload_changed};
use cdkd_core::run::config::{
    DeployTask, GivenParameters, RunConfig, StackConfig, StackOfLevel, StackTreeIds, Task, Templates,
};
use cdkd_core::run::finish::first_items;
use cdkd_core::run::order::id;
use cdkd_core::run::{Run, RunOperation};
use cdkd_core::template::{self, Lookups, ParameterSources, RootStack, StackTree, Template, ValueSources};
use cdkd_core::{Code, Error, Result, TemplateLocation};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::adopt::Adoption;

/// How many requests are under way at once.
const IN_FLIGHT: usize = 32;

#[derive(Deserialize)]
struct Payload {
    execution: String,
    name: String,
    input: Value,
}

/// See `docs/contracts.md` for payload and answer.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = serde_json::from_value(payload)
        .map_err(|error| Error::new(Code::InvalidInput, format!("the payload of read-assembly: {error}")))?;
    let input = DeployInput::parse(&payload.input)?;
    let request = Request {
        stacks: input.stacks.clone(),
        exclusively: input.options.exclusively,
        region: input.region.clone().unwrap_or_else(|| invocation.settings.region.clone()),
        account: invocation.settings.account.clone(),
        parameters: input.parameters.clone(),
        publish_only: input.options.publish_only,
    };
    let run = Run {
        dry_run: input.options.dry_run,
        ..Run::new(payload.execution, payload.name, RunOperation::Deploy)
    };
    let (location, adoption) = match &input.source {
        AssemblySource::Upload(location) => (location.clone(), Adoption::default()),
        AssemblySource::CloudFormation => {
            adopt::read_stacks(&invocation, &run, &input, &request.region).await?
        }
        AssemblySource::Records => {
            let location = redeploy::read_stacks(&invocation, &run, &input, &request.region).await?;
            (location, Adoption::default())
        }
    };
    if adoption.stacks.is_empty() && !adoption.cloudformation_stacks.is_empty() {
        // An earlier run has put all stacks on record.
        return answer(&Answer {
            run,
            levels: Vec::new(),
            publish_only: false,
            cloudformation_stacks: adoption.cloudformation_stacks,
            notices: vec!["the stacks are on record already".to_owned()],
            warnings: input.warnings,
        });
    }
    let source = Source::open(&invocation, &location).await?;
    let mut selection = source.select(request).await?;
    input.parameters.check(&selection, (Code::UnknownParameter, "parameters"))?;
    input.existing.check(&selection, (Code::InvalidInput, "existing resources"))?;
    if !input.options.publish_only {
        skip_empty(&invocation, &mut selection).await?;
    }
    let published = check(&invocation, &selection, &input).await?;
    let may_ask = input.options.cfn_fallback && !input.options.publish_only;
    if matches!(input.source, AssemblySource::Upload(_)) && may_ask {
        owners::check_stacks(&invocation, &mut selection, run.dry_run).await?;
    }
    owners::check_owners(&invocation, &selection, &input).await?;

    let document = AssemblyDocument {
        publish_only: input.options.publish_only,
        use_cdk_bootstrap_assets: source.stays_with_cdk_bootstrap(&input, &selection).await?,
        // A dry run publishes nothing, so no later step compares the files.
        upload: source.upload(published.iter().map(String::as_str).filter(|_| !run.dry_run)).await?,
        assets: selection.stacks.iter().map(|stack| (id(&stack.key()), stack.into())).collect(),
        config: RunConfig {
            run: run.clone(),
            task: Task::Deploy(DeployTask {
                // The rollback of a deploy deletes what it has created. This run has created nothing.
                rollback: input.options.rollback && adoption.stacks.is_empty(),
                fail: input.options.fail,
                cfn_fallback: input.options.cfn_fallback,
                on_export_change: input.options.on_export_change,
                wait: input.options.wait,
                service_calls: input.options.service_calls,
                patience: input.options.patience,
                stacks: write_templates(&invocation, &run, &input, (&selection, &adoption)).await?,
            }),
            levels: levels(&selection),
            notices: selection.notices.clone(),
            warnings: input.warnings.iter().chain(&selection.warnings).cloned().collect(),
        },
    };
    let run = invocation.documents(&run).write(&document).await?;
    answer(&Answer {
        run,
        publish_only: document.publish_only,
        cloudformation_stacks: adoption.cloudformation_stacks,
        notices: first_items(&document.config.notices),
        warnings: first_items(&document.config.warnings),
        levels: document.config.levels,
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    run: Run,
    levels: Vec<Vec<StackOfLevel>>,
    publish_only: bool,
    /// The stacks that CloudFormation has to delete, because the run takes them over.
    #[serde(rename = "cloudFormationStacks")]
    cloudformation_stacks: Vec<StackTreeIds>,
    notices: Vec<String>,
    warnings: Vec<String>,
}

/// Writes the files of an assembly below the documents of the run. Returns their place.
async fn write_assembly(
    invocation: &Invocation,
    run: &Run,
    folder: &str,
    files: BTreeMap<String, Vec<u8>>,
) -> Result<Location> {
    let prefix = run.document(folder);
    for (name, content) in files {
        let text = String::from_utf8_lossy(&content).into_owned();
        invocation.write_text(&format!("{prefix}{name}"), text).await?;
    }
    Ok(Location::Prefix { bucket: invocation.settings.runs_bucket.clone(), prefix })
}

/// The levels of the run, producers first.
fn levels(selection: &Selection) -> Vec<Vec<StackOfLevel>> {
    let stack = |stack: &&SelectedStack| StackOfLevel::new(&stack.key(), &stack.dependencies);
    selection.levels().iter().map(|level| level.iter().map(stack).collect()).collect()
}

/// Writes the templates of all stacks, byte for byte as they are in the assembly. Returns what the run's
/// document says about each stack.
async fn write_templates(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    (selection, adoption): (&Selection, &Adoption),
) -> Result<Vec<StackConfig>> {
    let documents = &invocation.documents(run);
    let writes = selection.stacks.iter().map(|stack| async move {
        let given =
            GivenParameters { run: input.parameters.of(stack.names()), manifest: stack.parameters.clone() };
        let mut config = StackConfig {
            stack: stack.name.clone(),
            region: stack.region.clone(),
            parameters: if input.options.publish_only { GivenParameters::default() } else { given },
            tags: stack.tags.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            termination_protection: stack.termination_protection,
            notification_arns: stack.notification_arns.clone(),
            templates: Templates::default(),
            adopted: adoption.stacks.get(&stack.key()).cloned(),
            existing: input.existing.of(stack.names()),
        };
        if !input.options.publish_only {
            let nested = stack.nested.iter().map(|(path, nested)| (path.clone(), nested.template.clone()));
            let templates = std::iter::once((String::new(), stack.template.clone())).chain(nested);
            config.templates.digests = documents.write_templates(&config, templates).await?;
        }
        Ok(config)
    });
    stream::iter(writes).buffered(IN_FLIGHT).try_collect().await
}

/// Leaves out stacks without resources (rule T16). If one is on record, the run is refused with a hint how to
/// destroy it.
async fn skip_empty(invocation: &Invocation, selection: &mut Selection) -> Result<()> {
    for stack in &selection.stacks {
        let Some(notice) = stack.skipped() else { continue };
        if invocation.records().read(&stack.key()).await?.is_some() {
            return Err(Error::new(
                Code::InvalidTemplate,
                format!("the template of stack `{}` has no resources, but the stack is deployed", stack.name),
            )
            .hint(format!("to remove it, start `cdkd-destroy` with {{\"stacks\": [\"{}\"]}}", stack.name)));
        }
        selection.notices.push(notice);
    }
    selection.leave_out(|stack| stack.skipped().is_some())
}

/// Checks all stacks before anything is written. Returns the paths of the assets that they publish.
async fn check(
    invocation: &Invocation,
    selection: &Selection,
    input: &DeployInput,
) -> Result<BTreeSet<String>> {
    let changes_registry = selection.stacks.iter().any(SelectedStack::changes_registry);
    let checks = selection.stacks.iter().map(|stack| check_stack(invocation, stack, input, changes_registry));
    let assets = Error::collect(stream::iter(checks).buffered(1).collect::<Vec<_>>().await)?;
    Ok(assets.iter().flat_map(Assets::paths).map(str::to_owned).collect())
}

/// `changes_registry` says whether a stack of the run does so.
async fn check_stack(
    invocation: &Invocation,
    stack: &SelectedStack,
    input: &DeployInput,
    changes_registry: bool,
) -> Result<Assets> {
    stack.check_synthesizer()?;
    let target = DeployTarget { account: &stack.account, region: &stack.region };
    let declared = AssetRedirections::new(&stack.asset_manifests, &Keys::default(), target, None);
    let address = |bucket: &str, key: &str, region: Option<&str>| declared.address(bucket, key, region);
    let files = collect(stack.name.as_str(), &stack.asset_manifests, &stack.template_paths(), address)?;
    let images = collect_images(&stack.key(), &stack.asset_manifests, &declared)?;
    let sources = stack.sources(&input.parameters);
    let template = Template::parse(&stack.template, stack.name.as_str());
    if input.options.publish_only {
        // Publishing needs no parameters, but a secret in plain text was given away all the same (rule S21). Assets can
        // also be published for a template that cdkd cannot deploy.
        if let Ok(template) = template {
            template::bind(&template, &sources).map(drop).or_else(ignore_missing)?;
        }
    } else {
        let template = template?;
        let lookups =
            if stack.dependencies.is_empty() { Lookups::default() } else { Lookups::before_others() };
        let check = || check_template(stack, &template, &sources, &lookups);
        let mut unlisted = invocation.evaluate(&stack.region, &lookups, check).await?;
        if changes_registry {
            // The run may add all but those of AWS.
            unlisted.retain(|type_name, _| type_name.starts_with("AWS::"));
        }
        check_registry(invocation, &stack.region, unlisted).await?;
    }
    Ok(Assets { files, images })
}

/// Refuses types that the registry of the account does not have either.
async fn check_registry(invocation: &Invocation, region: &Region, types: UnlistedTypes) -> Result<()> {
    let ask = |(type_name, place): (String, TemplateLocation)| async move {
        match invocation.registered_type(region, &type_name).await.map_err(|refused| refused.error)? {
            Some(_) => Ok(()),
            None => Err(plan::unknown_type(&type_name).place(&place)),
        }
    };
    Error::collect(stream::iter(types).map(ask).buffered(IN_FLIGHT).collect::<Vec<_>>().await).map(drop)
}

/// Types that only the registry of the account may know, each with the place of a resource.
type UnlistedTypes = BTreeMap<String, TemplateLocation>;

/// Checks what can be checked without the record. A secret in plain text is refused before it is written anywhere (rule
/// S17).
fn check_template(
    stack: &SelectedStack,
    template: &Template,
    sources: &ParameterSources,
    lookups: &Lookups,
) -> Result<UnlistedTypes> {
    let nested = stack.nested_templates()?;
    let mut parameters = match template::bind(template, sources) {
        Ok(parameters) => parameters,
        // The record may have the missing value.
        Err(error) => {
            ignore_missing(error)?;
            // Without all parameters, no condition can be evaluated. So only resources without a condition are checked.
            let conditions = std::iter::empty().collect();
            return plan::check_types(&stack.key(), template, &conditions);
        }
    };
    parameters.fill(template, lookups)?;
    let pseudo = stack.pseudo();
    let template = &*template.expand(&parameters, &pseudo)?;
    let conditions = template::conditions(template, &parameters, &pseudo)?;
    let root = RootStack {
        key: &stack.key(),
        template,
        nested: &nested,
        pseudo: &pseudo,
        parameters: &parameters,
        conditions: &conditions,
        tags: &Map::new(),
        assets: &AssetRedirections::default(),
        lookups,
    };
    let tree = StackTree::unread(root, |path| {
        let nested = format!("/{}-{}/", stack.name, path.replace('~', "-"));
        pseudo.stack_id.replace(&format!("/{}/", stack.name), &nested)
    })?;
    tree.check(ValueSources::nothing())?;
    let types = tree.stacks().map(|(_, it)| plan::check_types(&it.key, &it.template, &it.conditions));
    Ok(Error::collect(types)?.into_iter().flatten().collect())
}

/// Returns the error unless it only says that parameters have no value.
fn ignore_missing(error: Error) -> Result<()> {
    let missing = Code::MissingParameter.name();
    let all = error.details().get("errors").and_then(Value::as_array);
    let only_missing = error.code() == Code::MissingParameter
        && all.is_none_or(|all| all.iter().all(|one| one["code"] == missing));
    if only_missing { Ok(()) } else { Err(error) }
}

/// An assembly in S3.
struct Source<'a> {
    invocation: &'a Invocation,
    location: &'a Location,
    zip: Option<Zip>,
}

/// An upload that is one object.
struct Zip {
    etag: String,
    directory: ZipIndex,
    /// The end of the object, where the directory is. A small upload is all in it.
    tail: Vec<u8>,
    /// Where the tail begins.
    offset: u64,
}

impl Zip {
    /// Returns a part of the object, if it has been read with the directory.
    fn known(&self, offset: u64, length: u64) -> Option<&[u8]> {
        let start = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        self.tail.get(start..start.checked_add(usize::try_from(length).ok()?)?)
    }
}

impl<'a> Source<'a> {
    async fn open(invocation: &'a Invocation, location: &'a Location) -> Result<Self> {
        let mut source = Self { invocation, location, zip: None };
        if let Location::Zip { bucket, key } = location {
            let found = invocation.aws.store.find(bucket, key).await;
            let found = found.map_err(|error| unreadable(location, error))?;
            let Listed { etag, size, .. } = found.ok_or_else(|| assembly_not_found(&location.to_string()))?;
            let mut offset = size.saturating_sub(TAIL);
            let mut tail = source.range(&etag, offset, TAIL.min(size)).await?;
            let directory = locate_end(&tail, size)?;
            if !directory.within(tail.len() as u64) {
                offset = directory.offset;
                tail = source.range(&etag, offset, directory.len).await?;
            }
            source.zip = Some(Zip { directory: read_directory(&tail, size)?, etag, tail, offset });
        }
        Ok(source)
    }

    /// Reads a part of the zip, which has to be the one that was found first (rule U4).
    async fn range(&self, etag: &str, offset: u64, length: u64) -> Result<Vec<u8>> {
        let (bucket, key) = (self.location.bucket(), self.location.key_of(""));
        let bytes = self.invocation.aws.store.range_if_match((bucket, &key, etag), offset, length).await?;
        bytes.ok_or_else(|| upload_changed(&self.location.to_string()))
    }

    /// Returns the current version of the upload, with the assets at the given paths.
    async fn upload<'p>(&self, assets: impl Iterator<Item = &'p str>) -> Result<Upload> {
        let mut assets = assets.peekable();
        let found = if let Some(zip) = &self.zip {
            FoundUpload::Zip(zip.etag.clone())
        } else if assets.peek().is_none() {
            FoundUpload::Prefix(Listing::default())
        } else {
            let prefix = self.location.key_of("");
            let listed = self.invocation.aws.store.list(self.location.bucket(), &prefix).await?;
            let objects =
                listed.iter().filter_map(|it| Some((it.key.strip_prefix(&prefix)?, it.etag.as_str())));
            FoundUpload::Prefix(Listing::new(objects))
        };
        Ok(Upload::new(self.location.to_string(), &found, assets))
    }

    /// Whether the input or the `cdk.json` of the upload says that assets stay in the storage of `cdk
    /// bootstrap`. The file is read only if it can matter.
    async fn stays_with_cdk_bootstrap(&self, input: &DeployInput, selection: &Selection) -> Result<bool> {
        let option = input.options.use_cdk_bootstrap_assets;
        let has_assets_there = selection.stacks.iter().any(|stack| {
            let target = DeployTarget { account: &stack.account, region: &stack.region };
            AssetRedirections::is_needed(&stack.asset_manifests, target)
        });
        let is_read = option.is_none() && has_assets_there;
        let cdk_json = if is_read { self.document(CDK_JSON).await? } else { None };
        opted_out(option, cdk_json.as_deref())
    }

    async fn select(&self, request: Request) -> Result<Selection> {
        let mut opening = AssemblyReader::new(request);
        let mut first = true;
        loop {
            let needed = opening.need();
            if needed.is_empty() {
                return opening.finish();
            }
            let reads = needed.iter().map(|path| self.document(path));
            let documents: Vec<_> = stream::iter(reads).buffered(IN_FLIGHT).try_collect().await?;
            for (path, document) in needed.iter().zip(documents) {
                // If there is nothing at all below the prefix, the error is about the address, not about a
                // missing manifest.
                if first && document.is_none() && self.is_nothing().await? {
                    return Err(assembly_not_found(&self.location.to_string()));
                }
                opening.supply(path, document)?;
            }
            first = false;
        }
    }

    async fn document(&self, path: &str) -> Result<Option<Vec<u8>>> {
        if let Some(zip) = &self.zip {
            let Some(entry) = zip.directory.document(path)? else { return Ok(None) };
            let (offset, length) = zip.directory.entry_range(entry);
            let bytes = match zip.known(offset, length) {
                Some(bytes) => Cow::Borrowed(bytes),
                None => Cow::Owned(self.range(&zip.etag, offset, length).await?),
            };
            return inflate(entry, &bytes).map(Some);
        }
        let (bucket, place) = (self.location.bucket(), self.location.key_of(path));
        let object = self.invocation.aws.store.get(bucket, &place).await;
        Ok(object.map_err(|error| unreadable(self.location, error))?.map(|object| object.body))
    }

    async fn is_nothing(&self) -> Result<bool> {
        let Location::Prefix { bucket, prefix } = self.location else { return Ok(false) };
        Ok(self.invocation.aws.store.list(bucket, prefix).await?.is_empty())
    }
}

/// Returns the error for an upload that cannot be read. To the user, a missing bucket or permission is a
/// wrong address.
fn unreadable(location: &Location, error: Error) -> Error {
    if matches!(error.code(), Code::BucketUnavailable | Code::AccessDenied) {
        let why = error.message().to_owned();
        return assembly_not_found(&location.to_string()).detail("why", why);
    }
    error
}
