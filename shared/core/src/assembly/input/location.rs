//! A [`Location`] is the address of an uploaded assembly in S3. Start at [`Location::parse`].

use std::fmt;

/// The place to which an assembly was uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `s3://bucket/key.zip`
    Zip { bucket: String, key: String },
    /// `s3://bucket/prefix/`. The prefix ends with `/`, or is empty for the whole bucket.
    Prefix { bucket: String, prefix: String },
}

impl Location {
    /// Parses `s3://bucket/key.zip` or `s3://bucket/prefix/`. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let (bucket, key) = text.strip_prefix("s3://")?.split_once('/')?;
        if !is_bucket_name(bucket) {
            return None;
        }
        let bucket = bucket.to_owned();
        if key.is_empty() || key.ends_with('/') {
            Some(Self::Prefix { bucket, prefix: key.to_owned() })
        } else if key.to_ascii_lowercase().ends_with(".zip") {
            Some(Self::Zip { bucket, key: key.to_owned() })
        } else {
            None
        }
    }

    pub fn bucket(&self) -> &str {
        match self {
            Self::Zip { bucket, .. } | Self::Prefix { bucket, .. } => bucket,
        }
    }

    /// The key of the object that contains the document at a canonical path. This is the zip itself, or an
    /// object below the prefix.
    pub fn key_of(&self, path: &str) -> String {
        match self {
            Self::Zip { key, .. } => key.clone(),
            Self::Prefix { prefix, .. } => format!("{prefix}{path}"),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zip { bucket, key: path } | Self::Prefix { bucket, prefix: path } => {
                write!(f, "s3://{bucket}/{path}")
            }
        }
    }
}

fn is_bucket_name(name: &str) -> bool {
    (3..=63).contains(&name.len())
        && name.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assembly_is_a_zip_or_a_prefix() {
        let table = [
            ("s3://bucket/a/b.zip", true),
            ("s3://bucket/a.ZIP", true),
            ("s3://bucket/a/", true),
            ("s3://bucket/", true),
            ("s3://bucket", false),
            ("s3://bucket/a", false),
            ("s3:///a.zip", false),
            ("s3://Bucket/a.zip", false),
            ("https://bucket/a.zip", false),
        ];
        for (text, ok) in table {
            assert_eq!(Location::parse(text).is_some(), ok, "{text}");
            assert!(Location::parse(text).is_none_or(|location| location.to_string() == text));
        }
    }
}
