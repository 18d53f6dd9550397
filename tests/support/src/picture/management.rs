//! Roles, parameters, log groups, alarms, and the stacks that cdkd may have made in CloudFormation.

use serde_json::{Value, json};

use super::{Result, Survey, items, json_of, only, text};
use crate::{Json, Query};

const ALARM: &str = "Namespace MetricName Dimensions Threshold EvaluationPeriods ComparisonOperator";

pub fn add(survey: &mut Survey<'_>) -> Result<()> {
    add_roles(survey)?;
    add_parameters(survey)?;
    let api = survey.api;
    for group in all_pages(survey, Json::Logs, "DescribeLogGroups", "logGroups", "nextToken")? {
        // Lambda creates the log groups without a retention, and nobody deletes them.
        if !group["retentionInDays"].is_null() {
            survey.add("AWS::Logs::LogGroup", text(&group["logGroupName"]), only(&group, "retentionInDays"));
        }
    }
    for alarm in api.query(Query::CloudWatch, "DescribeAlarms", &[])?.all("MetricAlarms/member") {
        survey.add(
            "AWS::CloudWatch::Alarm",
            alarm.get("AlarmName").unwrap_or_default(),
            only(&json_of(alarm), ALARM),
        );
    }
    for stack in api.query(Query::CloudFormation, "DescribeStacks", &[])?.all("Stacks/member/StackName") {
        survey.add("AWS::CloudFormation::Stack", &stack.text, json!({}));
    }
    Ok(())
}

fn add_roles(survey: &mut Survey<'_>) -> Result<()> {
    let api = survey.api;
    for listed in api.query(Query::Iam, "ListRoles", &[("MaxItems", "1000")])?.all("Roles/member") {
        let name = listed.get("RoleName").unwrap_or_default();
        let description = listed.get("Description").unwrap_or_default();
        if survey.wants("AWS::IAM::Role", name)
            && let Some(role) = api.role(name)?
        {
            survey.add(
                "AWS::IAM::Role",
                name,
                json!({ "trust": role.trust, "attached": role.attached, "tags": role.tags, "description": description }),
            );
            for (policy, document) in role.inline {
                survey.add("AWS::IAM::Policy", &format!("{name} {policy}"), document);
            }
        }
    }
    Ok(())
}

fn add_parameters(survey: &mut Survey<'_>) -> Result<()> {
    for parameter in all_pages(survey, Json::Ssm, "DescribeParameters", "Parameters", "NextToken")? {
        let name = text(&parameter["Name"]);
        let request = json!({ "ResourceType": "Parameter", "ResourceId": name });
        let mut description = survey.api.json(Json::Ssm, "ListTagsForResource", &request)?;
        // SSM lists the tags in no certain order.
        if let Some(tags) = description["TagList"].as_array_mut() {
            tags.sort_by_key(Value::to_string);
        }
        description["value"] = survey.api.parameter(name)?.unwrap_or_default()["Value"].take();
        survey.add("AWS::SSM::Parameter", name, description);
    }
    Ok(())
}

fn all_pages(
    survey: &Survey<'_>,
    service: Json,
    operation: &str,
    list: &str,
    token: &str,
) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let mut request = json!({});
    loop {
        let page = survey.api.json(service, operation, &request)?;
        all.extend_from_slice(items(&page[list]));
        if text(&page[token]).is_empty() {
            return Ok(all);
        }
        request[token] = page[token].clone();
    }
}
