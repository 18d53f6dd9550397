//! Shared code for creating the children of an API, such as methods and deployments, directly in API Gateway.
//!
//! If the response to a create is lost, the create is sent again, and must not make a duplicate. These types have
//! neither tags nor client tokens. So the repeated create finds the resource of the first try in one of two ways:
//!
//! - A resource, a method or a route has a unique *place* in its API, such as `GET /users`. Its create is sent only if
//!   that place was vacant (see [`super::children`]). So a matching resource in that place comes from the first try.
//!   `create_in_place` does this.
//! - A deployment or an integration can exist many times with the same properties. It gets a *mark*, `cdkd:token=…`, at
//!   the end of its description until the journal has its id. `MarkedType` does this.
//!
//! Source: Amazon API Gateway API Reference, versions 1 and 2.

use serde_json::{Map, Value, json};

use super::{Action, Calls, MARK, OrStop, Refusal, Stop, Timeout, handler_code, items, made_by_others, text};
use crate::resource_types::Service;

/// How long a create waits for a busy API. It is as long as a throttled call is retried.
pub(super) const BUSY_TIMEOUT: Timeout = Timeout {
    minutes: 10,
    message: "API Gateway kept rejecting further changes for 10 minutes; try again later",
};

/// The error codes for a resource that does not exist.
pub(super) const GONE: &[&str] = &["NotFoundException"];

/// The most characters of a description that leave room for the mark.
const LONGEST_DESCRIPTION: usize = 990;

/// Whether API Gateway has refused a create because the resource exists. It uses the same code for concurrent changes
/// of one API, so the message decides.
pub(super) fn is_taken(refusal: &Refusal) -> bool {
    refusal.code == "ConflictException" && refusal.message.contains("already")
}

/// Whether API Gateway has refused a request only for the moment, because of throttling or because another change of
/// the same API is under way.
pub(super) fn is_busy(refusal: &Refusal) -> bool {
    handler_code(refusal) == "Throttling" || refusal.message.contains("concurrent modification")
}

