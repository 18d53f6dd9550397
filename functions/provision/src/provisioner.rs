//! This module contains the state that the steps of one invocation share, and carries out the effects of
//! their calls.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cdkd_aws::call_rates::CallRates;
use cdkd_aws::cloud_control::CloudControl;
use cdkd_aws::custom;
use cdkd_aws::deletes::is_of_delete;
use cdkd_aws::live::LiveResources;
use cdkd_aws::protocol::{EffectHandler, drive, unknown};
use cdkd_aws::schedules::{SCHEDULE, Schedule};
use cdkd_aws::secrets::SecretReader;
use cdkd_aws::service_apis::ServiceApis;
use cdkd_aws::settings;
use cdkd_aws::single_resource_stacks::{self, SingleResourceStacks};
use cdkd_aws::stack::Session;
use cdkd_core::plan::single_resource_stack::{self, is_made_by_cloudformation};
use cdkd_core::protocol::call::{self, Call, Recover, Slice, attributes, is_refused_as_too_many, mark};
pub(crate) use cdkd_core::protocol::call::{End, Request};
use cdkd_core::protocol::journal::{Change, Entry, Intent, Open, Operation};
use cdkd_core::protocol::step::{Answer, Effect, Progress, Reply, Status};
use cdkd_core::schema::TypeSchema;
use cdkd_core::services::{self, Task, deletes};
use cdkd_core::state::tree::parts;
use cdkd_core::state::{Record, Row};
use cdkd_core::template::cloudformation_only::TRANSFORM;
use cdkd_core::template::{Imports, ValueSources};
use cdkd_core::value::Node;
use cdkd_core::{Result, plan, schema};
use serde_json::{Value, json};
use tokio::sync::Notify;

mod secrets;

/// The state that the steps of one invocation share.
pub(crate) struct StackProvisioner<'s> {
    pub session: &'s Session,
    /// The client of Cloud Control for the region of the stack.
    cloud: Rc<CloudControl>,
    /// The APIs of the services, if the installation has a role for them.
    services: Option<Rc<ServiceApis>>,
    pub record: RefCell<Record>,
    /// The calls that an earlier slice or run left open, and that no step has taken up yet.
    pub open: RefCell<Vec<Open>>,
    /// The time that is kept free at the end of the invocation, to save the records.
    pub margin: Duration,
    /// The secrets that this invocation has read.
    secrets: SecretReader,
    /// Whether a call contained a secret that cannot be read any more. AWS may repeat such a secret, so
    /// messages of AWS are then not shown.
    blind: Cell<bool>,
    intents: Cell<u64>,
    /// The ids of the intents that were sent before, also by an earlier invocation.
    sent: RefCell<BTreeSet<String>>,
    /// The client tokens of calls to handlers of custom resources, by the id of the intent.
    calls: RefCell<BTreeMap<String, String>>,
    /// The keys of answers that handlers have completed, by client token. An answer is deleted once its
    /// outcome is stored.
    answers: RefCell<BTreeMap<String, String>>,
    /// What people should know about the steps of this slice, by logical id.
    pub warnings: RefCell<BTreeMap<String, String>>,
    call_rates: CallRates,
    /// Until when a delete is repeated while something still uses the resource, in milliseconds since 1970.
    pub in_use_until: Cell<i64>,
    /// Whether resources are created through the APIs of their services.
    pub service_calls: Cell<bool>,
    /// When this run has last changed a role or policy, in milliseconds since 1970.
    permissions_changed: Cell<i64>,
    /// The URLs of the handles at which wait conditions are waiting, by the request tokens of their calls.
    waiting: RefCell<BTreeMap<String, String>>,
    /// Whether the deploy has failed, so that nothing may wait for signals any more.
    has_failed: Cell<bool>,
    /// The resources that others can use from now on, although AWS still works on them (rule P30).
    usable: RefCell<Vec<String>>,
    /// Wakes [`next_usable`](Self::next_usable) after `usable` has got an entry.
    became_usable: Notify,
}

/// The field in the body of a delete that asks for a last snapshot.
pub(crate) const WITH_SNAPSHOT: &str = "Snapshot";
/// The field of the body of a delete with parameters that Cloud Control does not know: see [`deletes::options`].
pub(crate) const WITH_OPTIONS: &str = "Options";

/// Whose rates apply to calls of Cloud Control, which accepts more reads than changes.
const CHANGES: &str = "Cloud Control, changes";
const READS: &str = "Cloud Control, reads";

/// Whether entries only say that Cloud Control has accepted a call. Nobody has to wait until that is stored.
/// Without it, the call is sent again under its token, and Cloud Control gives the same answer. A handler
/// would be asked to answer elsewhere.
fn is_acceptance(entries: &[Entry]) -> bool {
    matches!(entries, [Entry::Accepted { request_token, .. }] if custom::key_of(request_token).is_none())
}

