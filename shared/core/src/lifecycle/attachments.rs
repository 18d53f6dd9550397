//! Writes [attachments](crate::resource_types::TypeFacts::is_attachment), for which several rows of a stack may stand at once.
//!
//! AWS has the properties of the row that wrote last, as with CloudFormation. That row has the highest [rank](Row::rank). When
//! it goes or is rolled back, the next one writes its properties again.

use serde_json::{Value, json};

use super::engine::{Engine, Holder, finish, put};
use super::target::{Target, with_placeholders};
use crate::error::Result;
use crate::plan::identity::{self, Described, Holding, Thing};
use crate::protocol::call::{End, Request, attributes_of_identifier};
use crate::provider::{Fault, ProviderKind};
use crate::resource_types::facts;
use crate::safeguard::Safeguard;
use crate::schema::{self, PropertyPath};
use crate::services::Operation;
use crate::state::{Change, Row};
use crate::template::DeletionPolicy;
use crate::value::Node;

/// Returns the properties that a row gives a thing.
fn content(row: &Row, thing: &Thing) -> Option<Node> {
    let (body, placeholders) = with_placeholders(&row.lifted()).ok()?;
    let own = identity::described(row.resource_type(), row.properties())
        .into_iter()
        .zip(identity::described(row.resource_type(), &body));
    let own = own.map(|(stored, sent)| Described { thing: stored.thing, ..sent });
    let found = own.chain(identity::embedded(row, &body)).find(|it| it.thing == *thing)?;
    Some(placeholders.node(&found.properties))
}

/// Returns the properties of the row with the highest rank. Of several, the last one counts.
fn last_written<'r>(rows: impl IntoIterator<Item = &'r Row>, thing: &Thing) -> Option<Node> {
    let contents = rows.into_iter().filter_map(|row| Some((row.rank(), content(row, thing)?)));
    contents.max_by_key(|(rank, _)| *rank).map(|(_, content)| content)
}

/// Whether the rows that stand for a thing prove that it has these properties.
fn is_written(holders: &[Holder], holding: &Holding, wanted: &Node) -> bool {
    let highest = holders.iter().map(|it| it.row.rank()).max();
    let agrees = |holder: &Holder| {
        let row = &holder.row;
        let is_sure = holder.remnant().is_none() && !row.is_stale(&holding.identifier);
        is_sure
            && (Some(row.rank()) != highest
                || content(row, &holding.thing).is_some_and(|content| content == *wanted))
    };
    highest.is_some() && holders.iter().all(agrees)
}

