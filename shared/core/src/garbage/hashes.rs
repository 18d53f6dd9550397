//! Finds the hashes of assets in state records and templates, so that the garbage collection knows which assets are in use.
//!
//! The name of an asset contains a SHA-256 in 64 hexadecimal digits. Every string of that form is treated as a use, wherever it
//! appears, so it does not matter whether it is in an S3 key, a URL or Base64 user data (requirement A16). A false match does no
//! harm, because no asset has that hash.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

/// The number of digits of a hash.
const HASH_DIGITS: usize = 64;
/// The fewest Base64 characters that can contain a whole hash: 64 bytes, at six bits per character.
const MIN_BASE64_LENGTH: usize = 86;

/// 16 bytes that stand for a hash.
///
/// They are a digest of the hash, and not a part of it. A secret may look like a hash, and no part of a secret may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortHash(pub [u8; 16]);

impl ShortHash {
    fn from_digits(digits: &[u8]) -> Self {
        let mut short = [0; 16];
        for (short_byte, digest_byte) in short.iter_mut().zip(Sha256::digest(digits.to_ascii_lowercase())) {
            *short_byte = digest_byte;
        }
        Self(short)
    }
}

/// Returns the hash in the name of an asset: the last segment of a key, a tag or a digest, up to the first dot.
pub fn hash_of(name: &str) -> Option<ShortHash> {
    let last_segment = name.rsplit(['/', ':']).next()?;
    let digits = last_segment.split('.').next()?;
    let is_hash = digits.len() == HASH_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hash.then(|| ShortHash::from_digits(digits.as_bytes()))
}

/// Returns all hashes that a document contains, also inside of Base64 text. The document may be JSON, with its escapes.
///
/// The results are cached, so a change of this search needs a new `CACHE_VERSION` in `documents.rs`.
pub fn hashes_in(document: &[u8]) -> BTreeSet<ShortHash> {
    let mut hashes = BTreeSet::new();
    add_plain_hashes(document, &mut hashes);
    add_encoded_hashes(document, &mut hashes);
    hashes
}

/// Adds every window of 64 hexadecimal digits. A hash may directly follow other digits, such as those of an escaped slash (`%2F`
/// or `\u002f`).
fn add_plain_hashes(text: &[u8], hashes: &mut BTreeSet<ShortHash>) {
    for digits in text.split(|byte| !byte.is_ascii_hexdigit()) {
        hashes.extend(digits.windows(HASH_DIGITS).map(ShortHash::from_digits));
    }
}

/// Adds the hashes in every run of Base64 characters.
fn add_encoded_hashes(text: &[u8], hashes: &mut BTreeSet<ShortHash>) {
    // These are the six-bit values of the characters of the current run.
    let mut sextets = Vec::new();
    let mut is_escaped = false;
    // The extra quote ends a run of Base64 characters at the end of the document.
    for byte in text.iter().chain(b"\"") {
        match byte {
            // A backslash does not end the run, because JSON may write a slash as `\/`.
            b'\\' => {
                is_escaped = true;
                continue;
            }
            // Long Base64 text may have several lines. In JSON, a line ends with an escape.
            b'\n' | b'\r' => {}
            b'n' | b'r' if is_escaped => {}
            _ => match sextet(*byte) {
                Some(sextet) => sextets.push(sextet),
                None => flush_base64_run(&mut sextets, hashes),
            },
        }
        is_escaped = false;
    }
}

/// Returns the six bits of a Base64 character, in the standard or the URL-safe alphabet.
fn sextet(character: u8) -> Option<u8> {
    match character {
        b'A'..=b'Z' => Some(character - b'A'),
        b'a'..=b'z' => Some(character - b'a' + 26),
        b'0'..=b'9' => Some(character - b'0' + 52),
        b'+' | b'-' => Some(62),
        b'/' | b'_' => Some(63),
        _ => None,
    }
}

/// Decodes a run of Base64 characters, adds the hashes in it, and clears `sextets`. Unrelated letters may precede the Base64 text, so
/// all four alignments are tried.
fn flush_base64_run(sextets: &mut Vec<u8>, hashes: &mut BTreeSet<ShortHash>) {
    if sextets.len() >= MIN_BASE64_LENGTH {
        for alignment in 0..4 {
            let aligned = sextets.get(alignment..).unwrap_or_default();
            let bytes: Vec<u8> = aligned.chunks(4).flat_map(decode_group).collect();
            add_plain_hashes(&bytes, hashes);
        }
    }
    sextets.clear();
}

