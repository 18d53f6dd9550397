//! Checks whether the value of a secret occurs in some bytes, however it was escaped or encoded on its way there.
//!
//! `cdkdctl verify` and the tests use this search to check that no stored document or log has a secret. It is a check of the
//! [redactor](super::redactor), so the two deliberately share no code.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use memchr::memmem;
use zeroize::Zeroizing;

/// How many layers of escapes are removed. A history of Step Functions has a document in a string in a string, for example.
const MAX_LAYERS: usize = 5;

/// A Base64 form with fewer characters is not searched for, because it would occur by chance.
const MIN_BASE64_LENGTH: usize = 8;

/// The entities with which HTML and XML write characters.
const ENTITIES: [(&str, u8); 9] = [
    ("&amp;", b'&'),
    ("&lt;", b'<'),
    ("&gt;", b'>'),
    ("&quot;", b'"'),
    ("&#34;", b'"'),
    ("&#x22;", b'"'),
    ("&apos;", b'\''),
    ("&#39;", b'\''),
    ("&#x27;", b'\''),
];

/// One way to escape characters.
struct Escaping {
    /// The byte with which each escape begins.
    marker: u8,
    /// Appends what the escape at the beginning of some bytes stands for, and returns the length of the escape. It
    /// returns `None` and appends nothing if the marker begins no escape there.
    decode: fn(&[u8], &mut Vec<u8>) -> Option<usize>,
}

const ESCAPINGS: [Escaping; 3] = [
    Escaping { marker: b'\\', decode: decode_backslash },
    Escaping { marker: b'%', decode: decode_percent },
    Escaping { marker: b'&', decode: decode_entity },
];

/// A search for one secret.
pub struct SecretSearch {
    forms: Vec<Zeroizing<String>>,
}

impl SecretSearch {
    pub fn new(secret: &str) -> Self {
        // A query string has `+` for a space, which `decode_percent` does not turn back.
        let mut forms = vec![secret.to_owned(), secret.replace(' ', "+")];

        // What is encoded may be the secret itself, or a JSON document that has it.
        forms.extend(in_base64(secret));
        forms.extend(in_base64(&in_json(secret)));

        forms.sort();
        forms.dedup();
        Self { forms: forms.into_iter().map(Zeroizing::new).collect() }
    }

    /// Whether the secret is in some bytes: as it is, in Base64, or below the escapes of JSON, URLs and HTML.
    pub fn is_in(&self, content: impl AsRef<[u8]>) -> bool {
        self.is_in_layers(content.as_ref(), MAX_LAYERS)
    }

    fn is_in_layers(&self, content: &[u8], layers_left: usize) -> bool {
        if self.forms.iter().any(|form| memmem::find(content, form.as_bytes()).is_some()) {
            return true;
        }
        if layers_left == 0 {
            return false;
        }

        // Each kind of escape is removed by itself, because the secret may contain what looks like another kind.
        let mut decoded = ESCAPINGS.iter().filter_map(|escaping| escaping.remove_from(content));
        decoded.any(|inner| self.is_in_layers(&inner, layers_left - 1))
    }
}

impl Escaping {
    /// Removes one layer of escapes. Returns `None` if there are none.
    fn remove_from(&self, content: &[u8]) -> Option<Vec<u8>> {
        let mut decoded = Vec::new();
        let mut has_escapes = false;

        let mut rest = content;
        while let Some(position) = memchr::memchr(self.marker, rest) {
            let (before, escape) = rest.split_at(position);
            decoded.extend_from_slice(before);

            let length = (self.decode)(escape, &mut decoded);
            if length.is_none() {
                decoded.push(self.marker);
            }
            has_escapes |= length.is_some();
            rest = escape.get(length.unwrap_or(1)..).unwrap_or_default();
        }

        if !has_escapes {
            return None;
        }
        decoded.extend_from_slice(rest);
        Some(decoded)
    }
}

fn decode_backslash(escape: &[u8], decoded: &mut Vec<u8>) -> Option<usize> {
    let byte = match *escape.get(1)? {
        b'u' => return decode_code_units(escape, decoded),
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        // Markdown, shells and Python escape more punctuation than JSON does.
        other if other.is_ascii_punctuation() => other,
        _ => return None,
    };
    decoded.push(byte);
    Some(2)
}

