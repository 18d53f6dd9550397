//! `watch` looks at the alarms of a deploy once. The state machine waits between the looks.

use cdkd_aws::clients::alarms;
use cdkd_aws::edge::CaughtError;
use cdkd_aws::{Invocation, settings};
use cdkd_core::Result;
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::watch::{AlarmRollback, pause};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    /// When the monitoring time ends, as the first look has said.
    until: Option<i64>,
}

#[derive(Serialize)]
pub(crate) struct Watched {
    until: i64,
    /// The seconds until the next look, or 0 if there is none.
    wait: i64,
    /// The error of the run, or null if all alarms are quiet.
    error: Option<CaughtError>,
}

pub(crate) async fn watch(Payload { run, until }: Payload, invocation: &Invocation) -> Result<Watched> {
    let (documents, now) = (invocation.runs.documents(&run), settings::now());
    let (config, prepared) = futures::try_join!(documents.read::<RunConfig>(), documents.read::<Prepared>())?;
    let task = config.deploy()?;
    let triggers = task.guards.triggers.clone().unwrap_or_default();
    let until = until.unwrap_or(now + i64::from(triggers.monitoring_time_minutes) * 60_000);
    let Some(trouble) = alarms::trouble(invocation, &triggers, prepared.watched_since).await? else {
        return Ok(Watched { until, wait: pause(now, until), error: None });
    };
    // The rollback gets in line while this run has the stacks, so it takes place even if this run dies now.
    let rollback = task.options.rollback.then(|| AlarmRollback::of(&run, &task.options));
    if let Some((run, rollback)) = &rollback {
        invocation.runs.documents(run).write(rollback).await?;
        invocation.aws.executions.start(&invocation.settings.region, &run.execution, &rollback.input).await?;
    }
    let error = trouble.after_deploy(&task.options, rollback.as_ref().map(|(run, _)| run.execution.as_str()));
    Ok(Watched { until, wait: 0, error: Some(CaughtError::from(&error)) })
}
