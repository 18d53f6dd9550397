//! Creates the values of the pseudo parameter `AWS::StackId`.
//!
//! A stack of cdkd does not exist in CloudFormation, but templates expect an ARN that ends with a UUID. So cdkd makes one up in the
//! first deploy, and keeps it in the stack's record.

use crate::name::{Account, RecordKey};

/// Makes an `AWS::StackId` from random bytes, in the form that CloudFormation uses (requirement T11).
pub fn new_stack_id(account: &Account, key: &RecordKey, mut random: [u8; 16]) -> String {
    // The UUID has version 4 and variant 1 (RFC 9562).
    random[6] = (random[6] & 0x0f) | 0x40;
    random[8] = (random[8] & 0x3f) | 0x80;
    stack_id(account, key, &random)
}

/// Returns a placeholder for the id of a stack that has none yet. It has the right form, because templates
/// split it.
pub fn placeholder_stack_id(account: &Account, key: &RecordKey) -> String {
    stack_id(account, key, &[0; 16])
}

fn stack_id(account: &Account, key: &RecordKey, bytes: &[u8; 16]) -> String {
    let group = |range: std::ops::Range<usize>| hex::encode(&bytes[range]);
    format!(
        "arn:{}:cloudformation:{}:{account}:stack/{}/{}-{}-{}-{}-{}",
        key.region.partition().name,
        key.region,
        key.stack.flattened(),
        group(0..4),
        group(4..6),
        group(6..8),
        group(8..10),
        group(10..16),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t11_the_id_of_a_stack_has_the_form_of_cloudformation() {
        let key = RecordKey::parse("Web", "cn-north-1").unwrap();
        let account = "123456789012".parse().unwrap();
        let id = new_stack_id(&account, &key, [0xff; 16]);
        assert_eq!(
            id,
            "arn:aws-cn:cloudformation:cn-north-1:123456789012:stack/Web/ffffffff-ffff-4fff-bfff-ffffffffffff"
        );
        assert!(placeholder_stack_id(&account, &key).ends_with("/00000000-0000-0000-0000-000000000000"));
    }
}
