//! Answers requests to EC2, which only an adoption sends: it searches all regions for readers of its stacks.
//!
//! Source: Amazon EC2 API Reference, `DescribeRegions`.

use super::REGION;
use super::http::Form;
use super::services::unknown;

/// Returns the body of the response. CloudFormation has stacks in one region only.
pub fn answer(form: &Form) -> String {
    match form["Action"].as_str() {
        "DescribeRegions" => format!(
            "<DescribeRegionsResponse><regionInfo><item><regionName>{REGION}</regionName></item></regionInfo></DescribeRegionsResponse>"
        ),
        action => unknown(action),
    }
}
