//! `{"Fn::GetAZs": region}` is the list of the availability zones of a region, sorted by name. An empty
//! string stands for the region of the stack.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::GetAZs`".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::name::Region;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::lookups::{Lookup, LookupResult};
use crate::template::syntax::path::Path;
use crate::value::{Node, Reason};

pub(super) static FUNCTION: Function = Function {
    name: "Fn::GetAZs",
    takes: "a region, or an empty string for the region of the stack",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let node = eval(argument, scope, at)?;
    let Some(text) = node.scalar_text() else {
        return Err(FUNCTION.error(&format!("takes {}, not {}", FUNCTION.takes, kind(&node)), at));
    };
    if let Some(reason) = text.unknown() {
        return Ok(Node::Unknown(reason.clone()));
    }
    let region = match text.as_plain() {
        Some("") => &scope.pseudo.region,
        Some(region) => region,
        None => return Err(FUNCTION.error("cannot take a secret", at)),
    };
    let region: Region = region
        .parse()
        .map_err(|_| FUNCTION.error(&format!("takes a region, and `{region}` is not one"), at))?;
    // Without a result, `get` remembers the lookup. The caller then asks AWS and evaluates again.
    match scope.lookups.get(Lookup::Zones(region.to_string())) {
        Some(LookupResult::List(zones)) => Ok(Node::List(zones.into_iter().map(Node::text).collect())),
        _ => Ok(Node::Unknown(Reason::Other(format!(
            "known after the availability zones of {region} are looked up"
        )))),
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    if argument.is_array() {
        analyzer.errors.push(FUNCTION.malformed(argument, at));
    } else {
        analyzer.visit_expression(argument, at);
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use super::*;
    use serde_json::json;

    #[test]
    fn availability_zones_of_regions() {
        let stack = sample();
        let zones =
            |names: &[&str]| LookupResult::List(names.iter().map(|name| (*name).to_owned()).collect());
        stack.lookups.extend([
            (Lookup::Zones("eu-west-1".into()), zones(&["eu-west-1a", "eu-west-1b"])),
            (Lookup::Zones("us-east-1".into()), zones(&["us-east-1a"])),
        ]);
        let own = json!(["eu-west-1a", "eu-west-1b"]);
        let table = [
            (json!(""), Ok(own.clone())),
            (json!({"Ref": "AWS::Region"}), Ok(own)),
            (json!("US-EAST-1"), Ok(json!(["us-east-1a"]))),
            (json!("eu-central-1"), Err("known after the availability zones of eu-central-1 are looked up")),
            (json!({"Ref": "NewBucket"}), Err("known after `NewBucket`")),
            (json!("nowhere"), Err("InvalidIntrinsic")),
            (json!(["eu-west-1"]), Err("InvalidIntrinsic")),
            (json!({"Ref": "Password"}), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::GetAZs": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
        let first = json!({"Fn::Select": [1, {"Fn::GetAZs": ""}]});
        assert_eq!(stack.stored(&first), Ok(json!("eu-west-1b")));
        assert_eq!(stack.lookups.take_unanswered(), [Lookup::Zones("eu-central-1".into())].into());
    }
}
