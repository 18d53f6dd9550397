//! Reads what was deployed last, and writes it as a cloud assembly, so that a run can deploy it again. Resources that the run
//! shall forget are left out.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::assembly::description::{StackDescription, assembly};
use cdkd_core::assembly::forget::Forgotten;
use cdkd_core::assembly::input::{DeployInput, Location, StackValues};
use cdkd_core::assembly::{AssemblyReader, Request, SelectedStack};
use cdkd_core::digest::Digest;
use cdkd_core::error::nearest;
use cdkd_core::name::{LogicalId, RecordKey, Region};
use cdkd_core::plan::Recorded;
use cdkd_core::run::Run;
use cdkd_core::state::Record;
use cdkd_core::state::tree::{key_of, parts};
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use crate::write_assembly;

/// The digests of the kept templates that a run repeats, by stack and path.
pub(crate) type Repeated = BTreeMap<RecordKey, BTreeMap<String, Digest>>;

/// A stack as it was deployed last.
pub(crate) struct Kept {
    pub stack: StackDescription,
    pub digests: BTreeMap<String, Digest>,
    /// The logical ids of the resources that were left out.
    forgotten: Vec<String>,
}

/// Writes the stacks of the input as they were deployed last. Returns the place of the assembly.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    region: &Region,
) -> Result<(Location, Repeated)> {
    let read = input.stacks.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        Ok::<_, Error>((read_stack(invocation, &key, &input.forget).await?, key))
    });
    let (mut stacks, mut repeated, mut forgotten) = (BTreeMap::new(), Repeated::new(), Vec::new());
    for (kept, key) in try_concurrently(UNLIMITED, read).await? {
        forgotten.extend(kept.forgotten);
        repeated.insert(key.clone(), kept.digests);
        stacks.insert(key, kept.stack);
    }
    check_found(&input.forget, &forgotten, &stacks)?;
    let files = assembly(&invocation.settings.account, &stacks);
    Ok((write_assembly(invocation, run, "deployed/", files).await?, repeated))
}

/// Returns a stack that the app does not have in the form of those that it has.
pub(crate) fn as_selected(
    invocation: &Invocation,
    key: &RecordKey,
    stack: StackDescription,
) -> Result<Vec<SelectedStack>> {
    let account = invocation.settings.account.clone();
    let files = assembly(&account, &BTreeMap::from([(key.clone(), stack)]));
    let request = Request {
        stacks: Vec::new(),
        exclusively: true,
        region: key.region.clone(),
        account,
        parameters: StackValues::default(),
        publish_only: false,
    };
    Ok(AssemblyReader::read(request, |path| files.get(path).cloned())?.stacks)
}

/// Refuses to forget what no template has. Otherwise a mistyped name would have no effect.
fn check_found(
    wanted: &[LogicalId],
    found: &[String],
    stacks: &BTreeMap<RecordKey, StackDescription>,
) -> Result<()> {
    let known = stacks.values().filter_map(|stack| stack.template["Resources"].as_object());
    let known: Vec<&str> = known.flat_map(|resources| resources.keys()).map(String::as_str).collect();
    let errors = wanted.iter().filter(|id| !found.iter().any(|found| found == id.as_str())).map(|id| {
        let message = format!("`forget` names `{id}`, which no template of the stacks has");
        let error = Error::new(Code::InvalidInput, message);
        match nearest(id.as_str(), known.iter().copied()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => error.hint("`forget` takes logical ids of resources in these stacks"),
        }
    });
    Error::all(errors.collect())
}

/// Reads a stack without the resources to `forget`.
pub(crate) async fn read_stack(
    invocation: &Invocation,
    key: &RecordKey,
    forget: &[LogicalId],
) -> Result<Kept> {
    let tree = invocation.records().tree(key, &[]).await?;
    let record = tree.merged().filter(Record::was_deployed);
    let (record, deploy) =
        record.and_then(|record| Some((record.clone(), record.deploy()?))).ok_or_else(|| {
            Error::new(Code::StackNotFound, format!("cdkd has not deployed {key}"))
                .hint("`cdkdctl status` lists all stacks; add `region` if it is in another one")
        })?;
    let known = &Recorded(&record);
    let mut forgotten = Vec::new();
    let mut remove = |path: &str, template: &mut Value| {
        forgotten.extend(Forgotten { ids: forget, known, path }.remove_from(template)?);
        Ok::<_, Error>(())
    };
    let (root, digest) = template(invocation, key).await?;
    let mut digests = BTreeMap::from([(String::new(), digest)]);
    // The parameters get the values that are on record, as in every deploy that gives none.
    let mut stack = StackDescription {
        stack_id: deploy.stack_id,
        template: root,
        tags: deploy.tags,
        termination_protection: deploy.termination_protection,
        role: deploy.role.map(|role| role.to_string()),
        ..StackDescription::default()
    };
    remove("", &mut stack.template)?;
    // Parents come before their children.
    for (path, _) in tree.nested() {
        let (mut template, digest) = template(invocation, &key_of(key, path)).await?;
        digests.insert(path.to_owned(), digest);
        remove(path, &mut template)?;
        let (parent, logical_id) = parts(path);
        if let Some(parent) = stack.at(parent) {
            let nested = StackDescription { template, ..StackDescription::default() };
            parent.nested.insert(logical_id.to_owned(), nested);
        }
    }
    Ok(Kept { stack, digests, forgotten })
}

async fn template(invocation: &Invocation, key: &RecordKey) -> Result<(Value, Digest)> {
    let settings = &invocation.settings;
    let place = key.deployed_template(&settings.prefix);
    let found = invocation.aws.store.get(&settings.state_bucket, &place).await?;
    let template =
        found.and_then(|object| Some((serde_json::from_slice(&object.body).ok()?, Digest::of(&object.body))));
    template.ok_or_else(|| {
        Error::new(Code::StackNotFound, format!("the template of {key} is not kept"))
            .hint("another tool has deployed it: deploy the app")
    })
}
