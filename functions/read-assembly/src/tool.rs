//! Finds the stacks that a run takes over from a newer version of the cdkd command line tool.

use cdkd_aws::Invocation;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::StackRef;
use cdkd_core::state::conversion;
use cdkd_core::{Code, Error, NextCommand, Result};

/// Returns those of the stacks whose records have to be converted. Refuses them if that is not possible, or if CloudFormation
/// has others of the run.
pub(crate) async fn to_convert(
    invocation: &Invocation,
    names: &[String],
    region: &Region,
) -> Result<Vec<StackRef>> {
    let checks = names.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        let tree = invocation.state.other_records().tree(&key, &[]).await?;
        let newer = tree.to_convert(&key);
        let account = &invocation.settings.account;
        Error::collect(newer.iter().map(|(key, loaded)| conversion::convert(account, key, &loaded.record)))?;
        Ok::<_, Error>((!newer.is_empty(), key))
    });
    let (newer, others): (Vec<_>, Vec<_>) =
        try_concurrently(UNLIMITED, checks).await?.into_iter().partition(|(is, _)| *is);
    if !newer.is_empty() {
        for (_, key) in &others {
            // An earlier run may have converted it.
            let is_on_record = invocation.state.records().read(key).await?.is_some();
            if !is_on_record || invocation.cloudformation.has_resources(region, key.stack.as_str()).await? {
                let message = format!(
                    "{key} cannot be adopted with the other stacks that you named: they were deployed by the separate tool `cdkd` \
                     (npm), and {key} was not"
                );
                return Err(Error::new(Code::CannotAdopt, message).hint(format!(
                    "adopt it with a separate command: \
                    {}",
                    NextCommand::adopt([key])
                )));
            }
        }
    }
    Ok(newer.iter().map(|(_, key)| key.into()).collect())
}

/// Says what becomes of a stack.
pub(crate) fn notice(stack: &StackRef) -> String {
    format!(
        "{} is adopted from the separate tool `cdkd` (npm), which must not deploy it any more; its resources do not change",
        stack.key()
    )
}
