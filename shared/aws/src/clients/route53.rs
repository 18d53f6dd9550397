//! Lists the hosted zones of the account, for template parameters of the type `AWS::Route53::HostedZone::Id`.
//!
//! This is the only request to Route 53, so it is written by hand instead of adding the SDK crate.
//!
//! Source: Amazon Route 53 API Reference, `ListHostedZones`.

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use cdkd_http::{Failure, Request};

/// Returns the only endpoint of Route 53 in a partition, and the region for signatures. Source: botocore's `endpoints.json`.
fn endpoint(region: &Region) -> (String, Region) {
    let partition = region.partition();
    let (host, signing_region) = match partition.name {
        "aws" => ("route53", "us-east-1"),
        "aws-cn" => ("route53", "cn-northwest-1"),
        "aws-us-gov" => ("route53.us-gov", "us-gov-west-1"),
        "aws-iso" => ("route53", "us-iso-east-1"),
        "aws-iso-b" => ("route53", "us-isob-east-1"),
        "aws-iso-e" => ("route53", "eu-isoe-west-1"),
        "aws-iso-f" => ("route53", "us-isof-south-1"),
        _ => ("route53", region.as_str()),
    };
    (
        format!("https://{host}.{}", partition.url_suffix),
        signing_region.parse().unwrap_or_else(|_| region.clone()),
    )
}

/// Returns the ids of all hosted zones, without the `/hostedzone/` in front of them.
pub(crate) async fn hosted_zones(config: &SdkConfig, region: &Region) -> Result<Vec<String>, Failure> {
    let (host, signing_region) = endpoint(region);
    let config = super::retrying(config, &signing_region);

    let mut ids = Vec::new();
    let mut query = String::new();
    loop {
        let request = Request {
            method: "GET",
            endpoint: config.endpoint_url().unwrap_or(&host).to_owned(),
            path: format!("/2013-04-01/hostedzone{query}"),
            headers: Vec::new(),
            body: String::new(),
        };
        let page = cdkd_http::send(&config, Some("route53"), request, cdkd_http::query_error).await?.xml()?;

        let zones = page.get("HostedZones").ok_or_else(Failure::unreadable)?;
        for zone in zones.as_array().into_iter().flatten() {
            let id = zone["Id"].as_str().ok_or_else(Failure::unreadable)?;
            ids.push(id.trim_start_matches("/hostedzone/").to_owned());
        }

        let Some(marker) = page["NextMarker"].as_str() else {
            return Ok(ids);
        };
        if page["IsTruncated"] != "true" {
            return Ok(ids);
        }
        query = format!("?marker={}", form_urlencoded::byte_serialize(marker.as_bytes()).collect::<String>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn all_pages_come_from_the_endpoint_of_the_partition() {
        let page = |id: &str, end: &str| {
            format!(
                "<R><HostedZones><HostedZone><Id>/hostedzone/{id}</Id></HostedZone></HostedZones>{end}</R>"
            )
        };
        let pages =
            [page("Z1", "<IsTruncated>true</IsTruncated><NextMarker>Z2</NextMarker>"), page("Z2", "")];
        let (config, script) = scripted(pages.iter().map(|page| Some((200, page.as_str()))));
        assert_eq!(hosted_zones(&config, &"cn-north-1".parse().unwrap()).await.unwrap(), ["Z1", "Z2"]);
        let [address, signature, _] = script.asked.lock().unwrap()[1].clone();
        assert_eq!(address, "https://route53.amazonaws.com.cn/2013-04-01/hostedzone?marker=Z2");
        assert!(signature.contains("/cn-northwest-1/route53/"), "{signature}");
    }
}
