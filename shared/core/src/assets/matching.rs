//! Decides whether a text names the *old storage*, which is the bucket and the repository of `cdk bootstrap`, and whether it refers to an
//! asset of the assembly. Such a name is *redirected*: replaced by the name of cdkd's own bucket or repository.
//!
//! The characters before and after a name decide whether it is complete: `….backup` and `my-…` are other
//! buckets. If a neighbouring text is not known yet, it counts as a part of the name (requirements A2, A4).
//!
//! With the old bucket `B`, `s3://B/<hash of an asset>.zip` and `arn:aws:s3:::B/*` are redirected. `s3://B/report.csv` is kept, because
//! no asset has that key.
//!
//! `docs/contributing/decisions/assets.md#only-constant-text-is-redirected` says why.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use super::table::{Redirection, StorageKind};

/// The text that comes directly before or after the text that is searched, such as the adjacent item of a `Fn::Join`.
#[derive(Clone, Debug)]
pub(super) struct Neighbour<'e> {
    /// The part of it that is known.
    pub text: Cow<'e, str>,
    /// Whether unknown text lies beyond the known part, seen from the text that is searched.
    pub continues_unknown: bool,
}

impl Neighbour<'_> {
    /// The text that is searched has nothing on this side.
    pub const NOTHING: Neighbour<'static> = Neighbour { text: Cow::Borrowed(""), continues_unknown: false };
    /// There is something, but nothing is known about it.
    pub const UNKNOWN: Neighbour<'static> = Neighbour { text: Cow::Borrowed(""), continues_unknown: true };

    pub fn is_nothing(&self) -> bool {
        self.text.is_empty() && !self.continues_unknown
    }
}

/// What tells a reference to an asset from one to another object in the old storage.
#[derive(Clone, Copy)]
pub(super) struct KnownAssets<'s> {
    /// The object keys and image tags of all assets. The rewrite has them, but they are not stored for the later steps
    /// of a run, which have `None`. There, every key counts as that of an asset, unless its reference is in `kept`.
    pub keys: Option<&'s BTreeSet<String>>,
    /// The references that the rewrite has left unchanged, because they do not refer to an asset. Each has the form
    /// `STORAGE/KEY`.
    pub kept: &'s BTreeSet<String>,
}

/// What happens to an occurrence of a name of the old storage.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action<'t> {
    /// It is replaced by the name of the new storage.
    Redirect(&'t Redirection),
    /// It stays, because it refers to an object or image that is not an asset of the assembly. The text is the
    /// reference, in the form `STORAGE/KEY`.
    Keep(String),
}

/// Decides what happens to the name `redirection.from` at the range `name_range` of a text between two neighbours.
/// Returns `None` if it is only a part of another name.
pub(super) fn decide<'t>(
    known_assets: &KnownAssets<'_>,
    redirection: &'t Redirection,
    before: &Neighbour<'_>,
    text: &str,
    after: &Neighbour<'_>,
    name_range: Range<usize>,
) -> Option<Action<'t>> {
    let text_before = text.get(..name_range.start)?;
    let text_after = text.get(name_range.end..)?;

    // The known text of the neighbours is added on both sides. Nearly always there is none, and nothing is copied.
    let text_before: Cow<'_, str> = if before.text.is_empty() {
        text_before.into()
    } else {
        format!("{}{text_before}", before.text).into()
    };
    let text_after: Cow<'_, str> =
        if after.text.is_empty() { text_after.into() } else { format!("{text_after}{}", after.text).into() };
    if !name_may_begin_after(&text_before, before.continues_unknown)
        || !name_may_end_before(&text_after, after.continues_unknown)
    {
        return None;
    }
    match key_or_tag(redirection.kind, &text_after, after.continues_unknown) {
        Some(key) if is_not_an_asset(known_assets, redirection, key) => {
            Some(Action::Keep(format!("{}/{key}", redirection.from)))
        }
        // The key is that of an asset, or the name has no complete key after it, as in `arn:aws:s3:::B/*`.
        _ => Some(Action::Redirect(redirection)),
    }
}

/// Whether a reference with this key stays unchanged, because the key does not belong to an asset.
fn is_not_an_asset(known_assets: &KnownAssets<'_>, redirection: &Redirection, key: &str) -> bool {
    match known_assets.keys {
        Some(keys) => {
            // A folder that contains assets counts as an asset.
            let is_folder_with_assets =
                key.ends_with('/') && keys.iter().any(|asset_key| asset_key.starts_with(key));
            !keys.contains(key) && !is_folder_with_assets
        }

        // Without the keys, only the references that an earlier rewrite has kept are known to be no assets.
        None => known_assets.kept.contains(&format!("{}/{key}", redirection.from)),
    }
}

