//! Creates resources, and never in the place of one that the stack does not own.

use serde_json::{Value, json};

use super::apply::Deploy;
use super::engine::{Engine, Holder, finish, put};
use super::target::Target;
use crate::error::{Error, Result};
use crate::json;
use crate::plan::identity::{self, Described, Thing};
use crate::plan::ownership::can_be_marked;
use crate::plan::{self, RequiredChange, Step};
use crate::protocol::call::{End, Request, failed_call};
use crate::protocol::rollback::pending;
use crate::provider::{ProviderKind, Subject, choose};
use crate::safeguard::Safeguard;
use crate::schema::{self, NameSeed};
use crate::services::{self, Operation};
use crate::state::tree::parts;
use crate::state::{Change, Row};

/// The name that a resource gets if its template has none.
pub(super) enum Name {
    /// No resource has ever had it.
    New(String),
    /// That of a resource which is gone, so that all who know it find the new one.
    Former(String),
}

/// Returns the change that leaves a replaced resource to the clean-up, which deletes or retains it.
pub(super) fn superseded(target: &Target<'_>, old: &Row) -> Change {
    let mut row = old.clone();
    // From now on, the policy for replacements is the one that counts.
    row.set_deletion_policy(Some(plan::replacement_policy(
        target.update_replace_policy,
        old,
        target.type_name(),
    )));
    Change::Later(pending(target.logical_id, &row))
}

impl Deploy<'_> {
    /// Gives a logical id a new resource. `old` is the one that it replaces, if that still exists.
    pub(super) async fn create(&self, step: &Step, target: &Target<'_>, old: Option<&Row>) -> Result<End> {
        let engine = self.engine;
        let later: Vec<Change> = old.map(|old| superseded(target, old)).into_iter().collect();
        Box::pin(engine.check_departures(target.logical_id)).await?;
        if let Some(earlier) = engine.revivable(target).await? {
            let row = target.noted(&earlier.row);
            engine
                .change([earlier.leaves(), vec![put(target.logical_id, row.clone())], later].concat())
                .await?;
            return engine.update(target, &row).await;
        }
        let planned = self
            .plan
            .steps()
            .filter(|it| it.logical_id == target.logical_id)
            .filter_map(|it| it.before.clone());
        // The remnant of a part has another type, and was never the resource of this logical id.
        let counts = |it: &Holder| it.remnant().is_none() || it.row.resource_type() == target.type_name();
        let rows =
            engine.rows_of(target.logical_id).into_iter().filter(counts).map(|it| it.row).chain(planned);
        let generation = rows.map(|row| row.generation() + 1).max().unwrap_or(0);
        let (path, logical_id) = parts(target.logical_id);
        let stack = self.tree.stack(path)?;
        let seed = NameSeed {
            account: &engine.settings.routing.account,
            region: &stack.key.region,
            stack: &stack.key.stack,
            salt: if Safeguard::FreshNames.is_on() { &engine.settings.slice.nonce } else { "" },
            logical_id: &logical_id.parse()?,
            generation,
        };
        let deleted =
            step.before.as_ref().filter(|row| old.is_none() && row.resource_type() == target.type_name());
        let former = deleted.and_then(Row::generated_name).or_else(|| {
            let deploy = engine.record().deploy().filter(|_| generation == 0)?;
            deploy.former_names.get(target.logical_id)?.get(target.type_name()).and_then(json::scalar)
        });
        let name = schema::physical_name(&target.schema, &seed, &target.desired)
            .map(|(_, new)| former.map_or(Name::New(new), Name::Former));
        let mut row = target.after(&Row::new(target.type_name(), ""));
        row.set_generation(generation);
        self.note_sources(target, &mut row);
        if let Some(physical_id) = schema::expanded_reference(target.type_name(), &seed, &target.desired) {
            row.set_physical_id(&physical_id);
        }
        engine.create(target, row, name, later).await
    }
}

