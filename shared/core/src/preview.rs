//! Reads a text of a [preview](crate::value::Node::preview) back into its known and its unknown parts. Plans are stored and compared as
//! previews, and no other module knows how they mark what is unknown.

use serde_json::Value;

use crate::json;
use crate::value::Reason;

const PENDING: &str = "known after ";
const MAY_CHANGE: &str = "may change with ";

#[derive(Debug, PartialEq)]
enum Part<'t> {
    Known(&'t str),
    Unknown(Reason),
}

/// A text in which known and unknown parts alternate. The first and the last one are known, and may be empty.
#[derive(Debug)]
pub(crate) struct Preview<'t>(Vec<Part<'t>>);

impl<'t> Preview<'t> {
    pub fn parse(text: &'t str) -> Self {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, reason, after)) = first_unknown(rest) {
            parts.extend([Part::Known(before), Part::Unknown(reason)]);
            rest = after;
        }
        parts.push(Part::Known(rest));
        Self(parts)
    }

    pub fn is_known(&self) -> bool {
        self.0.len() == 1
    }

    pub fn into_reasons(self) -> impl Iterator<Item = Reason> {
        self.0.into_iter().filter_map(|part| match part {
            Part::Known(_) => None,
            Part::Unknown(reason) => Some(reason),
        })
    }

    /// Whether some values of the unknown parts would give this text.
    pub fn may_become(&self, text: &str) -> bool {
        let [Part::Known(first), between @ .., Part::Known(last)] = self.0.as_slice() else {
            return self.0 == [Part::Known(text)];
        };

        let mut rest = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
        for part in between {
            if let Part::Known(known) = part {
                rest = rest.and_then(|rest| Some(rest.split_once(known)?.1));
            }
        }
        rest.is_some()
    }

    /// Writes the text again, with other words for the unknown parts for which a function has some.
    pub fn replace(&self, words: impl Fn(&Reason) -> Option<String>) -> String {
        let written = self.0.iter().map(|part| match part {
            Part::Known(known) => (*known).to_owned(),
            Part::Unknown(reason) => words(reason).unwrap_or_else(|| reason.mark()),
        });
        written.collect()
    }
}

impl Reason {
    /// Returns what a preview has in the place of the value.
    pub(crate) fn mark(&self) -> String {
        format!("({self})")
    }

    /// Returns the value of a resource that is awaited, such as `Queue` or `Queue.Arn`.
    pub(crate) fn pending_value(&self) -> Option<String> {
        match self {
            Self::Pending { address, attribute: None } => Some(address.to_string()),
            Self::Pending { address, attribute: Some(name) } => Some(format!("{address}.{name}")),
            _ => None,
        }
    }

    fn parse(words: &str) -> Self {
        let value_after = |beginning: &str| {
            let value = words.strip_prefix(beginning)?.strip_prefix('`')?.strip_suffix('`')?;
            Some(value.split_once('.').map_or((value, None), |(id, name)| (id, Some(name.to_owned()))))
        };

        match (value_after(PENDING), value_after(MAY_CHANGE)) {
            (Some((id, attribute)), _) => Self::Pending { address: id.into(), attribute },
            (_, Some((id, Some(attribute)))) => Self::MayChange { address: id.into(), attribute },
            _ => Self::Other(words.to_owned()),
        }
    }
}

/// Returns the reasons of all unknown parts of a preview.
pub(crate) fn unknowns(preview: &Value) -> impl Iterator<Item = Reason> {
    json::strings(preview).flat_map(|text| Preview::parse(text).into_reasons())
}

pub(crate) fn has_unknown(preview: &Value) -> bool {
    unknowns(preview).next().is_some()
}

/// Splits a text at its first unknown part. A reason may have parentheses of its own, as those around the region of a stack.
fn first_unknown(text: &str) -> Option<(&str, Reason, &str)> {
    text.match_indices('(').find_map(|(start, _)| {
        let rest =
            text.get(start + 1..).filter(|rest| rest.starts_with(PENDING) || rest.starts_with(MAY_CHANGE))?;

        let mut depth = 1;
        let (words, after) = rest.split_once(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            depth == 0
        })?;
        Some((text.get(..start)?, Reason::parse(words), after))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_come_back_from_their_marks() {
        for reason in [
            Reason::Pending { address: "Child~Queue".into(), attribute: None },
            Reason::Pending { address: "Db".into(), attribute: Some("Endpoint.Address".into()) },
            Reason::MayChange { address: "Lookup".into(), attribute: "Value".into() },
            Reason::Other("known after the deploy of Data (us-east-1) as `url`".into()),
        ] {
            let text = format!("ä (b) {}) (known after", reason.mark());
            assert_eq!(Preview::parse(&text).replace(|_| None), text);
            assert_eq!(Preview::parse(&text).into_reasons().collect::<Vec<_>>(), [reason]);
        }
    }

    #[test]
    fn the_known_parts_decide_what_a_text_may_become() {
        let preview = Preview::parse("v1/(known after `A`)/blue/(known after `B`)/x");
        for (text, expected) in [
            ("v1/a/blue/b/x", true),
            ("v2/a/blue/b/x", false),
            ("v1/a/green/b/x", false),
            ("v1/a/blue/x", false),
        ] {
            assert_eq!(preview.may_become(text), expected, "{text}");
        }
    }
}
