//! Moves the lists of stacks between the payloads of the steps and the [`WaveQueue`]. Start at
//! [`WaveQueue::from_response`], which creates the queue.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Entry, MOST_BYTES_OF_STACKS, MOST_STACKS, Progress, WaveQueue, check_size, json_size};
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::run::documents::config::StackOfLevel;
use crate::run::documents::result::StackSummary;
use crate::run::{StackRef, id_in_run};

/// The most bytes for the `levels` (the ordered stacks) of a run without waves. The state machine's variables hold
/// them several times.
const MOST_BYTES_OF_LEVELS: usize = 70_000;

/// What `begin` says about a stack.
#[derive(Deserialize)]
struct LockedStack {
    r#ref: StackRef,
    #[serde(default)]
    rank: usize,
    #[serde(default)]
    users: Vec<String>,
}

impl WaveQueue {
    /// Creates the queue from a response that has the `levels` of a run. Returns `None` for any other response, and for
    /// a run that is small enough to do without waves: its stacks fit into one wave, and its `levels` into the
    /// variables of the state machine.
    pub fn from_response(execution: &str, response: &Value, per_wave: usize) -> Result<Option<Self>> {
        let Some(levels) = response.get("levels") else { return Ok(None) };
        let stack_count = count_stacks(levels);
        check_size(stack_count, MOST_STACKS)?;
        // A run that only publishes assets has no steps for single stacks, so it needs no wave for them.
        let has_few_stacks = stack_count <= per_wave || response["publishOnly"] == true;
        if has_few_stacks && json_size(levels) <= MOST_BYTES_OF_LEVELS {
            return Ok(None);
        }

        let mut stacks = IndexMap::new();
        for level in parse::<Vec<Vec<StackOfLevel>>>(levels)? {
            for StackOfLevel { stack, region, needs } in level {
                let key = RecordKey::new(stack, region);
                stacks.insert(id_in_run(&key), Entry::new(&key, needs));
            }
        }
        Ok(Some(Self { execution: execution.to_owned(), stacks, publish: Vec::new(), pass: None }))
    }

    /// Fills the lists `stacks` and `rows` of a payload, if it has them. Its field `which` may select a subset of the stacks.
    /// `statemachine/contracts.md` describes these fields, and those that `take_lists_from` reads.
    pub fn fill_payload(&self, payload: &mut Value) {
        let refs_where = |is_selected: fn(&Entry) -> bool| -> Value {
            self.stacks.values().filter(|entry| is_selected(entry)).map(|entry| json!(entry.r#ref)).collect()
        };
        if payload.get("stacks").is_some() {
            // `unchanged` is asked for before any wave, when only the unchanged stacks have a row.
            payload["stacks"] = match payload["which"].as_str() {
                Some("publish") => json!(self.publish),
                Some("unchanged") => refs_where(|entry| entry.row.is_some()),
                Some("notStarted") => refs_where(|entry| entry.row.is_none()),
                _ => refs_where(|_| true),
            };
        }

        if let Some(rows) = payload.get_mut("rows") {
            *rows = self.stacks.values().map(|entry| json!(entry.summary())).collect();
        }
    }

    /// Moves the lists of a response into the queue, so that the response is small enough for the state machine. The
    /// state machine tests whether `publish` and `unchanged` are empty, so these two lists keep their first item.
    pub fn take_lists_from(&mut self, response: &mut Value) -> Result<()> {
        take_list(response, "levels");
        for stack in take_list(response, "stacks") {
            // `begin` returns each stack with its place in the order of the clean-up. Other steps return just its
            // reference.
            let LockedStack { r#ref, rank, users } = match stack.get("ref") {
                Some(_) => parse(&stack)?,
                None => LockedStack { r#ref: parse(&stack)?, rank: 0, users: Vec::new() },
            };
            let entry = self.entry_mut(&r#ref.key())?;
            entry.r#ref = r#ref;
            entry.rank = rank;
            entry.users = users;
        }

        for stack in take_list_leaving_first(response, "publish") {
            self.publish.push(parse(&stack)?);
        }

        for row in take_list_leaving_first(response, "unchanged") {
            let row: StackSummary = parse(&row)?;
            let entry = self.entry_mut(&row.key())?;
            entry.row = Some(row);
            entry.progress = Progress::Done;
        }

        // Unchanged stacks skip their steps. `needs` says for which stacks the others wait in their place.
        if let Some(needs_by_stack) = response.as_object_mut().and_then(|fields| fields.shift_remove("needs"))
        {
            for (id, needs) in parse::<BTreeMap<String, Vec<String>>>(&needs_by_stack)? {
                self.stacks.entry(id).and_modify(|entry| entry.needs = needs);
            }
        }

        // The last step of a run returns the output of the whole execution as `answer`.
        if let Some(output) = response.get_mut("answer") {
            drop_excess_rows(output);
        }
        Ok(())
    }
}

fn count_stacks(levels: &Value) -> usize {
    let Some(levels) = levels.as_array() else { return 0 };
    levels.iter().filter_map(Value::as_array).map(Vec::len).sum()
}

/// Returns the items of a list in a response, and leaves the list empty.
fn take_list(response: &mut Value, field: &str) -> Vec<Value> {
    let Some(Value::Array(items)) = response.get_mut(field) else { return Vec::new() };
    std::mem::take(items)
}

/// Returns all items of a list in a response, and leaves a copy of the first one there.
fn take_list_leaving_first(response: &mut Value, field: &str) -> Vec<Value> {
    let Some(Value::Array(items)) = response.get_mut(field) else { return Vec::new() };
    let only_first = items.iter().take(1).cloned().collect();
    std::mem::replace(items, only_first)
}

/// Leaves the last summaries out of the output of an execution if they do not fit. `result.json` has them all.
fn drop_excess_rows(output: &mut Value) {
    let Some(Value::Array(rows)) = output.get_mut("stacks") else { return };
    let count = rows.len();
    let mut size = 0;
    rows.retain(|row| {
        size += json_size(row);
        size <= MOST_BYTES_OF_STACKS
    });
    if rows.len() < count {
        output["stackCount"] = json!(count);
    }
}

fn parse<'v, T: Deserialize<'v>>(value: &'v Value) -> Result<T> {
    T::deserialize(value).map_err(|error| {
        Error::new(Code::InternalError, format!("cdkd could not write its list of stacks: {error}"))
    })
}
