//! Finds the exports that a run [retires](cdkd_core::run::retirement), or keeps retired.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_aws::references::View;
use cdkd_core::Result;
use cdkd_core::references::export_state::{ReleasedExports, lock_of};
use cdkd_core::references::forecast::Forecast;
use cdkd_core::references::scan::Consumer;
use cdkd_core::run::resolve::UnplannedStack;

/// Tells each stack which of the exports that it gives up stay for others, and returns all of these. Without `is_asked`, only
/// those can stay that are retired already.
pub(crate) async fn decide(
    (invocation, view): (&Invocation, &View<'_>),
    is_asked: bool,
    forecast: &Forecast,
    stacks: &mut [UnplannedStack],
) -> Result<ReleasedExports> {
    let (released, mut found) = (forecast.released(), Vec::new());
    for stack in &*stacks {
        let (key, before) = (stack.key(), stack.record.retired());
        // An export that moves to another stack stays by itself.
        let may_stay = |name: &String| {
            (is_asked || before.contains_key(name)) && !forecast.will_export(&key.region, name)
        };
        let given_up: Vec<_> =
            released.iter().filter(|(owner, name)| lock_of(owner) == *key && may_stay(name)).collect();
        let names: Vec<String> = given_up.iter().map(|(_, name)| name.clone()).collect();
        let mut consumers = (Vec::new(), Vec::new());
        if !names.is_empty() {
            let of_cdkd = view.consumers(key, Some(&names)).await?.consumers;
            let in_proxy = if stack.record.proxy().exports { names } else { Vec::new() };
            consumers = (of_cdkd, invocation.cloudformation.importers(key, in_proxy).await?.consumers);
        }
        found.push((given_up, consumers));
    }
    // A stack that retires an export keeps resources, and with them its earlier imports. So one retirement may call for another.
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for (at, (_, (of_cdkd, of_cloudformation))) in found.iter().enumerate() {
            let leaves = |consumer: &Consumer| {
                let mut of_run = stacks.iter().filter(|other| *other.key() == lock_of(&consumer.key));
                of_run.any(|other| {
                    other.retire.is_empty() && !other.reads().exports.contains_key(&consumer.export)
                })
            };
            let mut importers: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for consumer in of_cdkd.iter().filter(|it| !leaves(it)).chain(of_cloudformation) {
                importers.entry(consumer.export.clone()).or_default().push(consumer.key.to_string());
            }
            if let Some(stack) = stacks.get_mut(at).filter(|stack| stack.retire != importers) {
                (stack.retire, has_changed) = (importers, true);
            }
        }
    }
    let retired = found.into_iter().zip(&*stacks).flat_map(|((given_up, _), stack)| {
        given_up.into_iter().filter(|(_, name)| stack.retire.contains_key(name)).cloned()
    });
    Ok(retired.collect())
}
