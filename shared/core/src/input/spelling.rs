//! Decides whether the name of a field is another spelling of a known one.

/// Returns how many typos lie between two names, or `None` if they are different words. Case and separators do not
/// count, and two letters that have changed places are one typo.
pub(crate) fn typos(written: &str, known: &str) -> Option<usize> {
    let written = normalize(written);
    let known = normalize(known);

    // These are other words for the two fields that people guess most often.
    let is_synonym = match known.as_str() {
        "dryrun" => {
            ["dry", "plan", "planonly", "preview"].contains(&written.as_str()) || written.contains("dryrun")
        }
        "stacks" => ["stackname", "stacknames"].contains(&written.as_str()),
        _ => false,
    };
    if is_synonym {
        return Some(0);
    }

    // A name that is two or more letters longer is another word.
    if written.chars().count() > known.len() + 1 {
        return None;
    }

    let typos = strsim::osa_distance(&written, &known);
    (typos <= allowed_typos(&written, &known)).then_some(typos)
}

/// Returns how many typos `written` may have, and still stand for `known`. A longer name may have more.
fn allowed_typos(written: &str, known: &str) -> usize {
    // Another first letter often makes another word: `mail` is not `fail`, and `callback` is not `rollback`.
    let has_same_first_letter = written.chars().next() == known.chars().next();
    let has_no_new_letter = written.chars().all(|letter| known.contains(letter));

    match known.len() {
        0..=4 if !has_same_first_letter && !has_no_new_letter => 0,
        8.. if has_same_first_letter => 2,
        _ => 1,
    }
}

/// Returns a name in lower case and without separators.
fn normalize(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
