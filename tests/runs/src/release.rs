//! Gives stacks back to CloudFormation with the client library, in the order of `cdkdctl release`.

use cdkd_client::{Client, Error};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_core::release::Deployed;
use serde_json::json;

use crate::aws::{REGION, account, http, parsed};
use crate::run::{Failure, Intent, Run};

pub async fn release(intent: Intent, alone: bool) -> Run {
    account().tell(|| format!("cdkdctl release {:?}", intent.stacks));
    let mut run = Run { intent, ..Run::default() };
    if let Err(error) = Box::pin(steps(&mut run, alone)).await {
        run.failure =
            Some(Failure { code: error.code.clone(), message: error.message.clone(), ..Failure::default() });
    }
    account().tell(|| format!("cdkdctl release ends: {:?}", run.failure));
    run
}

async fn steps(run: &mut Run, alone: bool) -> Result<(), Error> {
    let client = Client::from_config(&http::config()).await?;
    let keys: Vec<_> = run
        .intent
        .stacks
        .iter()
        .map(|name| RecordKey::new(parsed(&name.to_string()), parsed(REGION)))
        .collect();
    let mut plans = Vec::new();
    let mut on_record = Vec::new();
    let mut has_consumers = false;
    for key in &keys {
        plans.extend(client.plan_release(key).await?);
        if client.record(key).await.is_err() {
            continue;
        }
        on_record.push(&key.stack);
        for consumer in client.consumers(key).await?.0 {
            let root = RecordKey::parse(consumer.stack.split('~').next().unwrap_or_default(), REGION)?;
            let own = RecordKey::parse(&consumer.stack, REGION)?;
            has_consumers |= !keys.contains(&root) && client.record(&own).await.is_ok();
        }
    }
    if has_consumers && !alone {
        return Err(cdkd_core::Error::new(
            Code::StackHasActiveImportsError,
            "other stacks import from these",
        )
        .into());
    }
    for need in plans
        .iter()
        .filter_map(|plan| Deployed::from_template(&plan.template))
        .flat_map(|deployed| deployed.needs)
    {
        if !keys.contains(&need) && client.record(&need).await.is_ok() {
            return Err(
                cdkd_core::Error::new(Code::CannotRelease, format!("{need} would stay with cdkd")).into()
            );
        }
    }
    run.abandoned =
        plans.iter().flat_map(|plan| &plan.abandoned).map(|old| old.physical_id.clone()).collect();
    client.import_stacks(&Vec::from_iter(&plans), |_| {}).await?;
    run.intent.input =
        json!({ "stacks": on_record, "region": REGION, "retainAll": true, "handOver": has_consumers });
    if !on_record.is_empty() {
        run.failure = Run::execute(run.intent.clone()).await.failure;
    }
    if run.failure.is_none() {
        // Stacks import only from those before them.
        for key in &keys {
            client.finish_release(key, &[]).await?;
        }
    }
    Ok(())
}
