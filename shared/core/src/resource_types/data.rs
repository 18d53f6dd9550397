//! Says whether deleting a resource loses data. `data.txt` lists the types that are known to hold none, and every other
//! type counts as stateful. What the delete of a custom resource does depends on its handler, which `handlers` judges.
//!
//! The protection against data loss, rollbacks and the retries of failed deletes depend on these answers.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::handlers::is_custom;

pub(crate) const LOG_GROUP: &str = "AWS::Logs::LogGroup";

/// Whether a type is stateless, by its service and its name.
static VERDICTS: LazyLock<HashMap<(&str, &str), bool>> = LazyLock::new(|| {
    let mut verdicts = HashMap::new();
    for line in include_str!("data.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        if let (Some(verdict), Some(service)) = (words.next(), words.next()) {
            verdicts.extend(words.map(|name| ((service, name), verdict == "stateless")));
        }
    }
    verdicts
});

fn verdict(type_name: &str) -> Option<bool> {
    let service_and_name = type_name.strip_prefix("AWS::")?.split_once("::")?;
    VERDICTS.get(&service_and_name).copied()
}

/// Whether it is known that the delete of any resource of a type loses nothing.
pub(crate) fn is_stateless(type_name: &str) -> bool {
    verdict(type_name) == Some(true)
}

/// Whether a type counts as stateful only because nobody has decided about it.
pub fn is_undecided(type_name: &str) -> bool {
    holds_data(type_name) && verdict(type_name).is_none()
}

/// Whether a resource of a type may hold data. A custom resource has none of its own, and the resources of a nested
/// stack are judged one by one.
pub fn holds_data(type_name: &str) -> bool {
    !is_stateless(type_name) && !is_custom(type_name) && type_name != "AWS::CloudFormation::Stack"
}

/// Whether the app depends on the data in a resource. A log group is excluded: the app works as well with an empty one,
/// and it is often named after its writer, and so replaced with it.
pub(crate) fn holds_data_of_app(type_name: &str) -> bool {
    holds_data(type_name) && type_name != LOG_GROUP
}

/// Whether these properties settle the question differently than the type does: the data of an instance of a database
/// cluster is in the cluster, and a topic with an archive keeps messages.
pub(crate) fn holds_data_with(type_name: &str, properties: &Value) -> bool {
    match type_name {
        "AWS::RDS::DBInstance" | "AWS::DocDB::DBInstance" | "AWS::Neptune::DBInstance" => {
            properties.get("DBClusterIdentifier").is_none()
        }
        "AWS::SNS::Topic" => properties.get("ArchivePolicy").is_some(),
        _ => holds_data(type_name),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_type_holds_data_unless_it_is_known_to_hold_none() {
        let stateless = "ApiGatewayV2::Route AppSync::Resolver Cognito::UserPoolClient CloudWatch::Alarm SSM::Parameter SNS::Topic";
        for name in stateless.split(' ') {
            assert!(!holds_data(&format!("AWS::{name}")), "{name}");
        }

        let stateful = "Events::Archive CloudFront::KeyValueStore EC2::EIP EC2::Instance EC2::Snapshot Lambda::OfNextYear";
        for name in stateful.split(' ') {
            assert!(holds_data(&format!("AWS::{name}")), "{name}");
        }
        assert!(holds_data("Acme::EC2::Subnet") && is_undecided("Acme::EC2::Subnet"));

        for type_name in ["Custom::AWS", "AWS::CloudFormation::CustomResource", "AWS::CloudFormation::Stack"]
        {
            assert!(!is_stateless(type_name) && !holds_data(type_name), "{type_name}");
        }
    }

    #[test]
    fn a_reader_of_a_cluster_has_no_data_and_a_topic_with_an_archive_has_some() {
        assert!(!holds_data_with("AWS::RDS::DBInstance", &json!({ "DBClusterIdentifier": "shop" })));
        assert!(holds_data_with("AWS::RDS::DBInstance", &json!({})));
        assert!(holds_data_with("AWS::SNS::Topic", &json!({ "ArchivePolicy": {} })));
    }

    #[test]
    fn all_listed_types_exist() {
        // These are newer than the table of schemas, or CDK's own.
        let without_schema = [
            "AccessGrant",
            "AccessProfile",
            "Domain",
            "DomainAccessGrantForOrganization",
            "OmniDashboard",
            "Space",
        ];
        let mut unknown = Vec::new();
        for (service, name) in VERDICTS.keys() {
            let is_excused = *service == "CDK" || (*service == "CloudWatch" && without_schema.contains(name));
            if !is_excused && !crate::schema::is_in_table(&format!("AWS::{service}::{name}")) {
                unknown.push((service, name));
            }
        }
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