impl Engine<'_> {
    /// Returns the attachment that a resource is, unless it is a resource like any other because only this row stands for it.
    pub(super) fn shared(&self, target: &Target<'_>, row: &Row) -> Option<Described> {
        if !facts(target.type_name()).is_attachment {
            return None;
        }
        let own = Holder::live(target.logical_id, row);
        let wanted = Described::of(target.type_name(), target.desired.clone())?;
        (row.is_incomplete() || !self.other_holders(&wanted.thing, &own).is_empty()).then_some(wanted)
    }

    /// Makes a row the last that has written some things. A rollback gives it the rank that it had.
    fn outrank<'t>(&self, target: &Target<'_>, row: &mut Row, things: impl IntoIterator<Item = &'t Thing>) {
        let own = Holder::live(target.logical_id, row);
        let others = things.into_iter().flat_map(|thing| self.other_holders(thing, &own));
        if let Some(highest) = others.map(|it| it.row.rank()).max().filter(|_| target.restores.is_none()) {
            row.set_rank(row.rank().max(highest + 1));
        }
    }

    /// Creates or updates a resource that is a [shared](Self::shared) attachment.
    pub(super) async fn write_whole(
        &self,
        target: &Target<'_>,
        row: &Row,
        wanted: &Described,
        later: Vec<Change>,
    ) -> Result<End> {
        let mut after = target.after(row);
        self.outrank(target, &mut after, [&wanted.thing]);
        let then = |row: &Row| [vec![put(target.logical_id, row.clone())], later.clone()].concat();
        let identifier = match &wanted.identifier {
            Some(identifier) => Some(identifier.clone()),
            None => self.look(&wanted.type_name, &wanted.properties).await?,
        };
        if let Some(identifier) = identifier {
            let mut after = after.clone();
            if row.physical_id().is_empty() {
                after.set_physical_id(&identifier);
                after.set_attributes(
                    attributes_of_identifier(&target.schema, &identifier).unwrap_or_default(),
                );
            }
            let mut unsure = after.clone();
            unsure.set_incomplete(true);
            let request = Request {
                otherwise: then(&unsure),
                ..target.request(Operation::Update, Value::Null, then(&after))
            };
            let holding =
                Holding { thing: wanted.thing.clone(), type_name: wanted.type_name.clone(), identifier };
            if let Some(end) =
                self.write(&Holder::live(target.logical_id, row), Some(&after), &holding, request).await?
            {
                return Ok(end);
            }
        }
        self.send_create(target.request(Operation::Create, target.body.clone(), then(&after)), &[], &after)
            .await
    }

    /// Brings the parts of an expanded resource to their desired state. Deletes come last. With the first call, the row gets the
    /// desired properties, and says from then on which parts do not have them yet.
    pub(super) async fn write_parts(
        &self,
        target: &Target<'_>,
        row: &Row,
        mut later: Vec<Change>,
    ) -> Result<End> {
        let id = target.logical_id;
        let parts = schema::expand(target.type_name(), &target.desired).unwrap_or_default();
        let mut wanted: Vec<(String, Holding)> = parts
            .into_iter()
            .filter_map(|part| {
                let thing = Thing::of(part.type_name, part.identifier.as_deref(), &part.desired)?;
                Some((
                    part.key,
                    Holding { thing, type_name: part.type_name.to_owned(), identifier: part.identifier? },
                ))
            })
            .collect();
        // A rollback returns to the parts that existed, even if those were not all.
        let all = wanted.len();
        if let Some(existed) = target.restores.map(|before| identity::things(id, before)) {
            wanted.retain(|(_, part)| existed.contains(&part.thing));
        }
        let lacks_parts = wanted.len() < all;
        let mut working = target.after(row);
        working.set_incomplete(lacks_parts);
        working.copy_parts(row);
        self.outrank(target, &mut working, wanted.iter().map(|(_, it)| &it.thing));
        if let Some(name) = target
            .desired
            .get("PolicyName")
            .and_then(Value::as_str)
            .filter(|name| row.properties()["PolicyName"] != *name)
        {
            working.set_physical_id(name);
        }
        let there = self.holdings(id, row);
        let is_current = |it: &Holding| {
            !row.is_stale(&it.identifier)
                && row.rank() == working.rank()
                && content(row, &it.thing) == content(&working, &it.thing)
        };
        let (current, stale): (Vec<_>, Vec<_>) = there.iter().partition(|it| is_current(it));
        let mut work: Vec<(Option<&str>, &Holding)> = Vec::new();
        for (key, part) in wanted.iter().filter(|(_, part)| current.iter().all(|it| it.thing != part.thing)) {
            work.push((Some(key), there.iter().find(|it| it.thing == part.thing).unwrap_or(part)));
        }
        work.extend(
            there
                .iter()
                .filter(|it| wanted.iter().all(|(_, part)| part.thing != it.thing))
                .map(|it| (None, it)),
        );
        for part in stale {
            working.set_stale(&part.identifier);
        }
        if work.is_empty() {
            return self.change([vec![put(id, working)], later].concat()).await;
        }
        let mut own = Holder::live(id, row);
        for (position, (key, part)) in work.iter().enumerate() {
            let then = |row: &Row| [vec![put(id, row.clone())], later.clone()].concat();
            working.set_incomplete(lacks_parts || position + 1 < work.len());
            if let Some(key) = key {
                working.set_part(key, &part.type_name, &part.identifier);
                let mut unsure = working.clone();
                unsure.set_stale(&part.identifier);
                unsure.set_incomplete(true);
                let request = Request {
                    part: (*key).to_owned(),
                    ..target.request(Operation::Update, Value::Null, then(&working))
                };
                finish!(
                    self.write_part(
                        target,
                        (&own, &working),
                        part,
                        Request { otherwise: then(&unsure), ..request }
                    )
                    .await?
                );
            } else {
                working.remove_part(&part.identifier, &part.type_name);
                finish!(self.give_up(&own, part, DeletionPolicy::Delete, then(&working)).await?.end());
            }
            later.clear();
            own.row = working.clone();
        }
        Ok(End::Done)
    }

    /// Updates a part, or creates it if it does not exist.
    async fn write_part(
        &self,
        target: &Target<'_>,
        (own, after): (&Holder, &Row),
        part: &Holding,
        request: Request,
    ) -> Result<End> {
        if let Some(end) = self.write(own, Some(after), part, request.clone()).await? {
            return Ok(end);
        }
        let (body, placeholders) =
            content(after, &part.thing).as_ref().map(with_placeholders).transpose()?.unwrap_or_default();
        let (operation, type_name) = (Operation::Create, part.type_name.clone());
        self.send_create(
            Request { operation, type_name, body, placeholders, otherwise: Vec::new(), ..request },
            &target.new_ids,
            after,
        )
        .await
    }

    /// Leaves a thing to the other rows that stand for it.
    pub(super) async fn hand_over(&self, own: &Holder, holding: &Holding, request: Request) -> Result<End> {
        let then = request.then.clone();
        if holding.thing.is_attachment()
            && Safeguard::HandOver.is_on()
            && let Some(end) = self.write(own, None, holding, request).await?
        {
            return Ok(end);
        }
        self.change(then).await
    }

    /// Gives an attachment the properties that count once the row of `own` has become `after`, or is gone. `request` has the
    /// changes of the record. Returns `None` if there is no such attachment to write to.
    async fn write(
        &self,
        own: &Holder,
        after: Option<&Row>,
        holding: &Holding,
        request: Request,
    ) -> Result<Option<End>> {
        let Holding { thing, type_name, identifier } = holding;
        let mut holders = self.other_holders(thing, own);
        let Some(wanted) = last_written(holders.iter().map(|it| &it.row).chain(after), thing) else {
            return Ok(None);
        };
        holders
            .extend(self.current(own).filter(|it| identity::things(&it.logical_id, &it.row).contains(thing)));
        if holders.is_empty() {
            return Ok(None);
        }
        if is_written(&holders, holding, &wanted) {
            return self.change(request.then).await.map(Some);
        }
        let (properties, placeholders) = with_placeholders(&wanted)?;
        let schema = schema::lookup(type_name).unwrap_or_default();
        let is_setting = |name: &str| {
            let path = PropertyPath::new([name]);
            !schema.is_create_only(&path) && !schema.is_read_only(&path)
        };
        let settings = properties.as_object().into_iter().flatten().filter(|(name, _)| is_setting(name));
        let mut patch: Vec<Value> = settings
            .map(|(name, value)| json!({ "op": "add", "path": format!("/{name}"), "value": value }))
            .collect();
        let is_unset = |name: &str| is_setting(name) && properties.get(name).is_none();
        if schema.attribute_names().into_iter().any(is_unset) {
            // Another row may have set what this one leaves out.
            let Some(live) = self.read(&own.row, type_name, identifier).await? else { return Ok(None) };
            let unset = live.as_object().into_iter().flatten().filter(|(name, _)| is_unset(name));
            patch.extend(unset.map(|(name, _)| json!({ "op": "remove", "path": format!("/{name}") })));
        }
        if patch.is_empty() {
            return self.change(request.then).await.map(Some);
        }
        let part = if request.part.is_empty() { identifier.clone() } else { request.part.clone() };
        let (type_name, identifier) = (type_name.clone(), Some(identifier.clone()));
        let request = Request {
            operation: Operation::Update,
            type_name,
            part,
            identifier,
            body: patch.into(),
            placeholders,
            ..request
        };
        match self.call(request, None).await {
            Err(error) if Fault::of(&error) == Fault::NotFound => Ok(None),
            end => end.map(Some),
        }
    }

    /// Prepares the update of a resource that has attachments in a list, such as a role. A new item must not overwrite what the
    /// stack does not own, and an item for which other rows stand gets the properties that count, even if this row drops it.
    pub(super) async fn share_embedded(
        &self,
        sent: &mut Target<'_>,
        row: &mut Row,
        after: &mut Row,
    ) -> Result<()> {
        let Some(embedded) = &facts(sent.type_name()).embedded else { return Ok(()) };
        let own = Holder::live(sent.logical_id, row);
        let (mut things, wanted) =
            (identity::things(sent.logical_id, row), identity::embedded(row, &sent.desired));
        for item in &wanted {
            if things.insert(item.thing.clone()) && self.other_holders(&item.thing, &own).is_empty() {
                self.is_vacant(sent.logical_id, item, ProviderKind::Service, row).await?;
            }
        }
        things.retain(|thing| thing.is_attachment() && !self.other_holders(thing, &own).is_empty());
        if things.is_empty() {
            return Ok(());
        }
        self.outrank(sent, after, &things);
        let all: Vec<&Thing> = things
            .iter()
            .chain(wanted.iter().map(|it| &it.thing).filter(|it| !things.contains(it)))
            .collect();
        let item = |thing: &Thing| {
            let others = self.other_holders(thing, &own);
            let Node::Map(mut item) = last_written(others.iter().map(|it| &it.row).chain([&*after]), thing)?
            else {
                return None;
            };
            item.retain(|name, _| embedded.fields.contains(&name.as_str()));
            Some(Node::Map(item))
        };
        let Node::Map(mut properties) = sent.node() else { return Ok(()) };
        properties.insert(embedded.list.to_owned(), Node::List(all.into_iter().filter_map(item).collect()));
        (sent.body, sent.placeholders) = with_placeholders(&Node::Map(properties))?;
        sent.desired = sent.placeholders.stored(&sent.body);
        // The record does not tell what the list has in AWS, neither now nor if the update fails.
        row.add_changed_by_hand([embedded.list]);
        self.change(vec![put(sent.logical_id, row.clone())]).await.map(drop)
    }
}
