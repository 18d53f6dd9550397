//! Finds the stacks that an app once had and no longer has. A plan lists them, and a deploy with `prune` destroys them.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::name::RecordKey;
use cdkd_core::run::steps::prepare::protection;
use cdkd_core::{Error, Result};

use crate::former::FormerStacks;

/// Says which stacks have left, and adds those that are pruned. Returns the reasons for which they must not be.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
    former: &mut FormerStacks,
) -> Result<Vec<Error>> {
    let Some(name) = input.app_name.as_ref().filter(|_| input.prune || input.options.dry_run) else {
        return Ok(Vec::new());
    };
    // A stack without an environment goes to the region of the run. So a name that the app has counts in every region.
    let present: BTreeSet<_> = selection.app.iter().map(|key| key.stack.clone()).collect();
    let extracts = View::new(invocation).all_extracts().await?;
    let of_app = extracts
        .iter()
        .flat_map(|region| region.iter())
        .filter(|(_, it)| it.is_ok_and(|it| it.app.as_ref() == Some(name)));
    let left =
        of_app.map(|(key, _)| key).filter(|key| !present.contains(&key.stack) && !former.keys.contains(*key));
    let mut pruned = Vec::new();
    for key in left {
        let Some(record) = invocation.state.records().tree(key, &[]).await?.merged() else { continue };
        let Some(app) = record.deploy().and_then(|deploy| deploy.app).filter(|app| app.name == *name) else {
            continue;
        };
        let of_stage =
            selection.stacks.iter().filter(|it| it.stage == app.stage && !former.keys.contains(&it.key()));
        let of_stage: BTreeSet<RecordKey> = of_stage.map(SelectedStack::key).collect();
        let fate = if of_stage.is_empty() {
            format!(
                "it stays, because no stack of its stage is deployed; `cdkdctl destroy {}` destroys it",
                key.stack
            )
        } else if input.prune {
            pruned.push((key.clone(), record, of_stage));
            "it is destroyed".to_owned()
        } else {
            "`--prune` destroys it".to_owned()
        };
        selection.notices.push(format!("the app `{name}` no longer has {key}: {fate}"));
    }
    let hint = "put the stack back into the app, and deploy it once with `terminationProtection: false`";
    let refusals = pruned
        .iter()
        .filter_map(|(key, record, _)| protection(key, record))
        .map(|it| it.hint(hint))
        .collect();
    former.prune(invocation, selection, pruned).map(|()| refusals)
}