/// Whether a service asks for fewer calls. Cloud Control passes on what it was told itself.
fn is_throttled(answer: &Answer<Progress>) -> bool {
    match answer {
        Err(refused) => refused.throttled,
        Ok(Progress { status: Status::Failed { code, message }, .. }) => {
            is_refused_as_too_many(code, message)
        }
        Ok(_) => false,
    }
}

fn called(intent: &Intent) -> (String, String) {
    (intent.id.clone(), intent.client_token.clone())
}

impl<'s> StackProvisioner<'s> {
    pub fn new(session: &'s Session, record: Record, margin: Duration) -> Self {
        Self {
            cloud: session.invocation.aws.cloud_control.of(&session.key.region),
            services: session.invocation.aws.services.clone(),
            record: RefCell::new(record),
            open: RefCell::new(session.found.open.clone()),
            intents: Cell::new(session.found.intents),
            sent: RefCell::new(session.found.open.iter().map(|open| open.intent.id.clone()).collect()),
            secrets: SecretReader::new(&session.invocation, &session.run, &session.key.region),
            calls: RefCell::new(session.found.open.iter().map(|open| called(&open.intent)).collect()),
            answers: RefCell::default(),
            warnings: RefCell::default(),
            call_rates: CallRates::default(),
            in_use_until: Cell::new(0),
            service_calls: Cell::new(session.invocation.settings.service_calls),
            // An earlier slice may have changed some just now.
            permissions_changed: Cell::new(if session.found.intents > 0 { settings::now() } else { 0 }),
            blind: Cell::new(false),
            waiting: RefCell::default(),
            has_failed: Cell::new(false),
            usable: RefCell::default(),
            became_usable: Notify::new(),
            session,
            margin,
        }
    }

    /// Whether the time of this slice is over. Then no new step starts, and calls that still run are left to
    /// the next slice.
    pub fn is_late(&self) -> bool {
        self.session.invocation.left(self.margin) == Duration::ZERO
    }

    fn slice(&self) -> call::Slice {
        let kept = i64::try_from(self.margin.as_millis()).unwrap_or(i64::MAX);
        let role = self.session.invocation.settings.exec_role.as_deref().unwrap_or_default();
        call::Slice {
            key: self.session.key.clone(),
            nonce: self.session.nonce.clone(),
            ends: self.session.invocation.deadline.saturating_sub(kept),
            acting_role: role.rsplit('/').next().unwrap_or_default().to_owned(),
            in_use_until: self.in_use_until.get(),
        }
    }

    /// Stores changes of the record that need no call.
    pub async fn change(&self, changes: Vec<Change>) -> Result<()> {
        self.append(changes.into_iter().map(Entry::Change).collect()).await
    }

