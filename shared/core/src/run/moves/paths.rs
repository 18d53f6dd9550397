//! Translates the construct paths in a mapping file of `--moves` into stack names and logical ids, for example
//! `Prod/Data/Table` into `Prod-Data.TableCD117FA1`. This happens before the moves are planned.
//!
//! Each entry of the file maps an old *location* to a new one:
//!
//! ```text
//! "Dev/Api/Jobs": "Dev/Data/Jobs"    becomes    "Dev-Api.JobsOld": "Dev-Data.JobsNew"    a resource moves
//! "Dev/Old": "Dev/New"               becomes    "Dev-Old": "Dev-New"                     a stack is renamed
//! "Dev/Api/Gone": "Dev/Data/Gone"    becomes    "Dev-Api.Gone": "Dev-Data.Gone"          no resource matches
//! ```
//!
//! A path that matches no resource becomes a location that no stack has. The rules for logical ids then decide
//! whether its entry is stale, and only gets a warning, or is a mistake that would delete a resource.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use crate::address::ResourceAddress;
use crate::assembly::manifests::constructs::without_default_child;
use crate::assembly::{SelectedStack, Selection};
use crate::input::moves::MoveResources;
use crate::name::RecordKey;

/// The stacks that are on record, each with the construct paths of its last deploy.
pub type DeployedPaths = BTreeMap<RecordKey, BTreeMap<ResourceAddress, String>>;

/// Returns the stacks whose last deploys may have the construct paths of the entries. The caller reads the paths of
/// these stacks, and passes them to `resolve` as `deployed`.
pub fn stacks_to_read(moves: &MoveResources, app: &Selection) -> BTreeSet<RecordKey> {
    let mut stacks = BTreeSet::new();
    for (from, to) in moves.environments.iter().flat_map(|environment| &environment.resources) {
        for path in [from, to].into_iter().filter(|location| is_path(location)) {
            stacks.extend(candidate_stacks(path, app));
        }
    }
    stacks
}

/// Rewrites all entries so that they have stack names and logical ids.
pub fn resolve(moves: &mut MoveResources, app: &Selection, deployed: &DeployedPaths) {
    let resolver = Resolver { app, deployed };

    for environment in &mut moves.environments {
        let entries = &environment.resources;
        let mut by_logical_id = BTreeMap::new();
        for (from, to) in entries {
            // A file may collect the moves of several deploys, and then only the last destination is in the app.
            // `take` ends a chain whose entries form a cycle.
            let chain = successors(Some(to), |location| entries.get(*location)).take(entries.len());
            let final_destination = chain.last().unwrap_or(to);

            let (resolved_from, resolved_to) = resolver.resolve_entry(from, to, final_destination);
            by_logical_id.insert(resolved_from, resolved_to);
        }
        environment.resources = by_logical_id;
    }
}

/// Whether one side of an entry is a construct path. The alternatives are `Stack.LogicalId` and a stack name.
fn is_path(location: &str) -> bool {
    location.contains('/')
}

/// Returns the stacks of the app that contain a path or are named by it, each with its construct path. The innermost
/// comes first.
fn enclosing_stacks<'a>(path: &str, app: &'a Selection) -> Vec<(&'a RecordKey, &'a String)> {
    let mut stacks = Vec::new();
    for (key, stack_path) in &app.stack_paths {
        let Some(rest) = path.strip_prefix(stack_path.as_str()) else { continue };
        if rest.is_empty() || rest.starts_with('/') {
            stacks.push((key, stack_path));
        }
    }
    stacks.sort_by_key(|(_, stack_path)| std::cmp::Reverse(stack_path.len()));
    stacks
}

/// Returns the stacks that may have had a construct path. Only stacks of this app qualify, because other apps may
/// have the same paths.
fn candidate_stacks(path: &str, app: &Selection) -> Vec<RecordKey> {
    let enclosing_stacks = enclosing_stacks(path, app);
    if !enclosing_stacks.is_empty() {
        return enclosing_stacks.into_iter().map(|(key, _)| key.clone()).collect();
    }

    // No stack of the app encloses the path. Its stack may have kept its name under another path, so all selected
    // stacks qualify. It may also have left the app, so each prefix of the path is tried as a default stack name.
    let mut candidate_stacks: Vec<RecordKey> = app.stacks.iter().map(SelectedStack::key).collect();
    let regions: BTreeSet<&str> = app.stacks.iter().map(|stack| stack.region.as_str()).collect();
    let parts: Vec<&str> = path.split('/').collect();
    for depth in 1..=parts.len() {
        let name = default_stack_name(&parts[..depth].join("/"));
        candidate_stacks.extend(regions.iter().filter_map(|region| RecordKey::parse(&name, region).ok()));
    }
    candidate_stacks
}

