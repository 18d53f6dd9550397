//! Writes the file of `--outputs-file` after a deploy.
//!
//! cdkd never stores secrets, so in the result of a run an output may have a mask or a reference in place of a credential. The CDK CLI
//! writes the real value to this file. So these values are read here with the caller's credentials, and only the owner may read the file.

use std::path::Path;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_core::render::result::ResultView;
use cdkd_core::secrets::attribute_store::{PREFIX, is_in_attribute_store};
use cdkd_core::secrets::placeholders::lift;
use cdkd_core::value::{MASK, Piece, Text};
use serde_json::{Map, Value, json};

use crate::deploy::request::Request;
use crate::private;
use crate::screen::show::outputs_of_stacks;

/// Writes the file, and fails afterwards if it lacks an output whose value cannot be read.
pub async fn write(file: &Path, mut result: ResultView, request: &Request) -> Result<()> {
    let mut reasons = Vec::new();
    for stack in &mut result.stacks {
        let Some(outputs) = &mut stack.outputs else { continue };
        let client = request.client_of(stack.account.as_deref())?;
        let key = stack.summary.key();
        for (name, why) in Box::pin(reveal(outputs, &key, client)).await {
            // No later step of a pipeline may take a mask for the value.
            outputs.shift_remove(&name);
            reasons.push(format!("the output `{name}` of {key}: {why}"));
        }
    }
    private::write(file, &format!("{:#}\n", outputs_of_stacks(&result)))?;

    if reasons.is_empty() {
        return Ok(());
    }
    let message = format!("the deploy has succeeded, but the outputs file lacks {}", reasons.join("; and "));
    Err(Error::with_code(Code::SecretNotFound, message)
        .hint("allow the read if it was denied; otherwise put the value into a secret, and output its ARN"))
}

/// Replaces hidden values in the outputs of a stack by the real ones. Returns the names of the others, each with the reason.
async fn reveal(outputs: &mut Map<String, Value>, key: &RecordKey, client: &Client) -> Vec<(String, String)> {
    let mut unreadable = Vec::new();
    if !outputs.values().any(is_hidden) {
        return unreadable;
    }
    // A mask does not say which secret it hides. So the state record has a *note* for such an output, which says which
    // parts of the text are which secrets.
    let notes = client.record(key).await.map(|record| record.output_texts());

    for (name, value) in outputs.iter_mut().filter(|(_, value)| is_hidden(value)) {
        // `lift` splits the value into plain parts and references to secrets, and reads no secret. It takes the notes
        // by JSON pointer, and the empty pointer is the whole value.
        let note = notes.as_ref().ok().and_then(|notes| notes.get(name)).map(|note| json!({ "": note }));
        let Some(text) = lift(value, note.as_ref()).scalar_text() else { continue };

        let why_hidden = match Box::pin(plaintext(&text, key, client)).await {
            // A mask remains if no note says which secret it hides, or if the record with the notes could not be read.
            Ok(plain) if plain.contains(MASK) => match &notes {
                Err(error) => error.message.clone(),
                Ok(_) => format!(
                    "it contains `{MASK}`, so it may be a masked secret; read the secret from where it is stored"
                ),
            },
            Ok(plain) => {
                *value = plain.into();
                continue;
            }
            Err(error) => error.message.clone(),
        };
        unreadable.push((name.clone(), why_hidden));
    }
    unreadable
}

/// Whether an output has a mask, or a dynamic reference to a secret in which cdkd keeps attributes of resources. The
/// names of those secrets begin with `PREFIX`.
fn is_hidden(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.contains(MASK) || text.contains(PREFIX))
}

/// Returns the text with two kinds of secrets filled in:
///
/// - A secret that AWS has generated, such as that of a Cognito client, is read from its resource (`minted`).
/// - A secret that cdkd itself keeps is read from Secrets Manager (`is_in_attribute_store`).
async fn plaintext(text: &Text, key: &RecordKey, client: &Client) -> Result<String> {
    let mut plain = String::new();
    for piece in text.pieces() {
        match piece {
            Piece::Plain(part) => plain.push_str(part),
            Piece::Secret(secret) if secret.minted.is_some() => {
                plain.push_str(&client.read_generated_secret(secret, &key.region).await?);
            }
            Piece::Secret(secret) if is_in_attribute_store(secret) => {
                plain.push_str(&client.read_secret(secret, &key.region).await?);
            }
            // CloudFormation does not resolve the dynamic references of an app in its outputs.
            Piece::Secret(secret) => plain.push_str(&secret.token),
            Piece::Unknown(_) => {}
        }
    }
    Ok(plain)
}
