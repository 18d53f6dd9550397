//! The statements that the policies of cdkd's buckets have.

use serde_json::{Value, json};

/// Returns a statement that denies everything on a bucket under a condition.
fn denial(sid: &str, bucket_arn: &str, condition: &Value) -> Value {
    json!({
        "Sid": sid, "Effect": "Deny", "Principal": "*", "Action": "s3:*",
        "Resource": [bucket_arn, format!("{bucket_arn}/*")], "Condition": condition,
    })
}

/// Returns the statement that refuses requests without TLS.
pub fn tls_only(bucket_arn: &str) -> Value {
    denial("TlsOnly", bucket_arn, &json!({ "Bool": { "aws:SecureTransport": "false" } }))
}

/// Returns the statement that refuses all other accounts, whatever other policies allow.
pub fn own_account_only(bucket_arn: &str, account: &str) -> Value {
    denial(
        "DenyExternalAccounts",
        bucket_arn,
        &json!({ "StringNotEquals": { "aws:PrincipalAccount": account } }),
    )
}

pub fn policy(statements: &[Value]) -> Value {
    json!({ "Version": "2012-10-17", "Statement": statements })
}

/// Returns the statements of a policy, which may have a single one without a list.
pub fn statements(policy: &Value) -> Vec<Value> {
    match &policy["Statement"] {
        Value::Array(all) => all.clone(),
        Value::Null => Vec::new(),
        one => vec![one.clone()],
    }
}

/// Returns the `existing` policy with a statement added that refuses requests without TLS. Returns `None` if it has one already.
pub fn with_tls_only(existing: &Value, bucket_arn: &str) -> Option<Value> {
    let mut all_statements = statements(existing);
    if all_statements.iter().any(requires_tls) {
        return None;
    }
    all_statements.push(tls_only(bucket_arn));

    let mut extended = if existing.is_object() { existing.clone() } else { policy(&[]) };
    extended["Statement"] = all_statements.into();
    Some(extended)
}

/// Whether a statement is that of [`tls_only`], or another denial with a condition on TLS.
fn requires_tls(statement: &Value) -> bool {
    if statement["Sid"] == "TlsOnly" {
        return true;
    }
    let has_tls_condition = !statement["Condition"]["Bool"]["aws:SecureTransport"].is_null();
    statement["Effect"] == "Deny" && has_tls_condition
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_keeps_its_statements_and_gets_the_one_about_tls_once() {
        let arn = "arn:aws:s3:::b";
        let own = json!({ "Effect": "Allow" });
        for found in [json!({ "Statement": own }), json!({ "Statement": [own] })] {
            let extended = with_tls_only(&found, arn).unwrap();
            assert_eq!(statements(&extended), [own.clone(), tls_only(arn)]);
            assert_eq!(with_tls_only(&extended, arn), None);
        }
        assert_eq!(with_tls_only(&Value::Null, arn), Some(policy(&[tls_only(arn)])));
    }
}
