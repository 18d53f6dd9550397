//! What CloudFormation, the cdkd command line tool and earlier versions of cdkd do beside cdkd.

pub mod things;

use serde_json::{Map, Value, json};

use crate::app::{Export, Kind, Resource, SLOTS, STACKS, Source, Stack, StackName, is_nested};
use crate::aws::cloud::{Actor, PARAMETER, QUEUE};
use crate::aws::cloudformation::Request;
use crate::aws::{Account, CDK_BUCKET, LEAKED, REGION, STATE_BUCKET, role_arn};
use crate::check::view::record_key;
use crate::history::ToolRecord;
use crate::synthesis::{NOTHING, TAG, Templates, VERSION, role_name};

/// The stack of CloudFormation that only imports.
pub const IMPORTER: &str = "Z";

/// The fields of a record that the tool writes.
const FIELDS_OF_TOOL: [&str; 9] = [
    "version",
    "stackName",
    "region",
    "resources",
    "outputs",
    "exportNames",
    "imports",
    "outputReads",
    "lastModified",
];

/// Lets CloudFormation create a stack, as `cdk deploy` does. A stack that fails is deleted.
pub fn cdk_deploy(account: &Account, name: StackName, stack: &Stack, version: usize) {
    let templates = Templates::new(stack, version);
    let name = name.to_string();
    account.s3.borrow_mut().write(
        CDK_BUCKET,
        &templates.nested_key(),
        templates.nested.to_string().into_bytes(),
        None,
    );
    let tags = stack.tag.map(|tag| [(TAG.to_owned(), json!(format!("t{tag}")))].into_iter().collect());
    let mut stacks = account.cloudformation.borrow_mut();
    if !stacks.deploy(&Request { name: name.clone(), template: templates.root, tags, ..Request::default() }) {
        stacks.delete(&name);
    } else if let Some(created) = stacks.by_name.get_mut(&name) {
        created.role = stack.role.map(|role| role_arn(role_name(Some(role))));
        created.is_protected = stack.is_protected;
    }
}

/// Lets the importer import so many exports of CloudFormation, or deletes it.
pub fn import_in_cloudformation(account: &Account, count: usize) {
    let mut stacks = account.cloudformation.borrow_mut();
    let mut names: Vec<&str> = stacks.exports().map(|(name, ..)| name).collect();
    names.sort_unstable();
    let mut template = Value::Null;
    for name in names.into_iter().take(count) {
        template["Resources"][name] = json!({ "Type": PARAMETER, "Properties": { "Type": "String", "Value": { "Fn::ImportValue": name } } });
    }
    if template.is_null() {
        stacks.delete(IMPORTER);
    } else {
        stacks.deploy(&Request { name: IMPORTER.to_owned(), template, ..Request::default() });
    }
}

/// Stores all stacks as versions of cdkd without provenance and revisions do: with a template beside each record.
pub fn store_as_earlier_version(account: &Account) {
    let mut s3 = account.s3.borrow_mut();
    for root in STACKS {
        let folder = |name: &str| format!("cdkd-templates/cdkd/{name}/{REGION}/");
        let revisions = format!("{}revisions/", folder(&root.to_string()));
        let Some((key, revision)) = s3.list(STATE_BUCKET, &revisions).next() else { continue };
        let key = key.to_owned();
        let version = revision.version.clone();
        let revision: Value = serde_json::from_slice(&revision.body).unwrap_or_default();
        s3.delete(STATE_BUCKET, &(key, version));
        for (path, template) in revision["templates"].as_object().into_iter().flatten() {
            let name = if path.is_empty() { root.to_string() } else { format!("{root}~{path}") };
            let Some(stored) = s3.current(STATE_BUCKET, &record_key(&name)) else { continue };
            let mut record: Map<String, Value> = serde_json::from_slice(&stored.body).unwrap_or_default();
            record.retain(|field, _| !["origins", "holds", "exposed", "checksum"].contains(&field.as_str()));
            if let Some(Value::Object(deploy)) = record.get_mut("deploy") {
                deploy.shift_remove("revision");
            }
            s3.write(STATE_BUCKET, &record_key(&name), json!(record).to_string().into_bytes(), None);
            s3.write(
                STATE_BUCKET,
                &format!("{}template.json", folder(&name)),
                template.to_string().into_bytes(),
                None,
            );
        }
    }
}

/// What the tool adds to a stack.
pub struct Addition {
    pub slot: u8,
    pub queue: Resource,
    pub export: (String, Export),
}

impl Addition {
    pub fn to(name: StackName, stack: &Stack) -> Option<Self> {
        let slot = (0..SLOTS).find(|slot| !is_nested(*slot) && !stack.resources.contains_key(slot))?;
        let queue = Resource { kind: Kind::Queue, mark: 200 + slot, ..Resource::default() };
        Some(Self {
            slot,
            queue,
            export: (format!("L{name}"), Export { value: Source::Leaked, is_nested: false }),
        })
    }

    /// Creates the queue, and writes the record as the tool does: with the secret in plain text.
    pub fn deploy(&self, account: &Account, name: StackName, output: &str, format: ToolRecord) -> Option<()> {
        let key = record_key(&name.to_string());
        let mut record: Value =
            serde_json::from_slice(&account.s3.borrow().current(STATE_BUCKET, &key)?.body).ok()?;
        let actor = Actor { stack: name.to_string(), role: "the tool".to_owned(), ..Actor::default() };
        let properties = json!({ "DelaySeconds": self.queue.mark, "KmsMasterKeyId": NOTHING });
        let mut cloud = account.cloud.borrow_mut();
        let url = cloud.create(&actor, QUEUE, properties.clone()).ok()?;
        let attributes = ["Arn", "QueueUrl", "QueueName"]
            .map(|name| (name, cloud.resources[&url].attribute(&url.as_str().into(), name)));
        record
            .as_object_mut()?
            .retain(|field, _| format.keeps_fields || FIELDS_OF_TOOL.contains(&field.as_str()));
        record["version"] = json!(format.version);
        record["resources"][self.queue.logical_id(self.slot)] = json!({
            "physicalId": url, "resourceType": QUEUE, "properties": properties, "attributes": Value::from_iter(attributes),
            "dependencies": [], "deletionPolicy": "Delete", "updateReplacePolicy": "Delete",
        });
        let export = &self.export.0;
        record["outputs"][VERSION] = json!(output);
        record["outputs"][format!("Export{export}")] = json!(LEAKED.1);
        record["outputs"][export] = json!(LEAKED.1);
        let mut names = record["exportNames"].as_array().cloned().unwrap_or_default();
        names.retain(|name| name != export);
        record["exportNames"] = names.into_iter().chain([json!(export)]).collect();
        account.s3.borrow_mut().write(STATE_BUCKET, &key, record.to_string().into_bytes(), None);
        Some(())
    }
}
