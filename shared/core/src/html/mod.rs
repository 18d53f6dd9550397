//! Makes pages for browsers. A page is one file that fetches nothing, and follows the light or dark mode of
//! its reader.

use crate::text::{escape, is_unprintable};

/// What all pages look like.
const STYLE: &str = include_str!("style.css");

/// Replaces the placeholders of a page. `parts` has pairs of a placeholder and its HTML, such as `("{title}", "Plan")`.
/// The page must have `{style}` first, and then the placeholders of `parts` in their order.
pub(crate) fn fill(page: &str, parts: &[(&str, String)]) -> String {
    let mut replacements = vec![("{style}", STYLE)];
    replacements.extend(parts.iter().map(|(placeholder, part)| (*placeholder, part.as_str())));

    let inserted_length: usize = replacements.iter().map(|(_, part)| part.len()).sum();
    let mut out = String::with_capacity(page.len() + inserted_length);

    // The placeholders are replaced in one pass, because an inserted text may look like a placeholder.
    let mut rest = page;
    for (placeholder, part) in replacements {
        let Some((before, after)) = rest.split_once(placeholder) else { continue };
        out.push_str(before);
        out.push_str(part);
        rest = after;
    }
    out.push_str(rest);
    out
}

/// Escapes text for HTML, also in attributes. Characters that would reverse the text are shown by their numbers.
pub(crate) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            other if is_unprintable(other) => out.push_str(&escape(other)),
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::several;

    #[test]
    fn what_is_put_in_is_put_in_once_and_is_no_markup() {
        let parts = [("{a}", escaped("{b} & <script>'\"")), ("{b}", several(1, "stack"))];
        let page = fill("<style>{style}</style>{a} {b} {c}", &parts);
        assert_eq!(
            page,
            format!("<style>{STYLE}</style>{{b}} &amp; &lt;script&gt;&#39;&quot; 1 stack {{c}}")
        );
        assert_eq!(escaped("a\u{202e}b"), "a\\u202eb");
        assert_eq!((several(0, "stack"), several(2, "stack")), ("0 stacks".into(), "2 stacks".into()));
    }
}