/// Returns the name that CDK gives to the stack at a path.
fn default_stack_name(path: &str) -> String {
    path.replace('/', "-").replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "")
}

struct Resolver<'r> {
    app: &'r Selection,
    deployed: &'r DeployedPaths,
}

impl Resolver<'_> {
    /// Returns both sides of an entry as `Stack.LogicalId`, or as stack names if the entry renames a whole stack.
    fn resolve_entry(&self, from: &str, to: &str, final_destination: &str) -> (String, String) {
        // The old path is expected in the last deploy, and the new one in the app. The other place is tried too,
        // because an entry may be reversed, or be one link in a chain of moves.
        let resolved_from = self.in_last_deploy(from).or_else(|| self.in_app(from));
        let resolved_to = self.in_app(to).or_else(|| self.in_last_deploy(to));

        let matches_no_resource = resolved_from.is_none() && resolved_to.is_none();
        let mentions_whole_stack =
            [from, to, final_destination].into_iter().any(|location| self.is_stack(location));
        if matches_no_resource && mentions_whole_stack {
            return (self.stack_name(from), self.stack_name(to));
        }

        (
            resolved_from.unwrap_or_else(|| self.unmatched_location(from, final_destination)),
            resolved_to.unwrap_or_else(|| self.unmatched_location(to, final_destination)),
        )
    }

    /// Whether a location names a whole stack, not a resource.
    fn is_stack(&self, location: &str) -> bool {
        if !is_path(location) {
            return !location.contains('.');
        }
        match enclosing_stacks(location, self.app).first() {
            Some((_, stack_path)) => *stack_path == location,
            None => self.deployed.keys().any(|key| key.stack.as_str() == default_stack_name(location)),
        }
    }

    /// Returns the name in AWS for a location that names a whole stack, by its construct path or by that name.
    fn stack_name(&self, location: &str) -> String {
        if !is_path(location) {
            return location.to_owned();
        }
        match self.app.stack_paths.iter().find(|(_, stack_path)| *stack_path == location) {
            Some((key, _)) => key.stack.to_string(),
            None => default_stack_name(location),
        }
    }

    /// Returns `Stack.LogicalId` for a construct path in the templates of the run. The result is `None` if `path` is no
    /// construct path, or matches no resource. A final `/Resource` or `/Default` is ignored.
    fn in_app(&self, path: &str) -> Option<String> {
        if !is_path(path) {
            return None;
        }
        for stack in &self.app.stacks {
            for (address, construct) in &stack.constructs {
                if construct.path == without_default_child(path) {
                    return Some(format!("{}.{address}", stack.name));
                }
            }
        }
        None
    }

    /// Returns `Stack.LogicalId` for a construct path in the last deploys of its `candidate_stacks`. Otherwise it works
    /// like `in_app`.
    fn in_last_deploy(&self, path: &str) -> Option<String> {
        if !is_path(path) {
            return None;
        }
        for key in candidate_stacks(path, self.app) {
            for (address, deployed_path) in self.deployed.get(&key).into_iter().flatten() {
                if deployed_path == without_default_child(path) {
                    return Some(format!("{}.{address}", key.stack));
                }
            }
        }
        None
    }

    /// Makes up a location for a path that matches no resource: its stack, and the rest of the path as the logical
    /// id. `final_destination` is where the chain of moves of its entry ends.
    fn unmatched_location(&self, path: &str, final_destination: &str) -> String {
        if !is_path(path) {
            return path.to_owned();
        }
        if let Some((key, stack_path)) = enclosing_stacks(path, self.app).first() {
            return format!("{}.{}", key.stack, path.get(stack_path.len() + 1..).unwrap_or_default());
        }

        // A stack that has left the app probably had a path of the same depth as the stack that gets its resources.
        let parts: Vec<&str> = path.split('/').collect();
        let depth = enclosing_stacks(final_destination, self.app)
            .first()
            .map_or(1, |(_, stack_path)| stack_path.split('/').count());
        let (stack_parts, resource_parts) = parts.split_at(depth.min(parts.len() - 1));
        format!("{}.{}", default_stack_name(&stack_parts.join("/")), resource_parts.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::assembly::description::{self, StackDescription};
    use crate::assembly::testing::request;

    fn key(name: &str) -> RecordKey {
        RecordKey::parse(name, request(&[]).region.as_str()).unwrap()
    }

    /// Resolves entries for a run of `Dev/Data`, which now has the queue that `Dev/Api` had. `Dev/Old` has left the app.
    fn resolved(entries: &Value) -> Value {
        let queue =
            json!({ "Type": "AWS::SQS::Queue", "Metadata": { "aws:cdk:path": "Dev/Data/Jobs/Resource" } });
        let template = json!({ "Resources": { "JobsNew": queue } });
        let stacks = [(key("Dev-Data"), StackDescription { template, ..StackDescription::default() })].into();
        let mut app = description::select(request(&[]), &stacks).unwrap();
        app.stack_paths = ["Dev/Api", "Dev/Data", "Prod/Api", "Prod/Data"]
            .map(|path| (key(&default_stack_name(path)), path.to_owned()))
            .into();

        let mut moves: MoveResources = serde_json::from_value(json!({ "resources": entries })).unwrap();
        let mut deployed = DeployedPaths::from([
            (key("Dev-Api"), [("JobsOld".into(), "Dev/Api/Jobs".to_owned())].into()),
            (key("Dev-Old"), [("Mail".into(), "Dev/Old/Mail".to_owned())].into()),
        ]);
        let read = stacks_to_read(&moves, &app);
        deployed.retain(|key, _| read.contains(key));

        resolve(&mut moves, &app, &deployed);
        json!(moves.environments[0].resources)
    }

    #[test]
    fn a_path_becomes_a_logical_id_or_a_place_that_no_stack_has() {
        let table = [
            (
                json!({ "Dev/Api/Jobs/Resource": "Dev/Data/Jobs/Resource" }),
                json!({ "Dev-Api.JobsOld": "Dev-Data.JobsNew" }),
            ),
            (
                json!({ "Dev-Api.A": "Dev/Data/Jobs", "Dev/Old/Mail": "Dev-Data.B" }),
                json!({ "Dev-Api.A": "Dev-Data.JobsNew", "Dev-Old.Mail": "Dev-Data.B" }),
            ),
            (
                json!({ "Dev/Api/Gone/Resource": "Dev/Data/Gone/Resource" }),
                json!({ "Dev-Api.Gone/Resource": "Dev-Data.Gone/Resource" }),
            ),
            (
                json!({ "Prod/Api/Jobs/Resource": "Prod/Data/Jobs/Resource" }),
                json!({ "Prod-Api.Jobs/Resource": "Prod-Data.Jobs/Resource" }),
            ),
            (
                json!({ "Dev/Api/Jobs": "Dev/Between/Jobs", "Dev/Between/Jobs": "Dev/Data/Jobs" }),
                json!({ "Dev-Api.JobsOld": "Dev-Between.Jobs", "Dev-Between.Jobs": "Dev-Data.JobsNew" }),
            ),
            (
                json!({ "Dev/First": "Dev/Second", "Dev/Second": "Dev/Data" }),
                json!({ "Dev-First": "Dev-Second", "Dev-Second": "Dev-Data" }),
            ),
            (json!({ "Dev/Old": "Dev/Gone" }), json!({ "Dev-Old": "Dev-Gone" })),
            // The mapping refuses these two, because they mix a resource and a stack.
            (json!({ "Dev/Api/Jobs": "New" }), json!({ "Dev-Api.JobsOld": "New" })),
            (json!({ "Api.Old": "New" }), json!({ "Api.Old": "New" })),
        ];
        for (entries, expected) in table {
            assert_eq!(resolved(&entries), expected, "{entries}");
        }
    }
}
