//! `{"Fn::Base64": string}` is the string in Base64.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Base64`".

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::{Code, Error, Result};
use crate::secrets::attribute_store;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::syntax::path::Path;
use crate::value::{Node, Piece, Text};

pub(super) static FUNCTION: Function =
    Function { name: "Fn::Base64", takes: "a string", evaluate: Evaluate::Value(evaluate), analyze };

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let node = eval(argument, scope, at)?;
    let Some(text) = node.scalar_text() else {
        return Err(FUNCTION.error(&format!("encodes a string, not {}", kind(&node)), at));
    };
    if let Some(reason) = text.unknown() {
        return Ok(Node::Unknown(reason.clone()));
    }
    if let Some(plain) = text.as_plain() {
        return Ok(Node::text(STANDARD.encode(plain)));
    }

    // The text has secrets. If all of them are attributes of custom resources that cdkd keeps as secrets, the result is
    // a new secret that carries the text. cdkd encodes it later, when it reads those attributes.
    if let Some(secret) = attribute_store::in_base64(&text) {
        let mut encoded = Text::default();
        encoded.push(Piece::Secret(secret));
        return Ok(Node::Text(encoded));
    }

    // In Base64, a dynamic reference could not be found again to be resolved, so the plaintext would have
    // to be encoded and stored.
    Err(Error::new(
        Code::UnsupportedIntrinsic,
        "`Fn::Base64` of a string that contains a secret is not supported by this version of cdkd",
    )
    .hint("pass the secret's ARN instead, and let the script or program read the secret when it runs")
    .detail("fragment", FUNCTION.name)
    .location(&at.location()))
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    analyzer.visit_expression(argument, at);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn strings_are_encoded() {
        let stack = sample();
        let table = [
            (json!("ä?>"), Ok(json!("w6Q/Pg=="))),
            (json!(""), Ok(json!(""))),
            (json!({"Fn::Sub": "${Env}"}), Ok(json!("ZGV2"))),
            (json!(1), Ok(json!("MQ=="))),
            (json!({"Fn::Sub": "x ${NewBucket}"}), Err("known after `NewBucket`")),
            (json!({"Ref": "Password"}), Err("UnsupportedIntrinsic")),
            (json!({"Ref": "Subnets"}), Err("InvalidIntrinsic")),
            (json!(["a"]), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Base64": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }
}