fn is_name_character(c: u8) -> bool {
    c.is_ascii_alphanumeric() || c == b'-' || c == b'_'
}

/// Whether a name may begin after this text. `continues_unknown` says that unknown text comes before it.
fn name_may_begin_after(text: &str, continues_unknown: bool) -> bool {
    let bytes = text.as_bytes();
    match bytes.last() {
        None => !continues_unknown,
        Some(&last) if is_name_character(last) || last == b'.' => {
            // An encoded character such as `%2F` separates words, although it ends with a character that a
            // name may contain.
            matches!(bytes, [.., b'%', a, b] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit())
        }
        Some(_) => true,
    }
}

/// Whether a name may end before this text. `continues_unknown` says that unknown text comes after it.
fn name_may_end_before(text: &str, continues_unknown: bool) -> bool {
    let Some(rest) = text.strip_prefix('.') else {
        return match text.bytes().next() {
            None => !continues_unknown,
            Some(first) => !is_name_character(first),
        };
    };
    // After a dot, the name ends only if the dot ends a sentence or begins the host name of S3 or ECR.
    match rest.chars().next() {
        None => !continues_unknown,
        Some(next) => {
            let ends_sentence = next.is_whitespace() || matches!(next, '"' | '\'' | '`');
            let begins_host = ["s3.", "s3-", "dkr."].iter().any(|host| rest.starts_with(host));
            ends_sentence || begins_host
        }
    }
}

/// Returns the object key or image tag that follows a name. It is `None` if there is none, if it is a
/// pattern, or if a part of it is not known yet.
fn key_or_tag(kind: StorageKind, text_after_name: &str, continues_unknown: bool) -> Option<&str> {
    let (key, rest) = match kind {
        StorageKind::Bucket => split_off_object_key(text_after_name)?,
        StorageKind::Repository => split_off_image_tag(text_after_name)?,
    };
    // A dot at the end is the end of a sentence.
    let key = key.trim_end_matches('.');
    let is_incomplete =
        if rest.is_empty() { continues_unknown } else { begins_with_wildcard_or_variable(rest) };
    if key.is_empty() || is_incomplete { None } else { Some(key) }
}

/// Splits the text after the name of a bucket into the object key and the text after the key.
fn split_off_object_key(text_after_name: &str) -> Option<(&str, &str)> {
    // In a virtual-hosted-style URL, the key follows the host.
    let path = if text_after_name.starts_with('.') {
        let host_end = text_after_name.bytes().position(|c| !(is_name_character(c) || c == b'.'))?;
        text_after_name.get(host_end..)?
    } else {
        text_after_name
    };
    let key = path.strip_prefix('/')?;
    Some(split_at_or_end(key, key.find(ends_object_key)))
}

/// Whether a character is white space, or quotes, separates or expands text.
fn ends_object_key(c: char) -> bool {
    // Most characters of a key are letters and digits, so these are ruled out first.
    if c.is_ascii_alphanumeric() {
        return false;
    }
    c.is_whitespace() || "\"'`\\,;()<>[]{}$*?#&|=".contains(c)
}

/// Splits the text after the name of a repository into the tag or digest of an image, and the text after that.
fn split_off_image_tag(text_after_name: &str) -> Option<(&str, &str)> {
    let tag = text_after_name.strip_prefix([':', '@'])?;
    let end = tag.find(|c: char| !(c.is_ascii_alphanumeric() || "_.-:".contains(c)));
    Some(split_at_or_end(tag, end))
}

/// Whether a text begins with a wildcard, or with a variable of a shell or a template.
fn begins_with_wildcard_or_variable(text: &str) -> bool {
    if text.starts_with('?') {
        return !is_query(text);
    }
    text.starts_with(['*', '$', '{', '<'])
}

fn split_at_or_end(text: &str, at: Option<usize>) -> (&str, &str) {
    text.split_at(at.unwrap_or(text.len()))
}

/// Whether a text begins with `?name=value`, which follows the key in a URL. Any other `?` is a wildcard.
fn is_query(text: &str) -> bool {
    let after_question_mark = text.get(1..).unwrap_or_default();
    let name_length =
        after_question_mark.bytes().position(|c| !is_name_character(c)).unwrap_or(after_question_mark.len());
    name_length > 0 && after_question_mark.as_bytes().get(name_length) == Some(&b'=')
}