/// Decodes `\uXXXX`, or the two of these that a character above U+FFFF needs.
fn decode_code_units(escape: &[u8], decoded: &mut Vec<u8>) -> Option<usize> {
    const ESCAPE_LENGTH: usize = r"\uXXXX".len();

    let (escapes, _rest) = escape.as_chunks::<ESCAPE_LENGTH>();
    let units = escapes.iter().take(2).map_while(|unit| hexadecimal(unit.strip_prefix(b"\\u")?));
    let character = char::decode_utf16(units).next()?.ok()?;

    decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    Some(character.len_utf16() * ESCAPE_LENGTH)
}

fn decode_percent(escape: &[u8], decoded: &mut Vec<u8>) -> Option<usize> {
    let byte = hexadecimal(escape.get(1..3)?)?;
    decoded.push(u8::try_from(byte).ok()?);
    Some(3)
}

fn decode_entity(escape: &[u8], decoded: &mut Vec<u8>) -> Option<usize> {
    let (entity, byte) = ENTITIES.iter().find(|(entity, _)| escape.starts_with(entity.as_bytes()))?;
    decoded.push(*byte);
    Some(entity.len())
}

fn hexadecimal(digits: &[u8]) -> Option<u16> {
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Returns a text as it stands inside of a JSON string.
fn in_json(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or_default().to_owned()
}

/// Returns what a text looks like inside of a longer text in Base64.
///
/// Base64 encodes groups of three bytes, so the result depends on whether zero, one or two bytes of a group precede the
/// text. A character at either end may also have bits of the neighboring bytes, and is then left out.
fn in_base64(text: &str) -> Vec<String> {
    let mut forms = Vec::new();
    for bytes_before in 0..3_usize {
        let bytes = [&vec![0; bytes_before], text.as_bytes()].concat();
        // A byte has 8 bits, and a character stands for 6. This range has the characters whose bits are all the text's.
        let own_characters = (bytes_before * 8).div_ceil(6)..bytes.len() * 8 / 6;

        for alphabet in [&STANDARD, &URL_SAFE] {
            forms.extend(alphabet.encode(&bytes).get(own_characters.clone()).map(str::to_owned));
        }
    }

    forms.retain(|form| form.len() >= MIN_BASE64_LENGTH);
    forms
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const SECRET: &str = r#"a"b\n%41 <ü&amp;'😀"#;

    #[test]
    fn a_secret_is_found_in_each_form() {
        let document = json!({ "password": SECRET }).to_string();
        let forms = [
            SECRET.to_owned(),
            document.clone(),
            json!({ "output": json!({ "cause": document }).to_string() }).to_string(),
            r"a\u0022b\\n%41 \u003c\u00fc\u0026amp;'\ud83d\ude00".to_owned(),
            "q=a%22b%5Cn%2541+%3C%C3%BC%26amp%3B%27%F0%9F%98%80".to_owned(),
            r"<td>a&quot;b\n%41 &lt;ü&amp;amp;&#39;😀</td>".to_owned(),
            STANDARD.encode(format!("user:{SECRET}")),
            URL_SAFE.encode(&document),
        ];

        for form in forms {
            assert!(SecretSearch::new(SECRET).is_in(&form), "{form}");
        }
    }

    #[test]
    fn other_texts_are_not_taken_for_it() {
        for text in ["", r"\", "%4", "&amp", r"\ud83d", r#"a"b\n%41 <ü&amp;'"#] {
            assert!(!SecretSearch::new(SECRET).is_in(text), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_secret_is_found_below_any_layers_of_escapes(
            secret in "[ -~]{8,32}", layers in proptest::collection::vec(0..3, 0..=4),
        ) {
            let mut text = format!("before {secret} after");
            for layer in layers {
                text = match layer {
                    0 => json!({ "value": text }).to_string(),
                    1 => utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string(),
                    _ => text.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;"),
                };
            }
            prop_assert!(SecretSearch::new(&secret).is_in(&text), "{}", text);
        }
    }
}
