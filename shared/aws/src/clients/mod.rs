//! Small clients for the AWS services that only a few functions call, and the retry settings that all clients share.
//!
//! Each client is created where it is used, so that no function spends startup time on a client that it does not need.

pub mod alarms;
pub(crate) mod ec2;
pub mod executions;
pub mod failure;
pub mod quotas;
pub mod reviewer;
pub(crate) mod route53;
pub(crate) mod secrets_manager;
pub(crate) mod ssm;
pub mod topics;

use std::time::Duration;

use aws_config::SdkConfig;
use aws_config::retry::RetryConfig;
use cdkd_core::name::Region;

use self::failure::Failure;
use crate::system;

const THROTTLING_TIMEOUT: Duration = Duration::from_mins(10);
const THROTTLING_PAUSE: Duration = Duration::from_secs(1);
/// How often a request is sent in total while AWS throttles it or does not answer.
const MAX_TRIES: u32 = 6;
/// The longest pause before the second try. It doubles with each further try. The SDK waits for a random part
/// of it.
const FIRST_PAUSE: Duration = Duration::from_millis(300);

/// Returns a configuration for requests that do no harm if they take effect twice.
///
/// The SDK repeats a request that was throttled or not answered, or if the service had an error of its own.
/// Any other refusal is final, for example that something does not exist.
pub(crate) fn retrying(config: &SdkConfig, region: &Region) -> SdkConfig {
    let retry = RetryConfig::standard().with_max_attempts(MAX_TRIES).with_initial_backoff(FIRST_PAUSE);
    config_for_region(config, region, retry)
}

/// Returns a configuration for requests that are sent only once, because the caller decides whether to try
/// again.
pub(crate) fn once(config: &SdkConfig, region: &Region) -> SdkConfig {
    config_for_region(config, region, RetryConfig::disabled())
}

/// Repeats a request for as long as a call to a resource would be repeated while AWS throttles it. A step cannot go on
/// without its secrets, and would otherwise roll its stack back.
pub(crate) async fn despite_throttling<T>(send: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = system::now();
    loop {
        match send().await {
            Err(failure) if failure.throttled() && system::since(began) < THROTTLING_TIMEOUT => {
                system::sleep(THROTTLING_PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

fn config_for_region(config: &SdkConfig, region: &Region, retry: RetryConfig) -> SdkConfig {
    config.to_builder().region(aws_config::Region::new(region.to_string())).retry_config(retry).build()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};

    use aws_config::timeout::TimeoutConfig;
    use aws_sdk_sts::config::{AsyncSleep, Credentials, SharedAsyncSleep, SharedCredentialsProvider, Sleep};
    use aws_smithy_runtime_api::client::http::{
        HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
    };
    use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
    use aws_smithy_runtime_api::client::result::ConnectorError;
    use aws_smithy_types::body::SdkBody;

    use super::*;

    /// The status and the body of a response, or `None` if there is no response.
    type Reply = Option<(u16, String)>;

    /// An HTTP client that returns the prepared responses in order. Further requests get no response.
    #[derive(Clone, Debug)]
    pub(crate) struct Script {
        replies: Arc<Mutex<VecDeque<Reply>>>,
        /// The URI, the `Authorization` header and the body of each request.
        pub(crate) asked: Arc<Mutex<Vec<[String; 3]>>>,
    }

    impl HttpConnector for Script {
        fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
            let body = String::from_utf8_lossy(request.body().bytes().unwrap_or_default()).into_owned();
            let signature = request.headers().get("authorization").unwrap_or_default().to_owned();
            self.asked.lock().unwrap().push([request.uri().to_owned(), signature, body]);
            HttpConnectorFuture::ready(match self.replies.lock().unwrap().pop_front().flatten() {
                Some((status, body)) => {
                    Ok(HttpResponse::new(status.try_into().unwrap(), SdkBody::from(body)))
                }
                None => Err(ConnectorError::io("the connection was reset".into())),
            })
        }
    }

    /// Makes every pause end at once.
    #[derive(Debug)]
    struct Awake;

    impl AsyncSleep for Awake {
        fn sleep(&self, _: Duration) -> Sleep {
            Sleep::new(std::future::ready(()))
        }
    }

    /// Creates a configuration whose requests get these responses.
    pub(crate) fn scripted<'a>(
        responses: impl IntoIterator<Item = Option<(u16, &'a str)>>,
    ) -> (SdkConfig, Script) {
        let replies =
            responses.into_iter().map(|reply| reply.map(|(status, body)| (status, body.to_owned())));
        let script = Script { replies: Arc::new(Mutex::new(replies.collect())), asked: Arc::default() };
        let connector = SharedHttpConnector::new(script.clone());
        let config = SdkConfig::builder()
            .behavior_version(cdkd_http::behavior_version())
            .region(aws_config::Region::new("eu-west-1"))
            .credentials_provider(SharedCredentialsProvider::new(Credentials::new(
                "AKID", "secret", None, None, "test",
            )))
            .http_client(http_client_fn(move |_, _| connector.clone()))
            .sleep_impl(SharedAsyncSleep::new(Awake))
            .timeout_config(TimeoutConfig::disabled())
            .build();
        (config, script)
    }

    #[tokio::test]
    async fn throttled_and_unanswered_calls_are_sent_again_and_refused_ones_are_not() {
        let region = "us-west-2".parse().unwrap();
        let throttled = Some((400, r#"{"__type": "ThrottlingException", "message": "Rate exceeded"}"#));
        let unavailable = Some((503, ""));
        let missing = Some((400, r#"{"__type": "ParameterNotFound"}"#));
        let found = Some((200, r#"{"Parameter": {"Name": "p", "Type": "String", "Value": "v"}}"#));
        let table = [
            (vec![throttled, unavailable, None, throttled, None, found], 6, ""),
            (vec![throttled; 7], 6, "ThrottlingException"),
            (vec![None; 7], 6, "Connection"),
            (vec![missing, found], 1, "ParameterNotFound"),
        ];
        let input = serde_json::json!({ "Name": "p" });
        for (responses, calls, code) in table {
            let (config, script) = scripted(responses);
            let failure = ssm::ParameterStore::new(&config, &region)
                .call::<serde_json::Value>("GetParameter", &input)
                .await
                .err();
            assert_eq!(failure.map_or_default(|failure| failure.code), code);
            let asked = script.asked.lock().unwrap();
            assert_eq!(asked.len(), calls, "{code}");
            assert_eq!(asked[0][0], "https://ssm.us-west-2.amazonaws.com/");
        }
        let (config, script) = scripted([throttled, found]);
        cdkd_http::json(&once(&config, &region), &region, "ssm", "AmazonSSM.GetParameter", &input)
            .await
            .unwrap_err();
        assert_eq!(script.asked.lock().unwrap().len(), 1);
    }
}
