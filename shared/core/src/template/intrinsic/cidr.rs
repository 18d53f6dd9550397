//! `{"Fn::Cidr": [ipBlock, count, cidrBits]}` is a list of `count` adjacent CIDR blocks at the beginning of
//! `ipBlock` (requirement T4).
//!
//! `cidrBits` is the number of host bits of each block: 8 creates blocks of the size `/24`.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Cidr`".

use std::net::{Ipv4Addr, Ipv6Addr};

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::syntax::path::Path;
use crate::value::{Node, Text};

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Cidr",
    takes: "`[ipBlock, count, cidrBits]`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let expressions = FUNCTION.arguments::<3>(argument, at)?;
    let mut texts: [String; 3] = Default::default();
    for (index, expression) in expressions.iter().enumerate() {
        let at = at.index(index);
        let node = eval(expression, scope, &at)?;
        if let Some(reason) = node.unknown() {
            return Ok(Node::Unknown(reason.clone()));
        }
        texts[index] = plain_text(&node, &at)?;
    }
    let [block_text, count_text, bits_text] = &texts;

    let Some(block) = Block::parse(block_text) else {
        let problem = format!("takes a CIDR block such as `10.0.0.0/16`, not `{block_text}`");
        return Err(FUNCTION.error(&problem, at));
    };
    let count = parse_from_one_to(256, count_text, "count", at)?;
    let host_bits = parse_from_one_to(block.address_bits, bits_text, "cidrBits", at)?;

    let Some(blocks) = block.divide(count, host_bits) else {
        let new_prefix_length = block.address_bits - host_bits;
        let problem =
            format!("cannot fit {count} blocks of /{new_prefix_length} into a /{}", block.prefix_length);
        return Err(FUNCTION.error(&problem, at));
    };
    Ok(Node::List(blocks.into_iter().map(Node::text).collect()))
}

/// Returns the text of an evaluated argument, which has to be a scalar without secrets.
fn plain_text(node: &Node, at: &Path<'_>) -> Result<String> {
    let text = node.scalar_text();
    match text.as_ref().and_then(Text::as_plain) {
        Some(plain) => Ok(plain.to_owned()),
        None => Err(FUNCTION.error(&format!("takes strings and numbers, not {}", kind(node)), at)),
    }
}

/// Parses an argument as a number from 1 to `most`.
fn parse_from_one_to(most: u32, text: &str, argument_name: &str, at: &Path<'_>) -> Result<u32> {
    match text.trim().parse::<u32>() {
        Ok(number) if (1..=most).contains(&number) => Ok(number),
        _ => Err(FUNCTION.error(&format!("takes 1 to {most} as its `{argument_name}`, not `{text}`"), at)),
    }
}

/// A CIDR block.
struct Block {
    /// The first address.
    first: u128,
    /// The length of the network prefix, such as 16 for `10.0.0.0/16`.
    prefix_length: u32,
    /// The number of bits of an address: 32 for IPv4 and 128 for IPv6.
    address_bits: u32,
}

impl Block {
    fn parse(text: &str) -> Option<Self> {
        let (address, prefix_length) = text.trim().split_once('/')?;
        let prefix_length = prefix_length.parse().ok()?;
        let (address, address_bits): (u128, u32) = match address.parse::<Ipv4Addr>() {
            Ok(address) => (u32::from(address).into(), 32),
            Err(_) => (address.parse::<Ipv6Addr>().ok()?.into(), 128),
        };
        let host_bits = address_bits.checked_sub(prefix_length)?;
        // The address may be any address of the block, so its host bits are set to zero.
        let first = address.checked_shr(host_bits).unwrap_or(0).checked_shl(host_bits).unwrap_or(0);
        Some(Self { first, prefix_length, address_bits })
    }

    /// Returns the first `count` blocks with this number of host bits, or `None` if the block is too small
    /// for them.
    fn divide(&self, count: u32, host_bits: u32) -> Option<Vec<String>> {
        // The bits between the prefix of this block and the host bits number the new blocks.
        let numbering_bits = (self.address_bits - self.prefix_length).checked_sub(host_bits)?;
        // `count` is at most 256, so it always fits into 8 or more bits. Those cases skip the shift, which could
        // overflow.
        if numbering_bits < 8 && count > 1 << numbering_bits {
            return None;
        }
        Some((0..count).map(|index| self.subnet(index, host_bits)).collect())
    }

    /// Returns the block at `index`, in CIDR notation, if this block is divided into blocks with `host_bits`.
    fn subnet(&self, index: u32, host_bits: u32) -> String {
        let first = self.first + u128::from(index).unbounded_shl(host_bits);
        let address = match self.address_bits {
            32 => Ipv4Addr::from(u32::try_from(first).unwrap_or(u32::MAX)).to_string(),
            _ => Ipv6Addr::from(first).to_string(),
        };
        format!("{address}/{}", self.address_bits - host_bits)
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match FUNCTION.arguments::<3>(argument, at) {
        Ok(arguments) => analyzer.visit_list(arguments, at),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn t4_a_block_is_divided_into_smaller_ones() {
        let stack = sample();
        let table = [
            (json!(["192.168.0.0/16", 2, 8]), Ok(json!(["192.168.0.0/24", "192.168.1.0/24"]))),
            (
                json!(["192.168.0.0/24", "6", "5"]),
                Ok(json!([
                    "192.168.0.0/27",
                    "192.168.0.32/27",
                    "192.168.0.64/27",
                    "192.168.0.96/27",
                    "192.168.0.128/27",
                    "192.168.0.160/27",
                ])),
            ),
            (json!(["10.1.2.3/16", 1, 8]), Ok(json!(["10.1.0.0/24"]))),
            (json!(["10.0.0.0/30", 2, 1]), Ok(json!(["10.0.0.0/31", "10.0.0.2/31"]))),
            (json!(["10.0.0.0/24", 1, 8]), Ok(json!(["10.0.0.0/24"]))),
            (json!(["2001:db8::/56", 2, 64]), Ok(json!(["2001:db8::/64", "2001:db8:0:1::/64"]))),
            (json!(["::/0", 1, 128]), Ok(json!(["::/0"]))),
            (json!(["::/0", 2, 127]), Ok(json!(["::/1", "8000::/1"]))),
            (
                json!([{"Fn::Sub": "10.${Count}.0.0/16"}, {"Ref": "Count"}, 8]),
                Ok(json!(["10.2.0.0/24", "10.2.1.0/24"])),
            ),
            (json!([{"Ref": "NewBucket"}, 1, 8]), Err("known after `NewBucket`")),
            (json!(["10.0.0.0/24", 3, 7]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/24", 1, 9]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/16", 0, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/8", 257, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/16", 1, 0]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/16", 1, 33]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/33", 1, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0", 1, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0/16", 1, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/16", "many", 8]), Err("InvalidIntrinsic")),
            (json!([["10.0.0.0/16"], 1, 8]), Err("InvalidIntrinsic")),
            (json!(["10.0.0.0/16", 2]), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Cidr": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
        let all = stack.stored(&json!({"Fn::Cidr": ["10.0.0.0/16", 256, 8]})).unwrap();
        assert_eq!((all.as_array().unwrap().len(), &all[255]), (256, &json!("10.0.255.0/24")));
    }
}
