//! Patterns with `*` and `?`, for names of stacks and of asset storage.

/// Whether a pattern matches a text. `?` stands for one character other than `/`, `*` for any number of them,
/// and `**` for any number of characters including `/`. Every other character stands for itself.
pub fn glob_matches(pattern: &str, text: &str) -> bool {
    let text: Vec<char> = text.chars().collect();

    // This is dynamic programming: `matched[length]` says whether the part of the pattern that was read so far matches the first
    // `length` characters of the text. Each round reads one token of the pattern, and computes the next row.
    let mut matched = vec![false; text.len() + 1];
    matched[0] = true;
    for token in tokens(pattern) {
        matched = next_row(&matched, token, &text);
    }
    matched[text.len()]
}

pub fn is_glob(word: &str) -> bool {
    word.contains(['*', '?'])
}

#[derive(Clone, Copy)]
enum Token {
    Literal(char),
    QuestionMark,
    Star,
    /// Two or more stars in a row.
    DoubleStar,
}

impl Token {
    fn accepts(self, character: char) -> bool {
        match self {
            Self::Literal(literal) => character == literal,
            Self::QuestionMark | Self::Star => character != '/',
            Self::DoubleStar => true,
        }
    }
}

fn tokens(pattern: &str) -> Vec<Token> {
    let mut tokens: Vec<Token> = Vec::new();
    for character in pattern.chars() {
        match (character, tokens.last_mut()) {
            ('*', Some(last @ (Token::Star | Token::DoubleStar))) => *last = Token::DoubleStar,
            ('*', _) => tokens.push(Token::Star),
            ('?', _) => tokens.push(Token::QuestionMark),
            _ => tokens.push(Token::Literal(character)),
        }
    }
    tokens
}

/// Returns which prefixes of the text match after `token`, by their lengths. `previous` says which ones matched before it.
fn next_row(previous: &[bool], token: Token, text: &[char]) -> Vec<bool> {
    let repeats = matches!(token, Token::Star | Token::DoubleStar);

    let mut row = vec![repeats && previous[0]];
    for (index, &character) in text.iter().enumerate() {
        let is_match = if repeats {
            let takes_nothing = previous[index + 1];
            let takes_one_more = row[index] && token.accepts(character);
            takes_nothing || takes_one_more
        } else {
            previous[index] && token.accepts(character)
        };
        row.push(is_match);
    }
    row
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
