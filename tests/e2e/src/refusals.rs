//! Checks of runs that are refused: what their errors say, and that they have changed nothing.

use serde_json::Value;

use crate::app::App;
use crate::references::index_follows;
use crate::run::Run;
use crate::world::World;

/// Expects that message and hint of a cause contain these texts.
#[track_caller]
pub fn says(cause: &Value, parts: &[&str]) {
    let text = format!("{} {}", cause["message"], cause["hint"]).replace('\\', "");
    for part in parts {
        assert!(text.contains(part), "no `{part}` in {cause}");
    }
}

/// Destroys a producer, and expects a refusal that leaves its record and its exports as they were.
#[track_caller]
pub fn destroy_refused(world: &World, stack: &str, exports: &[&str], code: &str) -> Value {
    let before = world.picture(stack);
    let run = world.try_destroy(&[stack]);
    refused_with_exports_kept(world, &run, stack, exports, &before, code)
}

/// Deploys a producer, and expects a refusal that leaves its record and its exports as they were.
#[track_caller]
pub fn deploy_refused(
    world: &World,
    app: impl Into<App>,
    stack: &str,
    exports: &[&str],
    code: &str,
) -> Value {
    let before = world.picture(stack);
    let run = world.try_deploy(app);
    refused_with_exports_kept(world, &run, stack, exports, &before, code)
}

/// Expects that a run was refused and left the record of a producer, and its exports in the index, as they were.
#[track_caller]
pub fn refused_with_exports_kept(
    world: &World,
    run: &Run,
    stack: &str,
    exports: &[&str],
    before: &Value,
    code: &str,
) -> Value {
    let cause = run.refused(code);
    assert_eq!(world.picture(stack), *before, "{code}");
    index_follows(world, stack, exports);
    world.check_put_down(stack);
    for row in cause["details"]["stacks"].as_array().into_iter().flatten() {
        assert!(matches!(row["outcome"].as_str(), Some("failed" | "notStarted")), "{cause}");
    }
    cause
}

/// Runs a state machine, and expects that it refuses before it writes to the state bucket or calls Cloud
/// Control.
#[track_caller]
pub fn refused_before_any_write(
    world: &World,
    machine: &str,
    input: &Value,
    code: &str,
    parts: &[&str],
) -> Value {
    let mark = world.mark();
    let cause = refused_with_hint(&world.run(machine, input), code, parts);
    assert_eq!(
        world.writes(mark, world.aws.state_bucket()),
        [""; 0],
        "{code}: the state bucket was written to"
    );
    assert_eq!(world.cloud_control(mark), 0, "{code}: Cloud Control was called");
    cause
}

/// Expects a refusal with this code that contains all these texts and gives a hint.
#[track_caller]
pub fn refused_with_hint(run: &Run, code: &str, parts: &[&str]) -> Value {
    let cause = run.refused(code);
    check_hint(&cause, code, parts);
    cause
}

/// Expects that a cause contains these texts, and says what to do.
#[track_caller]
pub fn check_hint(cause: &Value, code: &str, parts: &[&str]) {
    says(cause, parts);
    // The messages of these errors say what is right, so they need no hint.
    let is_told =
        ["InvalidInput", "InvalidTemplate", "UnresolvedReference", "CircularDependency"].contains(&code);
    assert!(is_told || cause["hint"].as_str().is_some_and(|hint| !hint.is_empty()), "no hint in {cause}");
}

impl World {
    /// Expects that no resource, record or index has changed since a mark. Locks may have been taken and
    /// removed.
    #[track_caller]
    pub fn check_nothing_changed(&self, mark: u64) {
        assert_eq!(self.mutations(mark), [""; 0], "a resource was changed");
        let writes = self.writes(mark, self.aws.state_bucket());
        let records: Vec<&String> = writes
            .iter()
            .filter(|write| write.ends_with("/state.json") || write.contains("/_index/"))
            .collect();
        assert!(records.is_empty(), "{records:?}");
    }
}
