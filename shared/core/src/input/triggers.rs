//! The alarms that make a deploy roll back.
//!
//! Source of the limits: AWS CloudFormation API Reference, `RollbackConfiguration`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::forms;
use crate::arn::Arn;
use crate::error::Result;
use crate::name::Region;

const MAX_ALARMS: usize = 5;
const MAX_MONITORING_MINUTES: u32 = 180;

/// The alarms that a deploy watches, and how long it goes on doing so after its stacks are deployed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RollbackTriggers {
    /// The ARNs of metric alarms or composite alarms.
    pub alarm_arns: Vec<String>,
    pub monitoring_time_minutes: u32,
}

impl RollbackTriggers {
    /// Refuses what CloudFormation does not take.
    pub fn check(&self) -> Result<()> {
        if self.alarm_arns.len() > MAX_ALARMS
            || self.alarm_arns.iter().any(|arn| parse_alarm_arn(arn).is_none())
        {
            let expected = format!("a list of at most {MAX_ALARMS} ARNs of CloudWatch alarms");
            return Err(forms::DEPLOY.wrong_field("rollbackTriggers.alarmArns", &expected));
        }
        if self.monitoring_time_minutes > MAX_MONITORING_MINUTES {
            let expected = format!("at most {MAX_MONITORING_MINUTES}");
            return Err(forms::DEPLOY.wrong_field("rollbackTriggers.monitoringTimeMinutes", &expected));
        }
        Ok(())
    }

    /// Returns `None` if there is no alarm to watch.
    pub fn if_any_alarm(self) -> Option<Self> {
        (!self.alarm_arns.is_empty()).then_some(self)
    }

    /// Combines the triggers of several stacks into those of their run: all alarms, for the longest time.
    pub fn combine(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut together = Self::default();
        for triggers in all {
            together.alarm_arns.extend(triggers.alarm_arns);
            together.monitoring_time_minutes =
                together.monitoring_time_minutes.max(triggers.monitoring_time_minutes);
        }
        together.alarm_arns.sort();
        together.alarm_arns.dedup();
        together.if_any_alarm()
    }
}

/// Returns the region and the name of an alarm.
pub fn parse_alarm_arn(arn: &str) -> Option<(Region, &str)> {
    let arn = Arn::parse(arn)?;
    let name = arn.resource.strip_prefix("alarm:")?;
    if arn.service != "cloudwatch" || name.is_empty() {
        return None;
    }
    Some((arn.parsed_region()?, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn triggers(names: &[&str], monitoring_time_minutes: u32) -> RollbackTriggers {
        let arn = |name| format!("arn:aws:cloudwatch:eu-west-1:111122223333:alarm:{name}");
        RollbackTriggers { alarm_arns: names.iter().map(arn).collect(), monitoring_time_minutes }
    }

    #[test]
    fn the_limits_are_those_of_cloudformation() {
        assert!(triggers(&["a", "b:c", "d", "e", "f"], 180).check().is_ok());
        let wrong = RollbackTriggers { alarm_arns: vec!["errors".into()], ..RollbackTriggers::default() };
        for refused in [triggers(&["a"; 6], 0), triggers(&["a"], 181), triggers(&[""], 0), wrong] {
            assert!(refused.check().is_err(), "{refused:?}");
        }
    }

    #[test]
    fn a_run_watches_the_alarms_of_all_stacks_for_the_longest_time() {
        let all = [triggers(&["b"], 5), triggers(&["a", "b"], 2)];
        assert_eq!(RollbackTriggers::combine(all), Some(triggers(&["a", "b"], 5)));
        assert_eq!(RollbackTriggers::combine([triggers(&[], 5)]), None);
    }
}
