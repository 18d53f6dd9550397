//! Publishes the notifications about runs to SNS topics: the `notificationArns` of a stack, and the topic of the installation.

use cdkd_core::render::notice::Notice;
use cdkd_core::{Code, Error, Result};
use serde_json::json;

use crate::clients::executions::region_of;
use crate::{Invocation, clients};

/// Publishes a notification. Email subscribers get plain text, SMS subscribers the title, and all others a JSON document for chat tools.
pub async fn publish(invocation: &Invocation, topic: &str, notice: &Notice) -> Result<()> {
    let region = region_of(topic).ok_or_else(|| {
        Error::new(
            Code::InvalidInput,
            format!("no notification was sent to `{topic}`, which is not the ARN of an SNS topic"),
        )
        .hint("correct `notificationArns` of the stack, or the parameter `NoticeTopic` of the installation")
    })?;
    let region = region.parse()?;

    let message = json!({ "default": notice.chat.to_string(), "email": notice.text, "sms": notice.title });
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", "Publish")
        .append_pair("Version", "2010-03-31")
        .append_pair("TopicArn", topic)
        .append_pair("Subject", &notice.title)
        .append_pair("MessageStructure", "json")
        .append_pair("Message", &message.to_string())
        .finish();

    let sent =
        cdkd_http::form(&clients::retrying(&invocation.aws.config, &region), &region, "sns", form).await;
    sent.map(drop).map_err(|failure| failure.into_error(&format!("notify the topic `{topic}`")))
}
