//! Finds the value of a secret (its *plaintext*) in a text, also where AWS repeats it in another form (requirement S22). The
//! redactor uses this to find what it has to mask.
//!
//! AWS does not return every value as it was sent. It cuts long values off in error messages, drops the newline at the end,
//! writes names in lower case, and encodes what becomes part of a URL or a header.

use std::cell::OnceCell;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use memchr::memmem;
use zeroize::Zeroizing;

/// The length up to which a plaintext is considered short. Short plaintexts occur in many texts by chance, so
/// one is recognized only if it is the whole text.
const MAX_SHORT_LENGTH: usize = 3;
/// The length from which a plaintext in another case or in Base64 is recognized inside of a word. Shorter forms are
/// recognized only as whole words: `admin` is not taken for a part of `AdministratorAccess`. A plaintext that is cut
/// off also needs at least this many characters to be recognized.
const MIN_DISTINCTIVE_LENGTH: usize = 8;

/// A text in which plaintexts are searched.
pub(super) struct Haystack<'t> {
    text: &'t str,
    /// This and `unescaped` are computed at most once, when the first search needs them.
    lower_case: OnceCell<Zeroizing<String>>,
    unescaped: OnceCell<Option<Unescaped>>,
}

/// A text with its percent escapes (RFC 3986) decoded. Encoders differ in which characters they escape, so the text is decoded
/// instead of encoding the plaintext.
struct Unescaped {
    bytes: Zeroizing<Vec<u8>>,
    /// For each decoded byte, its position in the original text. The length of that text comes last. For example,
    /// `a%20b` has the positions 0, 1, 4 and 5.
    positions: Vec<usize>,
}

impl Unescaped {
    /// Returns `None` if there are no escapes.
    fn parse(text: &str) -> Option<Self> {
        let first_percent = memchr::memchr(b'%', text.as_bytes())?;
        let mut bytes = Zeroizing::new(Vec::with_capacity(text.len()));
        let mut positions = Vec::with_capacity(text.len());
        let mut position = 0;
        while let Some(byte) = text.as_bytes().get(position) {
            let digits = if position >= first_percent && *byte == b'%' {
                text.get(position + 1..position + 3)
            } else {
                None
            };
            let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
            bytes.push(escaped.unwrap_or(*byte));
            positions.push(position);
            position += if escaped.is_some() { 3 } else { 1 };
        }
        positions.push(text.len());
        (bytes.len() < text.len()).then_some(Self { bytes, positions })
    }

    /// Appends the ranges of the original text that decode to `form`.
    fn find(&self, form: &str, found: &mut Vec<Range<usize>>) {
        for start in memmem::find_iter(&self.bytes, form) {
            if let (Some(start), Some(end)) =
                (self.positions.get(start), self.positions.get(start + form.len()))
            {
                found.push(*start..*end);
            }
        }
    }
}

impl<'t> Haystack<'t> {
    pub fn new(text: &'t str) -> Self {
        Self { text, lower_case: OnceCell::new(), unescaped: OnceCell::new() }
    }

    fn in_lower_case(&self) -> &str {
        self.lower_case.get_or_init(|| Zeroizing::new(self.text.to_ascii_lowercase())).as_str()
    }
}

/// The forms of one plaintext.
pub(super) struct Forms {
    plain: Zeroizing<String>,
    /// The forms that are fixed texts. `find` searches for percent escapes and for cut-off forms by other means. The
    /// list is empty for a short plaintext (see [`MAX_SHORT_LENGTH`]).
    spellings: Vec<Form>,
    /// How many characters the plaintext has.
    length: usize,
    /// How many bytes its first [`MIN_DISTINCTIVE_LENGTH`] characters have. The search for a cut-off plaintext starts
    /// from these. It is `None` if the plaintext is not longer than that, and no cut-off form is searched then.
    head_bytes: Option<usize>,
}

/// One spelling of a plaintext, with the rules for matching it.
struct Form {
    /// In lower case if case is ignored.
    text: Zeroizing<String>,
    ignores_case: bool,
    /// Whether a match counts only if no letter or digit is next to it.
    whole_word: bool,
    overhang: Overhang,
}

