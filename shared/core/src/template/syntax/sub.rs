//! Parses the string of an `Fn::Sub`.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Sub`" (requirement T1).

/// A part of the string of an `Fn::Sub`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SubPart<'a> {
    Text(&'a str),
    /// `Name` of `${!Name}`, which stands for the text `${Name}`.
    Escaped(&'a str),
    /// `Name` of `${Name}`.
    Variable(&'a str),
}

/// Splits the string into its parts. A `${` without a `}` is ordinary text. Spaces around a name do not count (cfn-lint issue
/// 236).
pub(crate) fn parts(text: &str) -> Vec<SubPart<'_>> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, tail)) = split_at_placeholder(rest)
        && let Some((inside, after)) = tail.split_once('}')
    {
        if !before.is_empty() {
            parts.push(SubPart::Text(before));
        }
        parts.push(match inside.trim_start().strip_prefix('!') {
            Some(name) => SubPart::Escaped(name),
            None => SubPart::Variable(inside.trim()),
        });
        rest = after;
    }
    if !rest.is_empty() {
        parts.push(SubPart::Text(rest));
    }
    parts
}

/// Returns the text before the next `${` and the text after it. `memchr` makes the search fast for user data, which
/// can have several megabytes and only a few placeholders.
fn split_at_placeholder(text: &str) -> Option<(&str, &str)> {
    let bytes = text.as_bytes();
    let at = memchr::memchr_iter(b'$', bytes).find(|at| bytes.get(at + 1) == Some(&b'{'))?;
    Some((text.get(..at)?, text.get(at + 2..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t1_the_string_of_a_sub_is_split_into_parts() {
        assert_eq!(
            parts("a${ B }${!C}$${D"),
            [SubPart::Text("a"), SubPart::Variable("B"), SubPart::Escaped("C"), SubPart::Text("$${D")]
        );
        assert_eq!(parts(""), []);
        assert_eq!(parts("$ä${Ä}"), [SubPart::Text("$ä"), SubPart::Variable("Ä")]);
    }
}
