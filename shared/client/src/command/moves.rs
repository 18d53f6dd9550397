//! Reads the values of `--moves`. A mapping file may name resources by their construct paths, and the run needs logical ids.

use std::collections::BTreeMap;
use std::path::Path;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::Selection;
use cdkd_core::assembly::constructs::shortened;
use cdkd_core::input::moves::{Environment, MoveResources};
use cdkd_core::name::{RecordKey, Region};

use crate::settings::{read_json, unusable};

/// Combines the values of `--moves`.
pub fn read(given: &[String]) -> Result<Option<MoveResources>> {
    let mut all =
        MoveResources { auto: given.iter().any(|value| value == "auto"), ..MoveResources::default() };
    for file in given.iter().filter(|value| *value != "auto").map(Path::new) {
        let form = r#"it must have the form {"environments": [{"account", "region", "resources": {"Stack.OldId": "Stack.NewId"}}]}"#;
        let listed: MoveResources =
            serde_json::from_value(read_json(file)?).map_err(|_| unusable(file, form))?;
        all.auto |= listed.auto;
        all.environments.extend(listed.environments);
    }
    Ok((all != MoveResources::default()).then_some(all))
}

fn is_path(place: &str) -> bool {
    place.contains('/')
}

pub fn has_paths(moves: &MoveResources) -> bool {
    let mut entries = moves.environments.iter().flat_map(|environment| &environment.resources);
    entries.any(|(from, to)| is_path(from) || is_path(to))
}

/// Replaces construct paths by stacks and logical ids. `app` has all stacks of the account.
pub async fn resolve_paths(moves: &mut MoveResources, app: &Selection, client: &Client) -> Result<()> {
    for environment in &mut moves.environments {
        let mut resolved = BTreeMap::new();
        for (from, to) in &environment.resources {
            if !is_path(from) && !is_path(to) {
                resolved.insert(from.clone(), to.clone());
            } else if environment.account.as_ref().is_none_or(|account| *account == client.account) {
                resolved.extend(resolve(environment, from, app, client).await?);
            }
        }
        environment.resources = resolved;
    }
    Ok(())
}

/// Resolves one entry. Returns `None` if its move was made already, or there is nothing to move.
async fn resolve(
    environment: &Environment,
    from: &str,
    app: &Selection,
    client: &Client,
) -> Result<Option<(String, String)>> {
    let entries = &environment.resources;
    if let Some(renamed) = app.stacks.iter().find(|stack| stack.display_name == entries[from]) {
        // The app no longer knows the old stack, so that has the name which CDK makes of its path.
        return Ok(Some((from.replace('/', "-"), renamed.name.to_string())));
    }
    // A file may collect the moves of several deploys.
    let mut chain = std::iter::successors(entries.get(from), |place| entries.get(*place)).take(entries.len());
    let Some((key, logical_id)) = chain.find_map(|place| in_app(environment, place, app)) else {
        return Err(unknown(&entries[from], "of the app"));
    };
    let to = format!("{}.{logical_id}", key.stack);
    if !is_path(from) {
        return Ok(Some((from.to_owned(), to)));
    }
    for candidate in candidates(from, app, &key.region) {
        let deployed = match client.resources(&candidate).await {
            Err(error) if error.is(Code::StackNotFound) => continue,
            deployed => deployed?,
        };
        if let Some(found) =
            deployed.iter().find(|resource| resource.path.as_deref() == Some(shortened(from)))
        {
            return Ok(Some((format!("{}.{}", candidate.stack, found.logical_id), to)));
        }
    }
    // A mistyped path must not let the deploy delete the resource, and create an empty one.
    match client.resources(&key).await {
        Ok(deployed) if deployed.iter().any(|resource| resource.logical_id == logical_id) => Ok(None),
        Err(error) if !error.is(Code::StackNotFound) => Err(error),
        _ => Err(unknown(from, "that is deployed")),
    }
}

/// Returns the stack and the logical id for a place in the app, in either form.
fn in_app(environment: &Environment, place: &str, app: &Selection) -> Option<(RecordKey, String)> {
    let is_in_region = |region: &Region| {
        environment.region.as_ref().is_none_or(|own| own.eq_ignore_ascii_case(region.as_str()))
    };
    app.stacks.iter().filter(|stack| is_in_region(&stack.region)).find_map(|stack| {
        let logical_id = if is_path(place) {
            stack.constructs.iter().find(|(_, construct)| construct.path == shortened(place))?.0
        } else {
            place
                .strip_prefix(stack.name.as_str())?
                .strip_prefix('.')
                .filter(|id| stack.has_resource(&(*id).into()))?
        };
        Some((stack.key(), logical_id.to_owned()))
    })
}

/// Returns the stacks that may have a construct path. Other apps may have the same paths, so only the stacks of this one count. If it
/// no longer has the stack, that has the name which CDK makes of its path.
fn candidates(path: &str, app: &Selection, region: &Region) -> Vec<RecordKey> {
    let is_owner =
        |display_name: &str| path.strip_prefix(display_name).is_some_and(|rest| rest.starts_with('/'));
    let of_app = app.stacks.iter().filter(|stack| stack.region == *region);
    let (owners, others): (Vec<_>, Vec<_>) = of_app.partition(|stack| is_owner(&stack.display_name));
    if !owners.is_empty() {
        return owners.iter().map(|stack| stack.key()).collect();
    }
    let names = path.match_indices('/').filter_map(|(end, _)| Some(path.get(..end)?.replace('/', "-")));
    let former = names.filter_map(|name| RecordKey::parse(&name, region.as_str()).ok());
    // A stack may have kept its name under another path.
    others.iter().map(|stack| stack.key()).chain(former).collect()
}

fn unknown(place: &str, which: &str) -> Error {
    Error::of(Code::CannotMove, format!("a move names `{place}`, which is no resource {which}")).hint(
        "`cdkdctl resources STACK -v` lists paths and logical ids; an entry may also be `Stack.LogicalId`",
    )
}