/// Whether the Base64 character on either side of a form has some bits of the plaintext, and so has to be masked too.
#[derive(Clone, Copy, Default)]
struct Overhang {
    left: bool,
    right: bool,
}

impl Form {
    /// Creates a form that matches anywhere, even inside of a word.
    fn exact(text: impl Into<String>) -> Self {
        Self {
            text: Zeroizing::new(text.into()),
            ignores_case: false,
            whole_word: false,
            overhang: Overhang::default(),
        }
    }

    /// Creates a form that may occur by chance where the plaintext does not: one in another case, or in Base64. If it
    /// is shorter than `MIN_DISTINCTIVE_LENGTH`, it matches only as a whole word.
    fn derived(text: impl Into<String>) -> Self {
        let form = Self::exact(text);
        Self { whole_word: form.text.chars().count() < MIN_DISTINCTIVE_LENGTH, ..form }
    }

    fn ignoring_case(text: &str) -> Self {
        Self { ignores_case: true, ..Self::derived(text.to_ascii_lowercase()) }
    }

    /// Appends the ranges at which this form occurs.
    fn find(&self, haystack: &Haystack<'_>, found: &mut Vec<Range<usize>>) {
        // A text that is shorter than the form cannot contain it, and so need not be copied in lower case.
        if haystack.text.len() < self.text.len() {
            return;
        }

        let text = if self.ignores_case { haystack.in_lower_case() } else { haystack.text };
        for start in occurrences(text, &self.text) {
            let end = start + self.text.len();
            let before = haystack.text.get(..start).and_then(|before| before.chars().next_back());
            let after = haystack.text.get(end..).and_then(|after| after.chars().next());
            let is_inside_word =
                before.is_some_and(char::is_alphanumeric) || after.is_some_and(char::is_alphanumeric);
            if self.whole_word && is_inside_word {
                continue;
            }

            // Widen the match by the Base64 characters that share bits with the plaintext.
            let mut range = start..end;
            if self.overhang.left && before.is_some_and(is_base64_character) {
                range.start -= 1;
            }
            if self.overhang.right && after.is_some_and(is_base64_character) {
                range.end += 1;
            }
            found.push(range);
        }
    }
}

fn is_base64_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "+/-_".contains(letter)
}

impl Forms {
    pub fn new(plain: &str) -> Self {
        let length = plain.chars().count();
        let head_bytes = plain.char_indices().nth(MIN_DISTINCTIVE_LENGTH).map(|(position, _)| position);

        let spellings = if length > MAX_SHORT_LENGTH { spellings_of(plain) } else { Vec::new() };
        Self { plain: Zeroizing::new(plain.to_owned()), spellings, length, head_bytes }
    }

    pub fn plain(&self) -> &str {
        &self.plain
    }

    /// Returns the places at which the plaintext stands in a text, in any form. They may overlap.
    pub fn find(&self, haystack: &Haystack<'_>) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        // A short plaintext has no spellings, and matches only if it is the whole text.
        if self.spellings.is_empty() {
            if !self.plain.is_empty() && haystack.text == self.plain() {
                found.push(0..haystack.text.len());
            }
            return found;
        }

        for form in &self.spellings {
            form.find(haystack, &mut found);
        }
        if let Some(unescaped) = haystack.unescaped.get_or_init(|| Unescaped::parse(haystack.text)) {
            unescaped.find(&self.plain, &mut found);
            // The data of an HTML form may have both escapes and plus signs.
            if self.plain.contains(' ') {
                unescaped.find(&Zeroizing::new(self.plain.replace(' ', "+")), &mut found);
            }
        }
        self.find_cut_off(haystack.text, &mut found);
        found
    }

