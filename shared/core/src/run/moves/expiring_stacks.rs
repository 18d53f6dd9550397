//! The rules for resources that move between stacks when a stack has an expiry, after which cdkd destroys it.
//!
//! A permanent resource must not end up in an expiring stack, so planning refuses such a move or import. A temporary
//! resource should still expire after a move, so a new stack inherits the expiry of the stacks that its resources
//! leave.

use crate::error::{Code, Error};
use crate::run::documents::config::StackConfig;
use crate::run::moves::Move;
use crate::run::stack::{UnplannedStack, note_deploy};
use crate::state::{Deploy, Record};
use crate::timestamp::Timestamp;

/// Gives each new stack the expiry of the stacks from which its resources come. `resolve` calls this once the moves are
/// decided, and before it plans the stacks.
pub fn inherit(stacks: &mut [UnplannedStack], moves: &[Move]) {
    if moves.is_empty() {
        return;
    }

    let expiries: Vec<Option<Timestamp>> =
        stacks.iter().map(|stack| inherited_expiry(stack, stacks, moves)).collect();
    for (stack, expiry) in stacks.iter_mut().zip(expiries) {
        let Some(expires_at) = expiry else { continue };
        stack.inherited_expiry = expiry;
        // The expiry belongs in the section `deploy`, which the record of a new stack lacks until `note_deploy` adds
        // it.
        let was_stored = false;
        note_deploy(&mut stack.record, was_stored, &stack.stack.pseudo.stack_id);
        set_inherited_expiry(&mut stack.record, &stack.stack.inputs.config, expires_at);
    }
}

/// Writes an inherited expiry into the section `deploy` of a record, and does nothing without that section. The app is
/// written too, because an expiry applies only to the app that set it. `inherit` calls this for the record in memory,
/// and `save-state` for the stored record when it makes the moves.
pub fn set_inherited_expiry(record: &mut Record, config: &StackConfig, expires_at: Timestamp) {
    if let Some(deploy) = record.deploy() {
        record.set_deploy(&Deploy {
            app: config.app.clone(),
            expires_at: Some(expires_at.as_millis()),
            ..deploy
        });
    }
}

/// Returns the expiry that a new stack inherits, if all resources that move into it come from expiring stacks of its
/// app. The latest of their expiries counts. `None` means that the stack inherits no expiry.
fn inherited_expiry(stack: &UnplannedStack, stacks: &[UnplannedStack], moves: &[Move]) -> Option<Timestamp> {
    let config = &stack.stack.inputs.config;
    let imports_existing_resources = !stack.existing.is_empty();
    if stack.on_record || imports_existing_resources {
        return None;
    }

    let mut latest_source_expiry = None;
    for moved in moves.iter().filter(|moved| moved.enters(stack.key())) {
        let source = stacks.iter().find(|other| moved.leaves(other.key()))?;
        let deploy = source.record.deploy()?;

        let is_same_app =
            deploy.app.as_ref().map(|app| &app.name) == config.app.as_ref().map(|app| &app.name);
        // If the old stack stays in the app and the input says nothing about an expiry, the user may be moving the
        // resource out to save it from the expiry.
        let is_meant_to_expire = source.reason().leaves() || config.expiry.is_some();
        if !is_same_app || !is_meant_to_expire {
            return None;
        }
        // A single permanent source is enough for the new stack to inherit no expiry.
        let source_expiry = deploy.expiry()?;
        latest_source_expiry = latest_source_expiry.max(Some(source_expiry));
    }

    // If the input sets an expiry too, the stack counts as an existing one, whose expiry can only be extended or
    // removed.
    let is_new = false;
    match config.expiry {
        Some(request) => {
            request.lifetime.expiry_after_deploy(latest_source_expiry, is_new, request.requested_at)
        }
        None => latest_source_expiry,
    }
}

/// Returns an error for each resource that is imported into an expiring stack, or moves there from a permanent stack.
pub fn refusals(stacks: &[&UnplannedStack], moves: &[Move]) -> Vec<Error> {
    let hint = "deploy with `--expire-in never` to remove the expiry, or put the resource into another stack";
    let mut errors = Vec::new();
    for stack in stacks.iter().filter(|stack| stack.stack.inputs.config.expires_at(&stack.record).is_some()) {
        let key = stack.key();
        for moved in moves.iter().filter(|moved| moved.enters(key) && !moved.leaves(key)) {
            if comes_from_expiring_stack(moved, stacks) {
                continue;
            }
            let from = &moved.from;
            let message = format!(
                "`{from}` cannot move to {key}, because that stack is set to expire, and the resource would then be \
                 destroyed with it"
            );
            errors.push(Error::new(Code::CannotMove, message).hint(hint));
        }

        // `existing` has the resources to import. One that is on record already belongs to the stack.
        for address in stack.existing.keys().filter(|address| stack.record.view(address).is_none()) {
            let message = format!(
                "{key} cannot adopt the existing resource `{address}`, because the stack is set to expire, and the resource \
                 would then be destroyed with it"
            );
            errors.push(Error::new(Code::CannotAdopt, message).hint(hint));
        }
    }
    errors
}

fn comes_from_expiring_stack(moved: &Move, stacks: &[&UnplannedStack]) -> bool {
    let mut sources = stacks.iter().filter(|stack| moved.leaves(stack.key()));
    sources.any(|source| source.record.deploy().is_some_and(|deploy| deploy.expires_at.is_some()))
}
