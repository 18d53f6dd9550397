//! A run does not wait until AWS has spread a new web distribution to all edge locations (rule P31).
//! This module says what is noted about such resources for the schedule that follows them, and what the
//! answers of Cloud Control mean for them.

use serde::{Deserialize, Serialize};

use crate::format::Format;
use crate::name::RecordKey;
use crate::provider::{Answer, Progress, Status};
use crate::state::Record;

/// The resources of a stack on which AWS still worked when the run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettlingStack {
    pub stack: String,
    pub region: String,
    pub resources: Vec<SettlingResource>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SettlingResource {
    pub logical_id: String,
    pub type_name: String,
    /// The token of the request with which Cloud Control creates the resource.
    pub request_token: String,
}

/// Returns the prefix of the keys of these documents in the state bucket.
pub fn folder(prefix: &str) -> String {
    format!("cdkd-settling/{prefix}/")
}

impl Format for SettlingStack {
    const VERSION: u64 = 1;
}

impl SettlingStack {
    /// Returns what a record says about such resources, or `None` if it has none.
    pub fn of(key: &RecordKey, record: &Record) -> Option<Self> {
        let resources: Vec<SettlingResource> = record
            .rows()
            .filter_map(|(logical_id, row)| {
                Some(SettlingResource {
                    request_token: row.settling()?.to_owned(),
                    logical_id: logical_id.to_owned(),
                    type_name: row.resource_type().to_owned(),
                })
            })
            .collect();
        let (stack, region) = (key.stack.to_string(), key.region.to_string());
        (!resources.is_empty()).then_some(Self { stack, region, resources })
    }

    pub fn key(&self, prefix: &str) -> String {
        format!("{}{}/{}.json", folder(prefix), self.region, self.stack)
    }
}

/// Whether AWS has finished a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// It still works on it, or does not answer at the moment.
    No,
    /// AWS refuses to tell, for example because a permission is missing.
    Unknown,
    Yes,
    Failed,
}

/// Returns what an answer about the request for a resource means.
pub fn settled(answer: &Answer<Progress>) -> Settled {
    match answer {
        Ok(Progress { status: Status::InProgress, .. }) => Settled::No,
        Ok(Progress { status: Status::Failed { .. }, .. }) => Settled::Failed,
        Ok(_) => Settled::Yes,
        // Cloud Control forgets a request after seven days.
        Err(refused) if refused.code == "RequestTokenNotFoundException" => Settled::Yes,
        Err(refused) if refused.may_pass() => Settled::No,
        Err(_) => Settled::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Code, Error};
    use crate::provider::Refused;
    use crate::state::Row;

    #[test]
    fn p31_what_is_noted_about_resources_that_settle_later() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let mut record = Record::new(&key);
        record.put_row("Bucket", Row::new("AWS::S3::Bucket", "b"));
        assert_eq!(SettlingStack::of(&key, &record), None);
        let mut row = Row::new("AWS::CloudFront::Distribution", "E1");
        row.set_settling(Some("token"));
        record.put_row("Site", row.clone());
        let noted = SettlingStack::of(&key, &record).unwrap();
        assert_eq!(noted.key("team"), "cdkd-settling/team/us-east-1/Web.json");
        assert_eq!(noted.resources.len(), 1);
        assert_eq!((&*noted.resources[0].logical_id, &*noted.resources[0].request_token), ("Site", "token"));
        row.set_settling(None);
        assert_eq!(row.settling(), None);
    }

    #[test]
    fn p31_when_a_resource_has_settled() {
        let event = |status: Status| {
            Ok(Progress {
                request_token: "t".into(),
                status,
                identifier: None,
                model: None,
                retry_after: None,
            })
        };
        let refused = |code: &str| {
            let error = Error::new(Code::ServiceUnavailable, code);
            let message = String::new();
            let throttled = code == "ThrottlingException";
            Err(Box::new(Refused { code: code.into(), message, throttled, unknown: false, error }))
        };
        let failed = Status::Failed { code: "NotStabilized".into(), message: String::new() };
        let table = [
            (event(Status::InProgress), Settled::No),
            (event(Status::Success), Settled::Yes),
            (event(failed), Settled::Failed),
            (refused("RequestTokenNotFoundException"), Settled::Yes),
            (refused("ThrottlingException"), Settled::No),
            (refused("AccessDeniedException"), Settled::Unknown),
        ];
        for (answer, expected) in table {
            assert_eq!(settled(&answer), expected, "{answer:?}");
        }
    }
}
