//! Builds the URL of a resource's page in the AWS console, so that cdkd can link to the resources of a stack.

use crate::name::Region;

/// The pages of common types, in which `{}` stands for the physical id. For others, the console finds the page by the ARN.
const PAGES: &[(&str, &str)] = &[
    ("AWS::ApiGateway::RestApi", "apigateway/main/apis/{}/resources?region={region}"),
    ("AWS::ApiGatewayV2::Api", "apigateway/main/api-detail?api={}&region={region}"),
    ("AWS::CloudFront::Distribution", "cloudfront/v4/home#/distributions/{}"),
    ("AWS::Cognito::UserPool", "cognito/v2/idp/user-pools/{}/overview?region={region}"),
    ("AWS::DynamoDB::GlobalTable", "dynamodbv2/home?region={region}#table?name={}"),
    ("AWS::DynamoDB::Table", "dynamodbv2/home?region={region}#table?name={}"),
    ("AWS::EC2::Instance", "ec2/home?region={region}#InstanceDetails:instanceId={}"),
    ("AWS::EC2::RouteTable", "vpcconsole/home?region={region}#RouteTableDetails:RouteTableId={}"),
    ("AWS::EC2::SecurityGroup", "ec2/home?region={region}#SecurityGroup:groupId={}"),
    ("AWS::EC2::Subnet", "vpcconsole/home?region={region}#SubnetDetails:subnetId={}"),
    ("AWS::EC2::VPC", "vpcconsole/home?region={region}#VpcDetails:VpcId={}"),
    ("AWS::IAM::Role", "iam/home#/roles/details/{}"),
    ("AWS::KMS::Key", "kms/home?region={region}#/kms/keys/{}"),
    ("AWS::Lambda::Function", "lambda/home?region={region}#/functions/{}"),
    ("AWS::RDS::DBCluster", "rds/home?region={region}#database:id={};is-cluster=true"),
    ("AWS::RDS::DBInstance", "rds/home?region={region}#database:id={};is-cluster=false"),
    ("AWS::Route53::HostedZone", "route53/v2/hostedzones#ListRecordSets/{}"),
    ("AWS::S3::Bucket", "s3/buckets/{}?region={region}"),
    ("AWS::SQS::Queue", "sqs/v3/home?region={region}#/queues/{}"),
    ("AWS::SSM::Parameter", "systems-manager/parameters/{}/description?region={region}"),
];

/// Returns the URL of a resource in the AWS console. Returns `None` in a partition whose console is not known, and for
/// a type that is not in `PAGES` if the resource has no `arn`.
pub fn console_link(
    type_name: &str,
    physical_id: &str,
    arn: Option<&str>,
    region: &Region,
) -> Option<String> {
    let host = match region.partition().name {
        "aws" => "console.aws.amazon.com",
        "aws-cn" => "console.amazonaws.cn",
        "aws-us-gov" => "console.amazonaws-us-gov.com",
        _ => return None,
    };
    let encoded = |text: &str| percent_encoding::utf8_percent_encode(text, RESERVED).to_string();
    let page = match PAGES.iter().find(|(name, _)| *name == type_name) {
        Some((_, page)) => page.replace("{region}", region.as_str()).replace("{}", &encoded(physical_id)),
        None => format!("go/view?arn={}", encoded(arn?)),
    };
    Some(format!("https://{host}/{page}"))
}

/// The characters that are percent-encoded: all but letters, digits, `-`, `_` and `.`.
const RESERVED: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_has_its_own_page_or_is_found_by_its_arn() {
        let table = [
            (
                "AWS::SQS::Queue",
                "https://q/1/a",
                "eu-west-1",
                Some(
                    "https://console.aws.amazon.com/sqs/v3/home?region=eu-west-1#/queues/https%3A%2F%2Fq%2F1%2Fa",
                ),
            ),
            (
                "AWS::SNS::Topic",
                "arn:aws-cn:sns:t",
                "cn-north-1",
                Some("https://console.amazonaws.cn/go/view?arn=arn%3Aaws-cn%3Asns%3At"),
            ),
            ("AWS::IAM::Policy", "name", "eu-west-1", None),
            ("AWS::S3::Bucket", "b", "us-iso-east-1", None),
        ];
        for (type_name, id, region, expected) in table {
            assert_eq!(
                console_link(type_name, id, id.starts_with("arn:").then_some(id), &region.parse().unwrap())
                    .as_deref(),
                expected
            );
        }
    }
}