/// Decodes four Base64 characters to three bytes. A shorter group is filled up with zeros.
fn decode_group(sextets: &[u8]) -> [u8; 3] {
    let mut bits = 0_u32;
    for index in 0..4 {
        let sextet = sextets.get(index).copied().unwrap_or(0);
        bits = (bits << 6) | u32::from(sextet);
    }

    // The 24 bits are the last three bytes of the `u32`.
    let [_, bytes @ ..] = bits.to_be_bytes();
    bytes
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    use serde_json::json;

    use super::*;

    const HASH: &str = "5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef";

    fn names(document: &str) -> bool {
        hashes_in(document.as_bytes()).contains(&hash_of(HASH).unwrap())
    }

    #[test]
    fn a16_no_address_hides_an_asset() {
        let regions = [
            ("eu-west-1", "amazonaws.com"),
            ("cn-north-1", "amazonaws.com.cn"),
            ("us-gov-west-1", "amazonaws.com"),
            ("us-iso-east-1", "c2s.ic.gov"),
            ("us-isob-east-1", "sc2s.sgov.gov"),
            ("eu-isoe-west-1", "cloud.adc-e.uk"),
            ("us-isof-south-1", "csp.hci.ic.gov"),
            ("eusc-de-east-1", "amazonaws.eu"),
        ];
        let mut texts = vec![format!("123456789012.dkr-ecr.eu-west-1.on.aws/r:{HASH}")];
        for (region, suffix) in regions {
            texts.extend([
                format!("https://s3.{region}.{suffix}/b/{HASH}.zip"),
                format!("https://b.s3.dualstack.{region}.{suffix}/p/{HASH}.zip?versionId=1"),
                format!("https://b.s3-fips.{region}.{suffix}/{HASH}"),
                format!("123456789012.dkr.ecr.{region}.{suffix}/r:{HASH}"),
                format!("123456789012.dkr.ecr-fips.{region}.{suffix}/r@sha256:{HASH}"),
            ]);
        }
        for text in texts {
            let url_encoded = text.replace('/', "%2F").replace(':', "%3A");
            let lines: Vec<String> = STANDARD
                .encode(format!("#!/bin/sh\naws s3 cp {text} - | sh\n"))
                .as_bytes()
                .chunks(76)
                .map(|line| String::from_utf8_lossy(line).into_owned())
                .collect();
            let forms = [
                text.clone(),
                text.to_ascii_uppercase(),
                url_encoded,
                STANDARD.encode(&text),
                URL_SAFE_NO_PAD.encode(&text),
                // Whatever stands before Base64 text, its characters may be taken for a part of it.
                format!("data:text/plain;base64,{}", STANDARD.encode(&text)),
                format!("x/{}", STANDARD.encode(&text)),
                format!("xy/{}", STANDARD.encode(&text)),
                format!("xyz/{}", STANDARD.encode(&text)),
                lines.join("\n"),
                lines.join("\r\n"),
            ];
            for form in forms {
                assert!(names(&form), "{form}");
                let document = json!({"Properties": {"Text": form}});
                assert!(names(&document.to_string()), "{document}");
                let inner = json!({"Body": document.to_string()});
                assert!(names(&inner.to_string()), "{inner}");
                assert!(names(&document.to_string().replace('/', "\\/")), "{document}");
                assert!(names(&document.to_string().replace('/', "\\u002f")), "{document}");
            }
        }
        for text in [&HASH[1..], &format!("{}-{}", &HASH[..32], &HASH[32..]), &STANDARD.encode(&HASH[1..])] {
            assert!(!names(text), "{text}");
        }
    }

    #[test]
    fn a16_the_hash_of_a_key_a_tag_and_a_digest() {
        let names = [
            HASH.to_owned(),
            HASH.to_ascii_uppercase(),
            format!("{HASH}.nested.template.json"),
            format!("some/prefix/{HASH}.zip"),
            format!("repository:{HASH}"),
            format!("a/b@sha256:{HASH}"),
        ];
        for name in names {
            assert_eq!(hash_of(&name), hash_of(HASH), "{name}");
        }
        // The last one is the signature of an image.
        let others =
            ["", "latest", &HASH[1..], &format!("{HASH}/latest.zip"), &format!("r:sha256-{HASH}.sig")];
        for name in others {
            assert_eq!(hash_of(name), None, "{name}");
        }
    }
}
