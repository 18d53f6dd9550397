//! Decides whether the name of a field is another spelling of a known one.

/// Returns how many typos lie between two names, or `None` if they are different words. Case and separators do not
/// count, and two letters that have changed places are one typo.
pub(crate) fn typos(written: &str, known: &str) -> Option<usize> {
    let written = letters(written);
    let known = letters(known);
    // Names such as `isDryRun` leave no doubt, and no other field is as costly to ignore.
    if known == "dryrun" && (written == "dry" || written.contains(&known)) {
        return Some(0);
    }

    // A name that is two or more letters longer is another word.
    if written.chars().count() > known.len() + 1 {
        return None;
    }

    // The longer a name is, the more typos are allowed. Another first letter often makes another word: `mail` is not `fail`, and
    // `callback` is not `rollback`.
    let begins_alike = written.chars().next() == known.chars().next();
    let allowed = match known.len() {
        0..=4 => usize::from(begins_alike || written.chars().all(|letter| known.contains(letter))),
        5..=7 => 1,
        _ => 1 + usize::from(begins_alike),
    };
    let typos = strsim::osa_distance(&written, &known);
    (typos <= allowed).then_some(typos)
}

fn letters(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
