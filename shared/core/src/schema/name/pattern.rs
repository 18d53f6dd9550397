//! Reads from the regular expression in a schema which characters a name may have, and how many. Start at [`Pattern::parse`].

/// The restrictions that a regular expression in a schema puts on names.
pub(super) struct Pattern {
    /// The largest length, or `None` if the pattern has no limit.
    pub(super) max_length: Option<usize>,
    pub(super) lower_case: bool,
    pub(super) separator: Option<char>,
}

/// A set of ASCII characters, with one bit for each character code.
#[derive(Clone, Copy)]
struct CharacterSet(u128);

impl CharacterSet {
    fn from_text(text: &str) -> Self {
        Self(text.bytes().filter(u8::is_ascii).fold(0, |set, byte| set | 1 << byte))
    }

    /// Returns the characters that `\w` stands for.
    fn word_characters() -> Self {
        Self::from_text(&[LOWER, UPPER, DIGITS, "_"].concat())
    }

    fn insert_all(&mut self, other: Self) {
        self.0 |= other.0;
    }

    fn contains_all(self, text: &str) -> bool {
        let wanted = Self::from_text(text).0;
        self.0 & wanted == wanted
    }
}

/// A character class with its quantifier, such as `[a-z0-9-]{1,30}`.
struct RepeatedClass {
    characters: CharacterSet,
    /// `None` means that there is no limit.
    max_repetitions: Option<usize>,
}

const LOWER: &str = "abcdefghijklmnopqrstuvwxyz";
const UPPER: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
const DIGITS: &str = "0123456789";

impl Pattern {
    /// Parses a sequence of character classes with quantifiers, such as `^[a-z][a-z0-9-]{1,30}$`. Most
    /// patterns have this form. Returns `None` for all others: groups, alternatives, negated classes and
    /// look-ahead.
    pub(super) fn parse(pattern: &str) -> Option<Self> {
        let classes = parse_classes(pattern)?;
        let (_, after_first) = classes.split_first()?;

        // The names that cdkd creates start with a letter, and may have letters and digits at any other position. So
        // the first class may lack digits, as in `[a-z][a-z0-9]*`, but only if it matches a single character.
        let allows_digits = all_allow(after_first, DIGITS) && all_repeated_allow(&classes, DIGITS);
        if !allows_digits || !all_allow(&classes, LOWER) {
            return None;
        }
        Some(Self {
            // The sum is `None` as soon as one class may repeat without limit.
            max_length: classes.iter().map(|class| class.max_repetitions).sum(),
            lower_case: !all_allow(&classes, UPPER),
            separator: ['-', '_']
                .into_iter()
                .find(|separator| all_repeated_allow(&classes, &separator.to_string())),
        })
    }
}

fn all_allow(classes: &[RepeatedClass], characters: &str) -> bool {
    classes.iter().all(|class| class.characters.contains_all(characters))
}

/// Like [`all_allow`], but skips the classes that match only one character. Such a class usually restricts the first
/// or the last character of a name, as in `[a-z][a-z0-9-]*[a-z0-9]`, and cdkd puts no separator there.
fn all_repeated_allow(classes: &[RepeatedClass], characters: &str) -> bool {
    let mut repeated = classes.iter().filter(|class| class.max_repetitions != Some(1));
    repeated.all(|class| class.characters.contains_all(characters))
}

fn parse_classes(pattern: &str) -> Option<Vec<RepeatedClass>> {
    let mut rest = pattern.trim_start_matches('^').trim_end_matches('$');
    let mut classes = Vec::new();
    while !rest.is_empty() {
        let (characters, after_class) = parse_class(rest)?;
        let (max_repetitions, after_quantifier) = parse_quantifier(after_class)?;
        classes.push(RepeatedClass { characters, max_repetitions });
        rest = after_quantifier;
    }
    Some(classes)
}

/// Parses `[…]` or `\w`. Returns the characters and the rest of the pattern.
fn parse_class(text: &str) -> Option<(CharacterSet, &str)> {
    if let Some(rest) = text.strip_prefix("\\w") {
        return Some((CharacterSet::word_characters(), rest));
    }
    let is_negated = text.starts_with("[^");
    if is_negated {
        return None;
    }

    let mut chars = text.strip_prefix('[')?.chars();
    let mut allowed = CharacterSet(0);
    // The previous character, if it can begin a range such as `a-z`.
    let mut range_start: Option<char> = None;
    loop {
        let character = chars.next()?;
        match (character, range_start.take()) {
            (']', _) => return Some((allowed, chars.as_str())),
            ('\\', _) => allowed.insert_all(parse_escape(chars.next()?)?),
            // Before the end of the class or an escape, `-` stands for itself.
            ('-', Some(first)) if !chars.as_str().starts_with([']', '\\']) => {
                let last = chars.next()?;
                let range: String = (first..=last).collect();
                allowed.insert_all(CharacterSet::from_text(&range));
            }
            _ => {
                allowed.insert_all(CharacterSet::from_text(&character.to_string()));
                range_start = Some(character);
            }
        }
    }
}

/// Returns what a character stands for after a backslash, or `None` for an escape that cdkd does not know, such as `\p`.
fn parse_escape(escaped: char) -> Option<CharacterSet> {
    match escaped {
        'w' => Some(CharacterSet::word_characters()),
        'd' => Some(CharacterSet::from_text(DIGITS)),
        's' => Some(CharacterSet::from_text(" ")),
        _ if escaped.is_ascii_alphanumeric() => None,
        _ => Some(CharacterSet::from_text(&escaped.to_string())),
    }
}

/// Parses `*`, `+`, `{n}`, `{n,}`, `{n,m}` or nothing. Returns the largest number of repetitions, or `None`
/// if there is no limit, and the rest of the pattern.
fn parse_quantifier(text: &str) -> Option<(Option<usize>, &str)> {
    if let Some(rest) = text.strip_prefix(['*', '+']) {
        return Some((None, rest));
    }
    let Some(rest) = text.strip_prefix('{') else { return Some((Some(1), text)) };
    let (body, rest) = rest.split_once('}')?;
    let max_repetitions = match body.split_once(',') {
        Some((_, "")) => None,
        Some((_, max_repetitions)) => Some(max_repetitions.parse().ok()?),
        None => Some(body.parse().ok()?),
    };
    Some((max_repetitions, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_say_which_names_are_allowed() {
        for (pattern, want) in [
            ("^[a-zA-Z0-9_-]{1,64}$", Some((Some(64), false, Some('-')))),
            ("[\\.\\-_A-Za-z0-9]+", Some((None, false, Some('-')))),
            ("^[\\w+=,.@-]+$", Some((None, false, Some('-')))),
            ("^[a-z][a-z0-9-]{2,31}$", Some((Some(32), true, Some('-')))),
            ("^[a-zA-Z][a-zA-Z0-9_]*$", Some((None, false, Some('_')))),
            ("^[a-zA-Z0-9]+$", Some((None, false, None))),
            ("^[-_A-Za-z-0-9][-_A-Za-z0-9 ]{1,126}[-_A-Za-z-0-9]$", Some((Some(128), false, Some('-')))),
            ("^[0-9A-Z]+$", None),
            ("^[a-zA-Z]+$", None),
            ("^[^:*]*$", None),
            ("^(a|b)$", None),
            ("^(?=.{2,256}$)[a-z0-9]+$", None),
            ("^[\\p{L}]+$", None),
            ("[a-z", None),
            ("", None),
        ] {
            let got = Pattern::parse(pattern).map(|p| (p.max_length, p.lower_case, p.separator));
            assert_eq!(got, want, "{pattern}");
        }
    }
}
