//! Patterns with `*` and `?`, for names of stacks and of asset storage.

/// Whether a pattern matches a text. `?` stands for one character other than `/`, `*` for any number of them,
/// and `**` for any number of characters including `/`. Every other character stands for itself.
pub fn glob_matches(pattern: &str, text: &str) -> bool {
    let pattern: Vec<char> = pattern.chars().collect();
    let text: Vec<char> = text.chars().collect();

    // This is dynamic programming: `reached[length]` says whether the part of the pattern that was read so far matches the first
    // `length` characters of the text. Each round reads one character of the pattern, or one run of stars, and computes the `next` row.
    let mut reached = vec![false; text.len() + 1];
    reached[0] = true;
    let mut position = 0;
    while let Some(&wanted) = pattern.get(position) {
        let stars = pattern.iter().skip(position).take_while(|c| **c == '*').count();
        let mut next = vec![stars > 0 && reached[0]];
        for (index, &character) in text.iter().enumerate() {
            let matches = if stars > 0 {
                // The stars match nothing, or they match one more character than in the previous column.
                reached[index + 1] || next[index] && (stars > 1 || character != '/')
            } else {
                reached[index] && (character == wanted || wanted == '?' && character != '/')
            };
            next.push(matches);
        }
        reached = next;
        position += stars.max(1);
    }
    reached[text.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t14_a_glob_matches_whole_names_and_a_single_star_no_slash() {
        let table = [
            ("*", "Web", true),
            ("*", "Prod/Web", false),
            ("**", "Prod/Web", true),
            ("Prod/*", "Prod/Web", true),
            ("Prod/*", "Prod/Inner/Web", false),
            ("Prod/**", "Prod/Inner/Web", true),
            ("W?b", "Web", true),
            ("W?b", "Wb", false),
            ("Prod?Web", "Prod/Web", false),
            ("*b*b", "bob", true),
            ("*b", "bob2", false),
            ("", "", true),
            ("**", "", true),
            ("[a]", "a", false),
            (&"*a".repeat(200), &"a".repeat(199), false),
        ];
        for (pattern, text, expected) in table {
            assert_eq!(glob_matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
