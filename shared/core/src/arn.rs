//! Amazon Resource Names. The IAM User Guide describes them under "Identify AWS resources with Amazon Resource Names".

/// The fields of an ARN: `arn:{partition}:{service}:{region}:{account}:{resource}`.
///
/// Documents keep ARNs as the texts that AWS has returned, so this type only borrows from one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arn<'a> {
    pub partition: &'a str,
    pub service: &'a str,
    /// It is empty for a global service such as IAM.
    pub region: &'a str,
    /// It is empty for a bucket.
    pub account: &'a str,
    /// The rest, which may contain colons and slashes.
    pub resource: &'a str,
}

impl<'a> Arn<'a> {
    /// Splits a text into the fields, or returns `None` if it is no ARN.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut fields = text.strip_prefix("arn:")?.splitn(5, ':');
        Some(Self {
            partition: fields.next()?,
            service: fields.next()?,
            region: fields.next()?,
            account: fields.next()?,
            resource: fields.next()?,
        })
    }

    /// Returns what follows the kind of the resource: `Api` for `function:Api` and for `function:Api:live`.
    pub fn resource_name(&self) -> Option<&'a str> {
        self.resource.split(':').nth(1)
    }
}

/// Returns the name of an execution of Step Functions, which is the end of its ARN.
pub fn execution_name(execution_arn: &str) -> &str {
    execution_arn.rsplit_once(':').map_or(execution_arn, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_keeps_its_colons() {
        let arn = Arn::parse("arn:aws-cn:lambda:cn-north-1:111122223333:function:Api:live").unwrap();

        assert_eq!((arn.partition, arn.service, arn.account), ("aws-cn", "lambda", "111122223333"));
        assert_eq!(arn.parsed_region().unwrap().as_str(), "cn-north-1");
        assert_eq!((arn.resource, arn.resource_name()), ("function:Api:live", Some("Api")));
    }

    #[test]
    fn a_bucket_has_neither_region_nor_account() {
        let arn = Arn::parse("arn:aws:s3:::bucket/key").unwrap();

        assert_eq!((arn.parsed_region(), arn.account, arn.resource), (None, "", "bucket/key"));
    }

    #[test]
    fn other_texts_are_no_arns() {
        for text in ["", "queue", "arn:aws:s3::", "urn:aws:s3:::bucket"] {
            assert_eq!(Arn::parse(text), None, "{text}");
        }
    }
}