    /// Finds places at which the plaintext is cut off. An ellipsis shows that it is. Without one, the text has to have the
    /// first half of the plaintext, because the beginning may stand there by chance.
    fn find_cut_off(&self, text: &str, found: &mut Vec<Range<usize>>) {
        let Some(head) = self.head_bytes.and_then(|bytes| self.plain.get(..bytes)) else { return };

        for start in occurrences(text, head) {
            let rest = text.get(start..).unwrap_or_default();
            let mut matching_characters = 0;
            let mut matching_bytes = 0;
            for (character, _) in rest.chars().zip(self.plain.chars()).take_while(|(a, b)| a == b) {
                matching_characters += 1;
                matching_bytes += character.len_utf8();
            }

            let after = text.get(start + matching_bytes..).unwrap_or_default();
            let ends_in_ellipsis = matching_characters > MIN_DISTINCTIVE_LENGTH
                && (after.starts_with("...") || after.starts_with('…'));
            if matching_characters * 2 >= self.length || ends_in_ellipsis {
                found.push(start..start + matching_bytes);
            }
        }
    }
}

/// Returns the plaintext itself, and the other forms in which AWS may repeat it.
fn spellings_of(plain: &str) -> Vec<Form> {
    let mut forms = vec![Form::exact(plain)];

    let trimmed = plain.trim_end();
    if trimmed != plain && trimmed.chars().count() > MAX_SHORT_LENGTH {
        forms.push(Form::exact(trimmed));
    }
    if plain.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        forms.push(Form::ignoring_case(trimmed));
    }
    // In the data of an HTML form (WHATWG URL Standard), a plus sign stands for a space.
    if trimmed.contains(' ') {
        forms.push(Form::exact(trimmed.replace(' ', "+")));
    }
    forms.extend(in_json(plain).map(Form::exact));
    forms.extend(in_base64(plain));
    forms
}

/// Returns the positions of all occurrences, which may overlap.
///
/// Most texts are so short that preparing a search for the whole form takes longer than looking for its first byte. A prepared
/// search cannot be kept, because its copy of the plaintext would stay in memory.
fn occurrences<'t>(text: &'t str, form: &'t str) -> impl Iterator<Item = usize> + 't {
    let text = text.as_bytes();
    let form = form.as_bytes();
    // The form can begin only where enough of the text is left for it.
    let beginnings = text.get(..(text.len() + 1).saturating_sub(form.len())).unwrap_or_default();
    memchr::memchr_iter(form.first().copied().unwrap_or_default(), beginnings)
        .filter(move |start| text.get(*start..).is_some_and(|rest| rest.starts_with(form)))
}

/// Returns the plaintext as it is written inside of a JSON string, if that differs.
fn in_json(plain: &str) -> Option<String> {
    let quoted = Zeroizing::new(serde_json::to_string(plain).ok()?);
    let inner = quoted.strip_prefix('"')?.strip_suffix('"')?;
    (inner != plain).then(|| inner.to_owned())
}

