//! Sends `Describe` actions to Amazon EC2, for example to look up availability zones or the identifiers of adopted resources.
//!
//! The SDK crate of EC2 takes almost four minutes to build. So this module writes the requests and parses the XML responses itself,
//! and the SDK's runtime only signs and sends them.
//!
//! Sources: Amazon EC2 API Reference, "Query requests" and the `Describe` actions.

use std::collections::BTreeMap;

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use cdkd_core::{Code, Error, Result};
use cdkd_http::xml::{self, Unreadable};
use serde_json::Value;

use crate::clients;

/// The texts of an element's children, by the names of the children.
pub(crate) type Fields = BTreeMap<String, String>;

/// Sends a `Describe` action, and reads all pages of the response. Returns the XML elements at `path`, such as `["vpcSet", "item"]`.
/// `parameters` are those of the action, such as filters. With that path, this response gives one element, which has
/// only the field `vpcId`:
///
/// ```text
/// <DescribeVpcsResponse>
///   <vpcSet><item><vpcId>vpc-1</vpcId><tagSet><item>…</item></tagSet></item></vpcSet>
/// </DescribeVpcsResponse>
/// ```
///
/// Fails if EC2 refuses the request, and with `ServiceUnavailable` if it does not answer or the response cannot
/// be parsed.
pub(crate) async fn describe(
    config: &SdkConfig,
    region: &Region,
    action: &str,
    parameters: &[(String, &str)],
    path: &[&str],
) -> Result<Vec<Fields>> {
    let config = clients::retrying(config, region);
    let unreadable = |why: &dyn std::fmt::Display| {
        let message =
            format!("the response of EC2 to {action} in {region} does not have the documented form: {why}");
        Error::new(Code::ServiceUnavailable, message)
    };

    let mut found = Vec::new();
    let mut token = String::new();
    loop {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", action).append_pair("Version", "2016-11-15").extend_pairs(parameters);
        if !token.is_empty() {
            form.append_pair("NextToken", &token);
        }
        let response = cdkd_http::form(&config, region, "ec2", form.finish()).await;
        let response = response
            .map_err(|failure| failure.into_error(&format!("call the EC2 action {action} in {region}")))?;

        found.extend(elements(&response.body, path).map_err(|error| unreadable(&error))?);
        match next_page_token(&response.body).map_err(|error| unreadable(&error))? {
            None => return Ok(found),
            Some(next) if next == token => return Err(unreadable(&"EC2 returned the same page again")),
            Some(next) => token = next,
        }
    }
}

/// Returns the `nextToken` of a response, or `None` on the last page.
fn next_page_token(xml: &[u8]) -> Result<Option<String>, Unreadable> {
    let Some(mut root) = elements(xml, &[])?.pop() else { return Ok(None) };
    Ok(root.remove("nextToken").filter(|token| !token.is_empty()))
}

/// Returns the fields of all elements at a path below the root.
fn elements(xml: &[u8], path: &[&str]) -> Result<Vec<Fields>, Unreadable> {
    let mut found = Vec::new();
    collect_elements(&xml::read(xml)?, path, &mut found);
    Ok(found)
}

/// Adds the elements at `path` below `value`. A missing element is `null` and an empty one is a string, so neither adds
/// anything.
fn collect_elements(value: &Value, path: &[&str], found: &mut Vec<Fields>) {
    if let Value::Array(items) = value {
        // `xml::read` has turned the `<item>` elements into an array, so the segment `item` of the path is skipped.
        let rest = path.get(1..).unwrap_or_default();
        for item in items {
            collect_elements(item, rest, found);
        }
    } else if let Some((first, rest)) = path.split_first() {
        collect_elements(&value[*first], rest, found);
    } else if let Value::Object(children) = value {
        let mut fields = Fields::new();
        for (name, child) in children {
            // A child that has children itself is not a field.
            if let Some(text) = child.as_str() {
                fields.insert(name.clone(), text.to_owned());
            }
        }
        found.push(fields);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn pages_are_read_to_the_end_and_throttled_ones_are_asked_for_again() {
        let page = |ids: &[&str], next: &str| {
            let items = ids.iter().map(|id| {
                format!("<item><vpcId>{id}</vpcId><tagSet><item><key>Name</key><value>a&amp;b</value></item></tagSet></item>")
            });
            let items = items.collect::<String>();
            format!("<DescribeVpcsResponse><vpcSet>{items}</vpcSet>{next}</DescribeVpcsResponse>")
        };
        let [first, second] =
            [page(&["vpc-1"], "<nextToken>a+b=</nextToken>"), page(&["vpc-2", "vpc-3"], "<nextToken/>")];
        let error = "<Response><Errors><Error><Code>RequestLimitExceeded</Code><Message>m</Message></Error></Errors></Response>";
        let responses = [Some((400, error)), Some((200, &*first)), None, Some((200, &*second))];
        let (config, script) = scripted(responses);
        let region = "cn-north-1".parse().unwrap();
        let filter = [("Filter.1.Name".to_owned(), "is default")];
        let found = describe(&config, &region, "DescribeVpcs", &filter, &["vpcSet", "item"]).await.unwrap();
        let ids: Vec<_> = found.iter().map(|vpc| vpc["vpcId"].as_str()).collect();
        assert_eq!(ids, ["vpc-1", "vpc-2", "vpc-3"]);
        let asked = script.asked.lock().unwrap();
        assert_eq!(asked.len(), 4);
        let form = "Action=DescribeVpcs&Version=2016-11-15&Filter.1.Name=is+default";
        for ([url, signature, body], next) in
            asked.iter().zip(["", "", "&NextToken=a%2Bb%3D", "&NextToken=a%2Bb%3D"])
        {
            assert_eq!(url, "https://ec2.cn-north-1.amazonaws.com.cn/");
            assert!(signature.contains("/cn-north-1/ec2/aws4_request"), "{signature}");
            assert_eq!(body, &format!("{form}{next}"));
        }
        let tags = elements(first.as_bytes(), &["vpcSet", "item", "tagSet", "item"]).unwrap();
        assert_eq!(tags, [Fields::from([("key".into(), "Name".into()), ("value".into(), "a&b".into())])]);
    }

    #[tokio::test]
    async fn refusals_and_what_is_no_answer() {
        let refusal = "<Response><Errors><Error><Code>UnauthorizedOperation</Code><Message>no right</Message></Error></Errors></Response>";
        let endless = "<R><nextToken>t</nextToken></R>";
        let table = [
            (vec![(403, refusal)], Code::AccessDenied, "UnauthorizedOperation: no right"),
            (vec![(200, "no")], Code::ServiceUnavailable, "documented form"),
            (vec![(200, endless), (200, endless)], Code::ServiceUnavailable, "the same page again"),
        ];
        for (responses, code, said) in table {
            let (config, _) = scripted(responses.into_iter().map(Some));
            let region = "eu-west-1".parse().unwrap();
            let error =
                describe(&config, &region, "DescribeVpcs", &[], &["vpcSet", "item"]).await.unwrap_err();
            assert_eq!(error.code(), code);
            assert!(error.message().contains(said), "{error}");
        }
    }
}