    /// Stores entries in the journal, and then applies their changes to the record in memory.
    async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        self.session.journal.append(entries.clone()).await?;
        {
            let mut record = self.record.borrow_mut();
            for entry in &entries {
                let Entry::Change(change) = entry else { continue };
                change.apply(&mut record);
                if let Change::Put { logical_id, row } = change
                    && row.is_unfinished()
                {
                    self.usable.borrow_mut().push(logical_id.clone());
                    self.became_usable.notify_one();
                }
            }
        }
        for entry in &entries {
            match entry {
                Entry::Intent(intent) if schema::is_custom(&intent.type_name) => {
                    self.calls.borrow_mut().extend([called(intent)]);
                }
                Entry::Outcome { id, .. } => self.forget_answer(id).await,
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits until others can use a resource on which AWS still works. Returns all for which this is newly
    /// so.
    pub async fn next_usable(&self) -> Vec<String> {
        self.became_usable.notified().await;
        self.usable.take()
    }

    /// Deletes the answer of a handler, once everything in it that may be kept is on record (rule S20). If
    /// this fails, it is deleted at the end of the run, or expires.
    async fn forget_answer(&self, intent: &str) {
        let call = self.calls.borrow_mut().remove(intent);
        let Some(key) = call.and_then(|call| self.answers.borrow_mut().remove(&call)) else { return };
        if let Err(error) = self.session.invocation.handlers().forget_answer(&key).await {
            tracing::warn!(key, error = error.message(), "the answer of a handler could not be deleted");
        }
    }

    /// Remembers the answer of a handler once it is complete, so that it can be deleted.
    fn answered(&self, answer: Answer<Progress>) -> Answer<Progress> {
        if let Ok(progress) = &answer
            && progress.status != Status::InProgress
            && let Some(key) = custom::key_of(&progress.request_token)
        {
            let call = key.rsplit('/').next().unwrap_or_default().to_owned();
            self.answers.borrow_mut().insert(call, key.to_owned());
        }
        answer
    }

    /// Returns the `AWS::StackId` of the stack that contains a resource.
    fn stack_id(&self, logical_id: &str) -> String {
        let record = self.record.borrow();
        let nested = record.row(parts(logical_id).0).map(|row| row.physical_id().to_owned());
        let own = || record.deploy().map(|deploy| deploy.stack_id);
        nested.or_else(own).unwrap_or_else(|| self.session.stack_id.clone())
    }

    /// Settles the calls that an earlier slice or run left open for a logical id.
    pub async fn finish_open_calls(&self, logical_id: &str) -> Result<End> {
        self.finish_calls(logical_id, Recover::new).await
    }

    /// Whether an open call deletes a resource, or makes it what it was `before` the run.
    pub fn is_undoing(&self, logical_id: &str, before: Option<&Row>) -> bool {
        let is_before = |change: &Change| matches!(change, Change::Put { row, .. } if before.is_some_and(|before| before.properties() == row.properties()));
        let open = self.open.borrow();
        let mut intents =
            open.iter().map(|open| &open.intent).filter(|intent| intent.logical_id == logical_id);
        intents.any(|intent| match intent.operation {
            Operation::Delete => true,
            Operation::Update => intent.then.iter().any(is_before),
            Operation::Create => false,
        })
    }

    /// Continues the calls that an earlier slice of this run has begun for a resource. Fails if one of them has failed.
    pub async fn continue_calls(&self, logical_id: &str) -> Result<End> {
        self.finish_calls(logical_id, Recover::of_same_run).await
    }

    async fn finish_calls(&self, logical_id: &str, recover: fn(Slice, Open) -> Recover) -> Result<End> {
        loop {
            let next = {
                let mut open = self.open.borrow_mut();
                let position = open.iter().position(|open| open.intent.logical_id == logical_id);
                position.map(|position| open.remove(position))
            };
            let Some(open) = next else { return Ok(End::Done) };
            if let Err(error) = self.read_versions(&open.intent).await {
                // The rollback has to know the call.
                self.open.borrow_mut().push(open);
                return Err(error);
            }
            if let Some(request_token) = &open.request_token {
                self.note_wait(&open.intent.type_name, &open.intent.body, request_token).await;
            }
            if drive(self, recover(self.slice(), open)).await? == End::Later {
                return Ok(End::Later);
            }
        }
    }

    /// Notes that a call has begun, in case it is that of a wait condition.
    async fn note_wait(&self, type_name: &str, properties: &Value, request_token: &str) {
        let Some(url) = single_resource_stack::handle(type_name, properties) else { return };
        self.waiting.borrow_mut().insert(request_token.to_owned(), url.to_owned());
        if self.has_failed.get() {
            self.stop_waiting().await;
        }
    }

    /// Ends all wait conditions, because the deploy has failed. Otherwise its rollback would begin only when their time is over.
    pub async fn stop_waiting(&self) {
        self.has_failed.set(true);
        for (_, url) in self.waiting.take() {
            self.single_resource_stacks().stop_waiting(&url).await;
        }
    }

    /// Makes a call and follows it until it ends or the time of the slice is over.
    pub async fn call(&self, mut request: Request) -> Result<End> {
        if self.wait_until_settled(&request).await == End::Later {
            return Ok(End::Later);
        }
        // Only the secrets that are sent have to be readable. An unchanged property may have one that is not
        // kept (rule S18).
        request.versions =
            self.secrets.read_secrets(request.placeholders.node(&request.body).secrets()).await?;
        // AWS may also repeat secrets that the resource was given before.
        let row = self.record.borrow().row(&request.logical_id);
        let is_sent = request.operation != Operation::Delete && !schema::is_custom(&request.type_name);
        if let Some(row) = row.filter(|_| is_sent) {
            self.read_secrets(&row.lifted()).await;
        }
        self.read_secrets_of_handler(&request.type_name, &request.placeholders.node(&request.body)).await?;
        let gives_permissions = plan::gives_permissions(&request.type_name);
        let end = drive(self, Call::new(self.slice(), request)).await;
        if gives_permissions {
            self.permissions_changed.set(settings::now());
        }
        end
    }

    async fn send(&self, intent: &Intent) -> Result<Answer<Progress>> {
        if schema::is_custom(&intent.type_name) {
            let Session { invocation, run, .. } = self.session;
            let stack_id = self.stack_id(&intent.logical_id);
            let answer = invocation.handlers().ask(&self.secrets, intent, run, &stack_id).await?;
            return Ok(self.gated(self.answered(answer), |progress| self.progress(progress)));
        }
        let sent = settings::now();
        let identifier = intent.identifier.as_deref().unwrap_or_default();
        let takes_snapshot = intent.body[WITH_SNAPSHOT] == true;
        let is_stack = single_resource_stack::is_name(identifier);
        if intent.operation == Operation::Delete
            && (takes_snapshot
                || (is_made_by_cloudformation(&intent.type_name) || intent.body[WITH_OPTIONS].is_object())
                    && !is_stack
                || deletes::is_rule(&intent.type_name, identifier))
        {
            let Session { key, .. } = self.session;
            let logical_id = parts(&intent.logical_id).1;
            let snapshot = deletes::snapshot_name(key.stack.as_str(), logical_id, mark(&intent.client_token));
            let snapshot = takes_snapshot.then_some(snapshot.as_str());
            let resource = (intent.type_name.as_str(), identifier);
            let options = (snapshot, &intent.body[WITH_OPTIONS]);
            let answer = self.services_that_delete().begin_delete(&key.region, resource, options).await;
            return Ok(self.gated(answer, |progress| self.progress(progress)));
        }
        if is_stack || single_resource_stack::is_used(&intent.type_name, &intent.then) {
            let body = Node::from_document(&intent.body)?.stored().unwrap_or_default();
            let desired = match intent.operation {
                Operation::Update => {
                    let row = self.record.borrow().row(&intent.logical_id);
                    services::patched(&row.as_ref().map(Row::properties).unwrap_or_default(), &body)
                }
                Operation::Create | Operation::Delete => body,
            };
            let handle = single_resource_stack::handle(&intent.type_name, &desired).and_then(|url| {
                let record = self.record.borrow();
                let is_handle =
                    |row: &Row| row.own(single_resource_stack::STACK).is_some() && row.physical_id() == url;
                record.rows().find(|(_, row)| is_handle(row)).map(|(id, row)| (id.to_owned(), row))
            });
            let mut of_stack = intent.clone();
            if intent.operation == Operation::Update && !is_stack {
                let row = self.record.borrow().row(&intent.logical_id);
                let mut row = row.unwrap_or_else(|| Row::new(&intent.type_name, identifier));
                // An earlier try may have imported it.
                if row.own(single_resource_stack::STACK).is_none() {
                    match self.single_resource_stacks().import(intent, &desired, &row).await {
                        Ok(stack) => row.set_own(single_resource_stack::STACK, stack.into()),
                        Err(refused) => {
                            return Ok(self.gated(Err(refused), |progress| self.progress(progress)));
                        }
                    }
                    let logical_id = intent.logical_id.clone();
                    self.change(vec![Change::Put { logical_id, row: row.clone() }]).await?;
                }
                of_stack.identifier =
                    row.own(single_resource_stack::STACK).and_then(Value::as_str).map(str::to_owned);
            }
            let intent = &of_stack;
            let row = self.record.borrow().row(&intent.logical_id);
            let begun = match self.single_resource_stacks().check_update(intent, row.as_ref(), &desired).await
            {
                Ok(()) => self.single_resource_stacks().send(intent, &desired, handle.as_ref()).await,
                Err(refused) => Err(refused),
            };
            let answer = match begun {
                Ok(progress) => match self.undo_changes(intent, progress).await? {
                    Ok(progress) => self.with_attributes(progress).await,
                    refused => refused,
                },
                refused => refused,
            };
            self.call_rates.note(&self.service(&intent.type_name), sent, is_throttled(&answer));
            if let Ok(Progress { status: Status::InProgress, request_token, .. }) = &answer {
                self.note_wait(&intent.type_name, &desired, request_token).await;
            }
            return Ok(self.gated(answer, |progress| self.progress(progress)));
        }
        if let Some(answer) = self.call_service(intent).await? {
            self.call_rates.note(&self.service(&intent.type_name), sent, is_throttled(&answer));
            return Ok(self.gated(answer, |progress| self.progress(progress)));
        }
        let live = self.live(intent)?;
        let (type_name, token) = (&intent.type_name, &intent.client_token);
        let identifier = intent.identifier.as_deref().unwrap_or_default();
        let schedule = self.schedule_in_group(type_name, identifier);
        let answer = match intent.operation {
            Operation::Delete if let Some(schedule) = &schedule => self.cloud.delete_schedule(schedule).await,
            Operation::Create => self.cloud.create(type_name, &live, token).await,
            Operation::Update => self.cloud.update(type_name, identifier, &live, token).await,
            Operation::Delete => self.cloud.delete(type_name, identifier, token).await,
        };
        self.call_rates.note(CHANGES, sent, is_throttled(&answer));
        Ok(self.gated(answer, |progress| self.progress(progress)))
    }

    /// Undoes what somebody has changed by hand. CloudFormation does not do that if the template has stayed the same. It then answers that
    /// there is nothing to update. A template with a macro is updated in any case, so there the record tells whether anything was
    /// changed.
    async fn undo_changes(&self, intent: &Intent, progress: Progress) -> Result<Answer<Progress>> {
        let type_name = intent.type_name.as_str();
        let is_update = intent.operation == Operation::Update && !is_made_by_cloudformation(type_name);
        let has_ended = progress.status == Status::Success;
        let row = self.record.borrow().row(&intent.logical_id).filter(|row| {
            let has_macro = row.properties().get(TRANSFORM).is_some();
            is_update && (has_ended || has_macro && row.view().changed_by_hand().next().is_some())
        });
        let Some(row) = row else { return Ok(Ok(progress)) };
        let identifier = row.physical_id();
        let found = match self.cloud.read(type_name, identifier).await {
            Ok(found) => found,
            Err(refused) => return Ok(Err(refused)),
        };
        let schema = schema::lookup(type_name).unwrap_or_default();
        let body = if let Some(live) = &found {
            single_resource_stack::undoing(&intent.body, live)
        } else {
            let desired = services::patched(&row.properties(), &intent.body);
            single_resource_stack::made_again(&schema, desired, identifier)
        };
        if body.as_array().is_some_and(Vec::is_empty) {
            return Ok(Ok(progress));
        }
        let (live, token) = (self.live(&Intent { body, ..intent.clone() })?, &intent.client_token);
        let sent = match found {
            Some(_) => self.cloud.update(type_name, identifier, &live, token).await,
            None => self.cloud.create(type_name, &live, token).await,
        };
        let status = match sent {
            Ok(sent) => self.single_resource_stacks().wait(&self.cloud, sent).await,
            Err(refused) => Err(refused),
        };
        Ok(status.map(|status| match status {
            Status::Success if !has_ended => progress,
            status => Progress { status, ..progress },
        }))
    }

    /// Lets CloudFormation forget a resource that stays in AWS. If this fails, the resource stays in its stack. Returns `false` if
    /// the next invocation has to go on.
    pub async fn leave_resource(&self, row: &Row) -> bool {
        let stack = row.own(single_resource_stack::STACK).and_then(Value::as_str);
        // A wait condition is in the stack of its handle.
        let is_own = single_resource_stack::handle(row.resource_type(), &row.properties()).is_none();
        let Some(stack) = stack.filter(|_| is_own) else { return true };
        loop {
            match self.single_resource_stacks().leave_resource(stack).await {
                Ok(is_done) => return is_done,
                Err(refused) if refused.may_pass() => {}
                Err(refused) => {
                    tracing::warn!(stack, error = refused.message, "a retained resource stays in its stack");
                    return true;
                }
            }
            if self.session.invocation.left(self.margin).is_zero() {
                return false;
            }
            tokio::time::sleep(settings::jitter(Duration::from_secs(1))).await;
        }
    }

    /// Evaluates something with the rows on record, and reads the attributes that they lack.
    pub async fn evaluate<T>(
        &self,
        imports: &dyn Imports,
        evaluation: impl Fn(ValueSources<'_>) -> Result<T>,
    ) -> Result<T> {
        loop {
            let evaluated = {
                let record = self.record.borrow();
                evaluation(ValueSources { resources: &plan::Recorded(&record), imports })
            };
            match evaluated {
                Err(error) if self.read_attributes(&error).await? => {}
                evaluated => return evaluated,
            }
        }
    }

    /// Reads the attributes for which an evaluation has asked in vain: see [`plan::unread_attributes`]. Returns whether it may succeed now.
    pub async fn read_attributes(&self, error: &cdkd_core::Error) -> Result<bool> {
        let unread = plan::unread_attributes(&self.record.borrow(), error);
        let mut has_found = false;
        for (logical_id, name) in unread {
            let row = self.record.borrow().row(&logical_id);
            let Some(row) = row else { continue };
            let identifier = self.identifiers(&row).into_iter().next().map(|(_, identifier)| identifier);
            let live = self.find(&row, identifier.as_deref().unwrap_or_default()).await?;
            let (Some(live), Some(schema)) = (live, schema::lookup(row.resource_type())) else { continue };
            let mut told = attributes(&schema, &live);
            // By now, an empty list is the answer.
            let top = name.split('.').next().unwrap_or_default();
            if let Some(value) = live.get(top).filter(|value| **value == json!([])) {
                told.insert(top.to_owned(), value.clone());
            }
            let Some(mut row) = self.record.borrow().row(&logical_id) else { continue };
            told.extend(row.attributes());
            has_found |=
                schema::attribute(row.resource_type(), &Value::Object(told.clone()), &name).is_some();
            row.set_attributes(told);
            self.change(vec![Change::Put { logical_id, row }]).await?;
        }
        Ok(has_found)
    }

    /// Returns what Cloud Control knows of a row: see [`plan::identifiers`].
    pub fn identifiers(&self, row: &Row) -> Vec<(String, String)> {
        let Session { invocation, key, .. } = self.session;
        let place = (&invocation.settings.account, &key.region);
        plan::identifiers(row).into_iter().map(|(name, id)| (name, plan::located(&id, place))).collect()
    }

    /// Returns the schema of a type. Only the registry of the account has those that the table lacks.
    async fn schema(&self, type_name: &str) -> Answer<Option<TypeSchema>> {
        if schema::is_listed(type_name) {
            return Ok(schema::lookup(type_name));
        }
        let Session { invocation, key, .. } = self.session;
        match invocation.registered_type(&key.region, type_name).await {
            Err(refused) if !refused.may_pass() => {
                tracing::warn!(
                    type_name,
                    error = refused.message,
                    "the attributes of a resource are not known"
                );
                Ok(None)
            }
            answer => answer,
        }
    }

    /// Adds the attributes of a resource in a single-resource stack, if Cloud Control can read them.
    async fn with_attributes(&self, mut progress: Progress) -> Answer<Progress> {
        let type_name = progress.request_token.split('|').nth(2).unwrap_or_default();
        let told = progress.model.as_mut().and_then(Value::as_object_mut);
        if progress.status == Status::Success
            && let (Some(told), Some(schema)) = (told, self.schema(type_name).await?)
            && schema.provisionable()
            && let Some(reference) =
                told.get(single_resource_stack::REFERENCE).and_then(Value::as_str).map(str::to_owned)
        {
            // The identifier of these types is what `Ref` returns.
            self.wait_for_turn(READS).await;
            let model = match self.cloud.read(type_name, &reference).await {
                Err(refused) if refused.may_pass() => return Err(refused),
                answer => answer.ok().flatten().unwrap_or_default(),
            };
            let mut read = attributes(&schema, &self.model(&model, type_name));
            if !schema::is_listed(type_name) {
                // Nobody has reviewed which of them are secrets.
                read.iter_mut().for_each(|(name, value)| schema::mask_secrets(name, value));
            }
            told.extend(read);
        }
        Ok(progress)
    }

    fn services_that_delete(&self) -> Rc<ServiceApis> {
        self.services.clone().unwrap_or_else(|| self.session.invocation.own_service_apis())
    }

    fn single_resource_stacks(&self) -> SingleResourceStacks<'_> {
        let Session { invocation, key, run, .. } = self.session;
        SingleResourceStacks { invocation, key, run, margin: self.margin }
    }

    /// Returns whose rate applies to changes of resources of a type. Those that Cloud Control makes because of
    /// an unusual property count for it only once they are answered.
    fn service(&self, type_name: &str) -> String {
        if is_made_by_cloudformation(type_name) {
            return "CloudFormation".to_owned();
        }
        let is_direct =
            self.services.is_some() && self.calls_service(type_name) && services::knows(type_name);
        let service = type_name.rsplit_once("::").filter(|_| is_direct || schema::is_custom(type_name));
        service.map_or(CHANGES, |(service, _)| service).to_owned()
    }

    async fn wait_for_turn(&self, service: &str) {
        self.call_rates.wait_for_turn(service, self.session.invocation.left(self.margin)).await;
    }

    /// Whether resources of this type are created through the API of their service, if that can create them.
    pub fn calls_service(&self, type_name: &str) -> bool {
        self.service_calls.get() || services::is_only_way(type_name)
    }

    /// Whether an update with this body goes to the API of the service instead of Cloud Control.
    pub fn updates_through_service(&self, type_name: &str, row: Option<&Row>, body: &Node) -> bool {
        // A resource that Cloud Control does not support may lose the secret that another tool has given it.
        // If somebody or a failed update has changed the resource, only Cloud Control knows what has to be removed from it.
        let needs_model = |row: &Row| !row.lifted().secrets().is_empty() || row.view().may_deviate();
        self.services.is_some()
            && services::knows(type_name)
            && self.calls_service(type_name)
            && body.secrets().is_empty()
            && (services::is_only_way(type_name) || !row.is_some_and(needs_model))
    }

    /// Carries out a call through the API of the service. Returns `None` if the call is one for Cloud
    /// Control, for example because the resource has a secret.
    async fn call_service(&self, intent: &Intent) -> Result<Option<Answer<Progress>>> {
        let services = self.services.as_ref().filter(|_| self.calls_service(&intent.type_name));
        let Some(services) = services else { return Ok(None) };
        let row = if intent.part.is_empty() { self.record.borrow().row(&intent.logical_id) } else { None };
        let body = Node::from_document(&intent.body)?;
        if intent.operation != Operation::Delete
            && !self.updates_through_service(&intent.type_name, row.as_ref(), &body)
        {
            return Ok(None);
        }
        let body = body.stored().unwrap_or_default();
        let (before, desired) = match intent.operation {
            Operation::Create => (Value::Null, body),
            Operation::Update => {
                let properties = row.as_ref().map(Row::properties).unwrap_or_default();
                (row.as_ref().map(Row::model).unwrap_or_default(), services::patched(&properties, &body))
            }
            Operation::Delete => {
                let row = self.row_of(&intent.logical_id, &intent.type_name, intent.identifier.as_deref());
                (row.as_ref().map(Row::model).unwrap_or_default(), Value::Null)
            }
        };
        let Session { invocation, key, .. } = self.session;
        let task = Task {
            type_name: &intent.type_name,
            operation: intent.operation,
            account: &invocation.settings.account,
            region: &key.region,
            identifier: intent.identifier.as_deref().unwrap_or_default(),
            before: &before,
            desired: &desired,
            again: !self.sent.borrow_mut().insert(intent.id.clone()),
            mark: mark(&intent.client_token),
        };
        Ok(services.carry_out(&task).await)
    }

    /// Returns the row of the resource that a call changes or deletes. It may wait for its delete, because
    /// another one has replaced it.
    pub fn row_of(&self, logical_id: &str, type_name: &str, identifier: Option<&str>) -> Option<Row> {
        let identifier = identifier.unwrap_or_default();
        let is_it = |row: &Row| row.resource_type() == type_name && row.physical_id() == identifier;
        let record = self.record.borrow();
        let waiting = || record.pending_deletes().into_iter().map(|pending| pending.row).find(is_it);
        record.row(logical_id).filter(is_it).or_else(waiting)
    }

    /// Asks Cloud Control how far a request is.
    pub async fn status(&self, request_token: &str) -> Answer<Progress> {
        if single_resource_stacks::is_of_stack(request_token) {
            let progress = self.single_resource_stacks().follow(request_token).await?;
            if progress.status != Status::InProgress {
                self.waiting.borrow_mut().remove(request_token);
            }
            return self.with_attributes(progress).await;
        }
        if is_of_delete(request_token) {
            return self.services_that_delete().follow_delete(&self.session.key.region, request_token).await;
        }
        self.wait_for_turn(READS).await;
        let sent = settings::now();
        let answer = self.cloud.status(request_token).await;
        self.call_rates.note(READS, sent, is_throttled(&answer));
        answer
    }

    /// Finds a delete that was sent at the time `since` or later, whoever carries it out.
    async fn find_delete(&self, type_name: &str, identifier: &str, since: i64) -> Answer<Option<Progress>> {
        if single_resource_stack::is_name(identifier) {
            return self.single_resource_stacks().find_delete(type_name, identifier).await;
        }
        if is_made_by_cloudformation(type_name) || deletes::takes_snapshot(type_name) {
            let region = &self.session.key.region;
            let begun = self.services_that_delete().find_delete(region, type_name, identifier).await?;
            if begun.is_some() || is_made_by_cloudformation(type_name) {
                return Ok(begun);
            }
        }
        self.cloud.delete_since(type_name, identifier, since).await
    }

    /// Reads the model of a resource.
    async fn read(&self, type_name: &str, identifier: &str) -> Answer<Option<Value>> {
        self.read_in(type_name, identifier, self.schedule_in_group(type_name, identifier)).await
    }

    /// `schedule` is one that Cloud Control does not find.
    async fn read_in(
        &self,
        type_name: &str,
        identifier: &str,
        schedule: Option<Schedule>,
    ) -> Answer<Option<Value>> {
        if single_resource_stack::is_name(identifier) {
            return self.single_resource_stacks().read(type_name, identifier).await;
        }
        if schedule.is_none() && !services::is_only_way(type_name) {
            self.wait_for_turn(READS).await;
        }
        let Session { invocation, key, .. } = self.session;
        let live = LiveResources {
            cloud: &self.cloud,
            services: self.services.as_deref(),
            place: (&invocation.settings.account, &key.region),
        };
        live.read(type_name, identifier, schedule.as_ref()).await
    }

    /// Returns a schedule that Cloud Control does not find, because it is in a group (rule P23).
    fn schedule_in_group(&self, type_name: &str, name: &str) -> Option<Schedule> {
        if type_name != SCHEDULE {
            return None;
        }
        self.rows().iter().filter_map(Schedule::of_row).find(|schedule| schedule.name == name)
    }

    /// Returns the rows of all resources on record, also of those that wait for their delete.
    fn rows(&self) -> Vec<Row> {
        let record = self.record.borrow();
        let pending = record.pending_deletes().into_iter().map(|pending| pending.row);
        record.rows().map(|(_, row)| row).chain(pending).collect()
    }

    /// Waits until all services know the roles and policies that this run has changed. A handler that is
    /// called earlier may fail, and nobody can tell whether it may be called again (rule P25).
    pub async fn wait_for_permissions(&self) {
        let delay = i64::try_from(self.session.invocation.settings.permission_delay.as_millis()).unwrap_or(0);
        let left = self.permissions_changed.get() + delay - settings::now();
        let left = Duration::from_millis(u64::try_from(left).unwrap_or(0));
        tokio::time::sleep(left.min(self.session.invocation.left(self.margin))).await;
    }

    /// Reads the resource of a row that is not on record yet. Returns `None` if it does not exist.
    pub async fn find(&self, row: &Row, identifier: &str) -> Result<Option<Value>> {
        self.read_secrets(&row.lifted()).await;
        let type_name = row.resource_type();
        let answer = self.read_in(type_name, identifier, Schedule::of_row(row)).await;
        let answer = self.gated(answer, |model| model.map(|model| self.model(&model, type_name)));
        answer.map_err(|refused| refused.error)
    }

    /// Whether it is proven that a create which failed has made this resource (rule P2).
    async fn has_created(&self, row: &Row) -> bool {
        use cdkd_core::lifecycle::ownership::{has_own_mark, is_generated};
        let (type_name, identifier) = (row.resource_type(), row.physical_id());
        let schema = schema::lookup(type_name).unwrap_or_default();
        schema::is_custom(type_name)
            || row.own(single_resource_stack::STACK).is_some()
            || is_generated(&schema, identifier, &row.properties())
            || self.live_model(type_name, identifier).await.is_some_and(|live| has_own_mark(row, &live))
    }

    /// Reads a resource as AWS has it. Returns `None` if that is not possible.
    pub async fn live_model(&self, type_name: &str, identifier: &str) -> Option<Value> {
        let model = self.cloud.read(type_name, identifier).await.ok().flatten()?;
        Some(self.model(&model, type_name))
    }
}

impl EffectHandler for StackProvisioner<'_> {
    async fn carry_out(&self, effect: Effect) -> Result<Reply> {
        Ok(match effect {
            Effect::Number => {
                self.intents.set(self.intents.get() + 1);
                Reply::Number(self.intents.get())
            }
            Effect::Append(entries) if is_acceptance(&entries) => {
                self.session.journal.append_later(entries);
                Reply::Done
            }
            Effect::Append(entries) => {
                self.append(entries).await?;
                Reply::Done
            }
            Effect::Send(intent) => Reply::Answer(self.send(&intent).await?),
            Effect::Poll { request_token } => {
                let answer = if custom::key_of(&request_token).is_some() {
                    let Session { invocation, run, .. } = self.session;
                    self.answered(invocation.handlers().handler_answer(&request_token, run).await?)
                } else {
                    self.status(&request_token).await
                };
                Reply::Answer(self.gated(answer, |progress| self.progress(progress)))
            }
            Effect::FindDelete { type_name, identifier, since } => {
                let answer = self.find_delete(&type_name, &identifier, since).await;
                Reply::Found(self.gated(answer, |found| found.map(|found| self.progress(found))))
            }
            Effect::ReadModel { type_name, identifier } => {
                let answer = self.read(&type_name, &identifier).await;
                Reply::Model(self.gated(answer, |model| model.map(|model| self.model(&model, &type_name))))
            }
            Effect::IsHeld(left) => {
                let is_held = self.record.borrow().rows().any(|(id, row)| left.is_held_by(id, &row));
                Reply::Is(is_held || !self.has_created(&left.row).await)
            }
            Effect::Pause { millis, jitter } => {
                let wait = Duration::from_millis(millis);
                let wait = if jitter { settings::jitter(wait) } else { wait };
                tokio::time::sleep(wait.min(self.session.invocation.left(self.margin))).await;
                Reply::Done
            }
            Effect::WaitForTurn { type_name } => {
                self.wait_for_turn(&self.service(&type_name)).await;
                Reply::Done
            }
            Effect::Warn { logical_id, identifier, error } => {
                tracing::warn!(
                    logical_id,
                    identifier,
                    error = error.message(),
                    "a resource could not be deleted"
                );
                self.warnings.borrow_mut().insert(logical_id, error.message().to_owned());
                Reply::Done
            }
            other => return Err(unknown(&other)),
        })
    }
}