/// Returns the forms that a plaintext has in Base64. If it is only a part of what was encoded, as the password in the
/// header of Basic authentication, its form depends on how many bytes come before it.
fn in_base64(plain: &str) -> Vec<Form> {
    let mut forms = Vec::new();
    for engine in [&STANDARD, &URL_SAFE] {
        let whole = Zeroizing::new(engine.encode(plain));
        forms.push(Form::derived(whole.trim_end_matches('=')));
        // Base64 encodes three bytes at a time, so the plaintext can begin at three offsets within a group.
        for bytes_before in 0..3 {
            let mut bytes = Zeroizing::new(vec![0; bytes_before]);
            bytes.extend(plain.as_bytes());
            let encoded = Zeroizing::new(engine.encode(&*bytes));
            // Each character has six bits. The characters at both ends may also have bits of the neighbouring bytes,
            // which are unknown. So only the `inner` characters are searched for.
            let start = (bytes_before * 8).div_ceil(6);
            let end = bytes.len() * 8 / 6;
            let overhang = Overhang { left: bytes_before > 0, right: bytes.len() % 3 > 0 };
            if let Some(inner) = encoded.get(start..end) {
                forms.push(Form { overhang, ..Form::derived(inner) });
            }
        }
    }
    // Most plaintexts have the same form in both alphabets.
    let mut distinct: Vec<Form> = Vec::new();
    for form in forms {
        if !form.text.is_empty() && distinct.iter().all(|other| *other.text != *form.text) {
            distinct.push(form);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn found(plain: &str, text: &str) -> Vec<String> {
        let mut found = Forms::new(plain).find(&Haystack::new(text));
        found.sort_by_key(|range| (range.start, std::cmp::Reverse(range.end)));
        found.dedup();
        found.into_iter().map(|range| text[range].to_owned()).collect()
    }

    #[test]
    fn s22_a_plaintext_is_found_in_the_forms_in_which_aws_repeats_it() {
        let long = "correct horse/battery+staple\n";
        let table: &[(&str, &str, &str)] = &[
            (long, "x correct horse/battery+staple y", "correct horse/battery+staple"),
            (long, "the value 'correct horse/ba...' is invalid", "correct horse/ba"),
            (long, "the value 'correct h...' is invalid", "correct h"),
            (long, "CORRECT HORSE/BATTERY+STAPLE", "CORRECT HORSE/BATTERY+STAPLE"),
            (long, "q=correct%20horse%2fbattery%2bstaple%0a", "correct%20horse%2fbattery%2bstaple%0a"),
            (long, "q=correct+horse%2Fbattery%2Bstaple%0A", "correct+horse%2Fbattery%2Bstaple%0A"),
            (
                long,
                "all=%63%6f%72%72%65%63%74 %68orse/battery+staple%0a.",
                "%63%6f%72%72%65%63%74 %68orse/battery+staple%0a",
            ),
            ("my pass", "q=my+pass", "my+pass"),
            ("100%", "%31%30%30%25 and %", "%31%30%30%25"),
            ("hunter2!", "Basic dXNlcjpodW50ZXIyIQ==", "podW50ZXIyIQ"),
            ("hunter2!", "Basic dTpodW50ZXIyIQ==", "podW50ZXIyIQ"),
            ("aB3$", "value: YUIzJA==", "YUIzJA"),
            ("aB3$", "value: ab3$", "ab3$"),
            ("say \"it\"", r#"{"v": "say \"it\""}"#, r#"say \"it\""#),
        ];
        for (plain, text, expected) in table {
            let found = found(plain, text);
            assert!(found.iter().any(|form| form == expected), "{plain} in {text}: {found:?}");
        }
    }

    #[test]
    fn what_only_resembles_a_plaintext_is_left_alone() {
        let table = [
            ("admin", "arn:aws:iam::aws:policy/AdministratorAccess"),
            ("postgres://user:hunter2@db.internal:5432/app", "postgres://db.internal/other"),
            ("https://hooks.internal/a7d2", "https://..."),
            ("abc", "abcd"),
            ("prod", "Production"),
            ("", "anything"),
        ];
        for (plain, text) in table {
            assert_eq!(found(plain, text), [""; 0], "{plain} in {text}");
        }
        assert_eq!(found("abc", "abc"), ["abc"]);
        assert_eq!(found("prod", "my-prod-db"), ["prod"]);
    }

    proptest! {
        /// A plaintext is found in Base64 whatever stands around it.
        #[test]
        fn s22_base64_around_a_plaintext_does_not_hide_it(
            before in "[a-z:]{0,5}", plain in "[ -~]{8,20}", after in "[a-z:]{0,5}",
        ) {
            for engine in [&STANDARD, &URL_SAFE] {
                let text = engine.encode(format!("{before}{plain}{after}"));
                let found = found(&plain, &text);
                // At most the bits of the first and the last byte are left.
                prop_assert!(found.iter().any(|form| form.len() * 6 >= (plain.len() - 1) * 8), "{:?} in {}", found, text);
            }
        }

        #[test]
        fn any_text_is_searched(plain in ".{0,12}", text in ".{0,40}") {
            for range in Forms::new(&plain).find(&Haystack::new(&text)) {
                prop_assert!(text.get(range).is_some());
            }
        }
    }
}