impl Engine<'_> {
    /// Returns a resource that a failed deploy has replaced, if it can be what the template asks for again. It still has its data,
    /// and may have the only name that the template allows.
    async fn revivable(&self, target: &Target<'_>) -> Result<Option<Holder>> {
        if !target.by_type.can_import() || !Safeguard::Revive.is_on() {
            return Ok(None);
        }
        for earlier in self.rows_of(target.logical_id) {
            let row = &earlier.row;
            let fits = earlier.is_pending
                && earlier.remnant().is_none()
                && row.resource_type() == target.type_name()
                && !row.is_unfinished()
                && !choose(Subject::Existing(row)).is_opaque()
                && !matches!(target.required_change(row), RequiredChange::Replace { .. })
                && !target.schema.may_replace(row.properties(), &target.desired);
            if fits
                && let Some(row) = self.confirm(&earlier).await?
                && self.read(&row, target.type_name(), &self.identifier(&row)).await?.is_some()
            {
                return Ok(Some(Holder { row, ..earlier }));
            }
        }
        Ok(None)
    }

    /// Creates the resource of a row. The changes `later` are made when the row goes on record.
    pub(super) async fn create(
        &self,
        target: &Target<'_>,
        mut row: Row,
        name: Option<Name>,
        later: Vec<Change>,
    ) -> Result<End> {
        if target.by_type.has_parts() {
            row.set_parts(Vec::new());
            return self.write_parts(target, &row, later).await;
        }
        if let Some(shared) = self.shared(target, &row) {
            return self.write_whole(target, &row, &shared, later).await;
        }
        let mut request = Request {
            wait: target.wait,
            ..target.request(Operation::Create, target.body.clone(), Vec::new())
        };
        let provider = self.provider_for(&request, None);
        // This says in which form the physical id is on record.
        row.set_provisioned_by(provider.provisioned_by());
        if provider.takes_all_properties() {
            return self.ask_handler(target, None, row, later).await;
        }
        // CloudFormation names a resource itself, and replaces it if its template has another name later.
        let mut new_ids = target.new_ids.clone();
        if let (Some(rule), Some(name), false) = (&target.schema.name, name, provider.is_opaque()) {
            let (Name::New(text) | Name::Former(text)) = &name;
            request.body[&rule.property] = json!(text);
            if let Name::New(text) = name {
                request.unused_name = Some(text.clone());
                new_ids.push(text);
            }
        }
        request.then = [vec![put(target.logical_id, row.clone())], later].concat();
        self.send_create(request, &new_ids, &row).await
    }

    /// Sends a create, unless something exists in its place. Every create passes this function. `new_ids` are names and ids that
    /// nothing had before this run.
    pub(super) async fn send_create(
        &self,
        mut request: Request,
        new_ids: &[String],
        row: &Row,
    ) -> Result<End> {
        let provider = self.provider_for(&request, None);
        let wanted = Described::of(&request.type_name, request.placeholders.stored(&request.body));
        for left in self.waiting().iter().filter(|it| it.remnant().is_some() && plan::is_deleted(&it.row)) {
            let is_in_the_way = match &wanted {
                Some(wanted) => identity::things(&left.logical_id, &left.row).contains(&wanted.thing),
                None => {
                    left.logical_id == request.logical_id && left.row.resource_type() == request.type_name
                }
            };
            if is_in_the_way {
                finish!(self.throw_away(left).await?);
            }
        }
        if !provider.is_opaque()
            && let Some(wanted) = wanted
        {
            let name = wanted.thing.name.to_lowercase();
            let is_new = new_ids.iter().any(|id| name.contains(&id.to_lowercase()));
            if is_new || self.is_vacant(&request.logical_id, &wanted, provider, row).await? {
                request.unused_name = Some(wanted.identifier.clone().unwrap_or_default());
            }
            request.identifier = wanted.identifier;
        }
        let is_whole = request.part.is_empty();
        self.call(request, is_whole.then_some(row)).await
    }

    /// Whether it is proven that a thing does not exist. Fails if a create would overwrite it, or collide with it.
    pub(super) async fn is_vacant(
        &self,
        logical_id: &str,
        wanted: &Described,
        provider: ProviderKind,
        row: &Row,
    ) -> Result<bool> {
        let Described { thing, type_name, identifier, properties } = wanted;
        let schema = schema::lookup(type_name).unwrap_or_default();
        let overwrites = services::looks(type_name);
        if !Safeguard::LookBeforeCreate.is_on() {
            return Ok(false);
        }
        // Two stacks could both find nothing, and no mark would tell later whose the thing is.
        if (overwrites || !can_be_marked(&schema)) && !self.host.claim(thing, overwrites).await? {
            return Err(self.taken(logical_id, thing, "another stack is creating it"));
        }
        let exists = if overwrites {
            self.look(type_name, properties).await?.is_some()
        } else if provider.refuses_duplicates()
            && let Some(identifier) = identifier
        {
            // Cloud Control refuses to create what exists, so the create may be tried without an answer.
            let Ok(found) = self.read(row, type_name, identifier).await else { return Ok(false) };
            found.is_some()
        } else {
            return Ok(false);
        };
        // A setting of an account or of another resource can always be read. Only its handler knows whether it is taken.
        if exists && (overwrites || schema.name.is_some()) {
            return Err(self.taken(logical_id, thing, "it already exists"));
        }
        Ok(!exists)
    }

    /// Returns the identifier of what a create would overwrite.
    pub(super) async fn look(&self, type_name: &str, properties: &Value) -> Result<Option<String>> {
        self.ask(|| self.host.provider(ProviderKind::Service).look(type_name, properties)).await
    }

    fn taken(&self, logical_id: &str, thing: &Thing, why: &str) -> Error {
        let call = (Operation::Create, logical_id, thing.kind.as_str());
        failed_call(self.key(), call, "AlreadyExists", &format!("`{}` is taken: {why}", thing.name))
    }
}