/// Sends a create for a place that was vacant, and returns the resource. `lifecycle/create/mod.rs` has checked the vacancy
/// before the first try.
///
/// For example, `PutMethod` succeeds, its response is lost, and the repeat is refused because the method exists.
/// `find_own` then looks for the method of the earlier try. Somebody else may have taken the place meanwhile, so
/// `find_own` has to check the content of what it finds.
pub(super) fn create_in_place(
    calls: &mut Calls<'_>,
    action: Action,
    input: Value,
    find_own: impl FnOnce(&mut Calls<'_>) -> OrStop<Option<Value>>,
) -> OrStop<Value> {
    let refusal = match calls.call_or_refusal(action, input)? {
        Ok(created) => return Ok(created),
        Err(refusal) => refusal,
    };

    if calls.may_hide_earlier_try(&refusal)
        && let Some(from_earlier_try) = find_own(calls)?
    {
        return Ok(from_earlier_try);
    }
    Err(if is_taken(&refusal) { made_by_others() } else { Stop::Refused(refusal) })
}

/// The requests for a type that has its mark in its description.
pub(super) struct MarkedType {
    pub list: Action,
    pub create: Action,
    /// The update that sets the description, and so removes the mark.
    pub remove_mark: Action,
    /// The fields of a response with the id and with the description.
    pub id_field: &'static str,
    pub description_field: &'static str,
    /// Returns the parameters that name the API of a resource with these properties.
    pub api_parameters: fn(&Value) -> Value,
    /// Returns the parameters that give the resource with this id the description of its properties.
    pub remove_mark_parameters: fn(&Value, &str) -> Value,
    /// Returns the identifier for Cloud Control of the resource with this id.
    pub identifier: fn(&Value, &str) -> String,
}

impl MarkedType {
    /// Creates a resource unless an earlier try has done so, and returns its id. `input` has the parameters of the
    /// create. If the description is too long to take the mark, the create goes to Cloud Control.
    ///
    /// A create takes at least one poll. At first this function creates the resource with the mark, and stops so that
    /// the journal gets a checkpoint with the id. Each poll runs this function again, skips the create, and tries to
    /// remove the mark.
    pub(super) fn create(
        &self,
        calls: &mut Calls<'_>,
        properties: &Value,
        mut input: Value,
    ) -> OrStop<String> {
        let description = text(properties, "Description");
        if description.len() > LONGEST_DESCRIPTION {
            return Err(Stop::ByCloudControl);
        }
        let marked_description = format!("{description} {MARK}={}", calls.task.mark).trim_start().to_owned();
        input[self.description_field] = json!(marked_description);

        // The first closure begins the create, and returns the id. The second says whether the create has ended.
        calls.begin_and_wait(
            BUSY_TIMEOUT,
            |calls| self.find_or_create(calls, properties, input, &marked_description),
            |calls, id| {
                calls.created_id = Some((self.identifier)(properties, id));
                self.try_remove_mark(calls, properties, id)
            },
        )
    }

    /// Returns the id of the resource that an earlier try has marked, or else that of a new one.
    fn find_or_create(
        &self,
        calls: &mut Calls<'_>,
        properties: &Value,
        input: Value,
        marked_description: &str,
    ) -> OrStop<String> {
        if calls.task.is_repeat {
            let existing = list(calls, self.list, (self.api_parameters)(properties))?;
            let from_earlier_try =
                existing.iter().find(|item| item[self.description_field] == marked_description);
            if let Some(resource) = from_earlier_try {
                return Ok(text(resource, self.id_field).to_owned());
            }
        }

        let created = calls.call(self.create, input)?;
        Ok(text(&created, self.id_field).to_owned())
    }

    /// Removes the mark, by giving the new resource the description from its template. Returns false if the next poll
    /// has to try again.
    fn try_remove_mark(&self, calls: &mut Calls<'_>, properties: &Value, id: &str) -> OrStop<bool> {
        // Without a checkpoint, the journal does not have the id yet. If the function died now, a repeated create could
        // find the resource only by its mark. So the mark stays until the first poll.
        if calls.task.checkpoint.is_none() {
            return Ok(false);
        }

        match calls.call_or_refusal(self.remove_mark, (self.remove_mark_parameters)(properties, id))? {
            Ok(_) => Ok(true),
            Err(refusal) if is_busy(&refusal) => Ok(false),
            // A role may be allowed to create the resource but not to update it, because a create through Cloud Control
            // needs no update. The mark then stays in the description, and does no harm.
            Err(refusal) if handler_code(&refusal) == "AccessDenied" => Ok(true),
            Err(refusal) => Err(Stop::Refused(refusal)),
        }
    }
}

/// Returns the items on all pages of a listing. Version 1 (REST APIs) and version 2 of API Gateway have different names
/// for the fields of a page.
pub(super) fn list(calls: &mut Calls<'_>, action: Action, mut input: Value) -> OrStop<Vec<Value>> {
    let (list_field, token_field) = if action.service() == Service::ApiGateway {
        input["limit"] = json!(500);
        ("items", "position")
    } else {
        // Version 2 takes the page size as a string.
        input["MaxResults"] = json!("500");
        ("Items", "NextToken")
    };

    let mut all_items = Vec::new();
    loop {
        let page = calls.call(action, input.clone())?;
        all_items.extend(items(&page, list_field));
        match text(&page, token_field) {
            "" => return Ok(all_items),
            next_token => input[token_field] = json!(next_token),
        }
    }
}

/// Converts properties to the parameters of API Gateway version 1 (REST APIs), whose names begin with small letters.
/// The keys of maps stay as they are.
pub(super) fn parameters(properties: Map<String, Value>) -> Map<String, Value> {
    let mut parameters = Map::new();
    for (mut name, value) in properties {
        if let Some(initial) = name.get_mut(..1) {
            initial.make_ascii_lowercase();
        }
        parameters.insert(name, value);
    }
    parameters
}
