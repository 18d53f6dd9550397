//! Finds the region of a bucket, and keeps a client of the SDK for it. Start at [`S3::client`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use aws_config::SdkConfig;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{Builder, Region};
use aws_sdk_s3::types::BucketLocationConstraint;
use tokio::sync::OnceCell;

use super::Response;
use crate::clients::failure::Failure;
use crate::settings::Settings;

/// A client of S3 for one account. It sends each request to the region of the bucket.
pub(in crate::store) struct S3 {
    config: SdkConfig,
    /// The client for the region of the functions.
    home_client: Client,
    pub account: String,
    /// The client for each bucket. The region of a bucket is looked up only once (requirement E9).
    clients: RefCell<BTreeMap<String, Rc<OnceCell<Client>>>>,
}

impl S3 {
    pub fn new(config: &SdkConfig, settings: &Settings) -> Self {
        let home_client = Client::new(config);
        // These buckets are always in the region of the functions.
        let clients_of_home_buckets = [settings.runs_bucket.clone(), settings.uploads_bucket()]
            .map(|bucket| (bucket, Rc::new(OnceCell::new_with(Some(home_client.clone())))));
        Self {
            config: config.clone(),
            home_client,
            account: settings.account.to_string(),
            clients: RefCell::new(BTreeMap::from(clients_of_home_buckets)),
        }
    }

    /// Returns a client for the region of a bucket, because S3 answers requests that are signed for another region with
    /// 301.
    ///
    /// If S3 refuses to name the region, for example because the bucket does not exist, this returns the client for the
    /// region of the functions. The caller's request then says what is wrong. It fails only if the lookup is throttled,
    /// gets no readable response, or meets a server error.
    pub fn client<'a>(&'a self, bucket: &'a str) -> Response<'a, Client> {
        Box::pin(async move {
            let client_cell = self.clients.borrow_mut().entry(bucket.to_owned()).or_default().clone();
            match client_cell.get_or_try_init(|| self.locate(bucket)).await {
                Ok(client) => Ok(client.clone()),
                Err(failure) if failure.unknown() || failure.throttled() => {
                    let message = format!("the region of the bucket is not known: {}", failure.message);
                    Err(Failure { message, ..failure })
                }
                Err(_) => Ok(self.home_client.clone()),
            }
        })
    }

    /// Returns a client for a region.
    pub(crate) fn client_in(&self, region: &str) -> Client {
        if self.config.region().is_some_and(|own| own.as_ref() == region) {
            return self.home_client.clone();
        }
        Client::from_conf(Builder::from(&self.config).region(Region::new(region.to_owned())).build())
    }

    /// Asks S3 for the region of a bucket, and returns a client for that region.
    async fn locate(&self, bucket: &str) -> Result<Client, Failure> {
        // The name of the bucket is in the path, because a host name with it would belong to another region.
        let client = Client::from_conf(Builder::from(&self.config).force_path_style(true).build());
        let response =
            client.get_bucket_location().bucket(bucket).expected_bucket_owner(&self.account).send().await;
        let region = match response {
            Ok(response) => {
                region_of(response.location_constraint.as_ref().map(BucketLocationConstraint::as_str))
            }
            Err(error) => {
                // S3 may name the region in a header even if it refuses the request.
                let region = error.raw_response().and_then(|raw| raw.headers().get("x-amz-bucket-region"));
                region.map(str::to_owned).ok_or_else(|| Failure::from_sdk(&error))?
            }
        };
        Ok(self.client_in(&region))
    }
}

/// Returns the region of a location constraint. No constraint means us-east-1, and `EU` is an old name of
/// eu-west-1.
fn region_of(constraint: Option<&str>) -> String {
    match constraint {
        None | Some("") => "us-east-1",
        Some("EU") => "eu-west-1",
        Some(region) => region,
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn e9_where_a_bucket_is() {
        let table = [
            (None, "us-east-1"),
            (Some(""), "us-east-1"),
            (Some("EU"), "eu-west-1"),
            (Some("eu-west-1"), "eu-west-1"),
            (Some("ap-south-1"), "ap-south-1"),
        ];
        for (constraint, region) in table {
            assert_eq!(region_of(constraint), region);
        }
    }
}
