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
    let (released, mut retired, mut all) = (forecast.released(), ReleasedExports::new(), Vec::new());
    for stack in &*stacks {
        let (key, before) = (stack.key(), stack.record.retired());
        // An export that moves to another stack stays by itself.
        let may_stay = |name: &String| {
            (is_asked || before.contains_key(name)) && !forecast.will_export(&key.region, name)
        };
        let given_up: Vec<_> =
            released.iter().filter(|(owner, name)| lock_of(owner) == *key && may_stay(name)).collect();
        let names: Vec<String> = given_up.iter().map(|(_, name)| name.clone()).collect();
        let mut importers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        if !names.is_empty() {
            let leaves = |consumer: &Consumer| {
                let mut of_run = stacks.iter().filter(|other| *other.key() == lock_of(&consumer.key));
                of_run.any(|other| !other.reads().exports.contains_key(&consumer.export))
            };
            let of_cdkd = view.consumers(key, Some(&names)).await?.without(leaves);
            let in_proxy = if stack.record.proxy().exports { names } else { Vec::new() };
            let of_cloudformation = invocation.cloudformation.importers(key, in_proxy).await?;
            for consumer in of_cdkd.consumers.into_iter().chain(of_cloudformation.consumers) {
                importers.entry(consumer.export).or_default().push(consumer.key.to_string());
            }
        }
        retired.extend(given_up.into_iter().filter(|(_, name)| importers.contains_key(name)).cloned());
        all.push(importers);
    }
    for (stack, importers) in stacks.iter_mut().zip(all) {
        stack.retire = importers;
    }
    Ok(retired)
}
