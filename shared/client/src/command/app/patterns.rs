//! Matches the stack arguments of a command, such as `Api`, `'Dev/*'` or `'!Canary'`, against the stacks of an app.
//!
//! Each argument is called a *word* here. A word is first compared with construct paths (`display_name`), such as
//! `Dev/Api`, as the CDK CLI does. Only if that finds nothing is it compared with the names that the stacks have in
//! AWS, such as `Dev-Api`.

use std::collections::BTreeSet;

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::manifests::tree::{Assembly, AssemblyStack};
use cdkd_core::assembly::stacks::glob::glob_matches;
use cdkd_core::assembly::stacks::select::{find_stacks, stack_not_found, unambiguous_name};
use globset::{GlobBuilder, GlobMatcher};

/// Indices in [`Assembly::stacks`].
pub type Indices = BTreeSet<usize>;

/// What a pattern with wildcards is compared with. A word without wildcards may be a stack name in either case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wildcards {
    /// Only construct paths, as in the CDK CLI, so `*` does not select stacks inside stages.
    OnlyPaths,
    /// Also stack names, so `*` selects all stacks.
    AlsoNames,
}

#[derive(Default)]
pub struct Matches {
    pub stacks: Indices,
    /// The words that match no stack of the app.
    pub unknown: Vec<String>,
}

pub fn is_pattern(word: &str) -> bool {
    word.contains(['*', '?', '[', '{']) || is_exclusion(word)
}

pub fn is_exclusion(word: &str) -> bool {
    word.starts_with('!')
}

/// Whether a stack is deployed to `account`. That is also true for a stack whose `env` names no account.
pub fn is_in_account(stack: &AssemblyStack, account: &str) -> bool {
    stack.artifact.environment.account.as_ref().is_none_or(|stack_account| stack_account == account)
}

/// Returns the stacks that are in no stage, which are those in the root folder of the assembly.
pub fn top_level(assembly: &Assembly) -> Indices {
    indices(assembly, |stack| stack.folder.is_empty())
}

/// Returns the stacks with these indices.
pub fn stacks_at<'a>(assembly: &'a Assembly, indices: &Indices) -> impl Iterator<Item = &'a AssemblyStack> {
    indices.iter().filter_map(|index| assembly.stacks.get(*index))
}

fn indices(assembly: &Assembly, is_selected: impl Fn(&AssemblyStack) -> bool) -> Indices {
    assembly
        .stacks
        .iter()
        .enumerate()
        .filter(|(_, stack)| is_selected(stack))
        .map(|(index, _)| index)
        .collect()
}

/// Compiles a pattern. Returns `None` if it has syntax that the CDK CLI might interpret differently from `globset`.
pub fn glob(word: &str) -> Option<GlobMatcher> {
    // Only plain characters, `*`, `?` and lists such as `{a,b}` are accepted.
    let has_only_supported_characters =
        word.chars().all(|letter| letter.is_alphanumeric() || "-_/*?{,}".contains(letter));
    let are_all_braces_lists = word.split('{').skip(1).all(begins_with_list_items);
    if !has_only_supported_characters || !are_all_braces_lists {
        return None;
    }
    let glob = GlobBuilder::new(word).literal_separator(true).empty_alternates(true).build().ok()?;
    Some(glob.compile_matcher())
}

/// Whether the text after a `{` has a comma before its `}`.
fn begins_with_list_items(after_brace: &str) -> bool {
    after_brace.split_once('}').is_some_and(|(items, _)| items.contains(','))
}

/// Returns the stacks that one word matches.
///
/// `glob_matches` and `find_stacks` have the simpler rules of the deploy in AWS, whose only wildcards are `*`, `**` and `?`. `find_stacks`
/// compares the word with stack names, construct paths and artifact ids.
fn find(assembly: &Assembly, word: &str, wildcards: Wildcards) -> Indices {
    let by_path = match glob(word) {
        Some(matcher) => indices(assembly, |stack| matcher.is_match(&stack.artifact.display_name)),
        None => indices(assembly, |stack| glob_matches(word, &stack.artifact.display_name)),
    };

    let may_be_name = wildcards == Wildcards::AlsoNames || !is_pattern(word);
    // As a path, `*` would miss the stacks inside stages.
    let needs_names = by_path.is_empty() || word == "*";
    if may_be_name && needs_names {
        return find_stacks(assembly, word).into_iter().collect();
    }
    by_path
}

/// Returns the stacks that the words select. If there are no words, or only exclusions, the selection starts from all
/// stacks. If any word is an exclusion, `wildcards` is ignored and all patterns are compared only with paths.
pub fn matches(assembly: &Assembly, words: &[String], wildcards: Wildcards) -> Result<Matches> {
    let (exclusions, inclusions): (Vec<_>, Vec<_>) = words.iter().partition(|word| is_exclusion(word));
    let wildcards = if exclusions.is_empty() { wildcards } else { Wildcards::OnlyPaths };

    let mut found = Matches::default();
    if inclusions.is_empty() {
        found.stacks.extend(0..assembly.stacks.len());
    }
    for word in inclusions {
        let stacks = find(assembly, word, wildcards);
        if stacks.is_empty() {
            found.unknown.push(word.clone());
        }
        found.stacks.extend(stacks);
    }

    for exclusion in exclusions {
        // An exclusion that cannot be parsed is an error, because ignoring it would select the stacks that it should protect.
        let word = &exclusion[1..];
        if glob(word).is_none() && find(assembly, word, wildcards).is_empty() {
            return Err(Error::with_code(
                Code::InvalidInput,
                format!("`{exclusion}` is not a valid pattern for excluding stacks"),
            )
            .hint("exclude each stack with a separate argument, such as `'!Canary' '!Dev/*'`"));
        }
        // For CDK, `Web/**` also matches `Web` itself.
        for word in [word, word.trim_end_matches("/**")] {
            found.stacks = &found.stacks - &find(assembly, word, wildcards);
        }
    }
    Ok(found)
}

/// Like [`matches()`], but fails if a word matches no stack.
pub fn select(assembly: &Assembly, words: &[String], wildcards: Wildcards) -> Result<Indices> {
    let found = matches(assembly, words, wildcards)?;
    match found.unknown.first() {
        Some(word) => Err(stack_not_found(assembly, word).into()),
        None => Ok(found.stacks),
    }
}

/// Translates the words into the list `stacks` for the input of a deploy. The deploy has simpler rules for patterns, so a word is passed on
/// only if both rules select the same stacks. Any other word is replaced by the names of its stacks.
pub fn stacks_for_deploy_input(assembly: &Assembly, words: &[String], account: &str) -> Result<Vec<String>> {
    if words.iter().any(|word| is_exclusion(word)) {
        return names_after_exclusions(assembly, words, account);
    }

    let mut names = Vec::new();
    for word in words {
        let matched = find(assembly, word, Wildcards::AlsoNames);
        let matched_by_deploy = find_stacks(assembly, word);
        if matched.iter().eq(&matched_by_deploy) {
            names.push(word.clone());
        } else {
            names.extend(stacks_at(assembly, &matched).map(|stack| unambiguous_name(assembly, stack)));
        }
    }
    Ok(names)
}

/// Returns the names of the stacks that the words select. The deploy knows no exclusions, so none of the words can be passed on.
fn names_after_exclusions(assembly: &Assembly, words: &[String], account: &str) -> Result<Vec<String>> {
    let selected = select(assembly, words, Wildcards::OnlyPaths)?;
    // Stacks of other accounts are included only if a word is more specific than `*` or `**`.
    let has_specific_word =
        words.iter().any(|word| !is_exclusion(word) && !["*", "**"].contains(&word.as_str()));

    let mut names = Vec::new();
    for stack in stacks_at(assembly, &selected) {
        if has_specific_word || is_in_account(stack, account) {
            names.push(unambiguous_name(assembly, stack));
        }
    }
    if names.is_empty() {
        return Err(stack_not_found(assembly, &words.join(" ")).into());
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_word_means_first_what_it_means_to_cdk() {
        let stack = |(path, name): (&str, &str)| {
            let properties = json!({ "templateFile": "t.json", "stackName": name });
            let artifact = json!({ "type": "aws:cloudformation:stack", "displayName": path, "properties": properties,
                "environment": "aws://unknown-account/unknown-region" });
            (path.replace('/', ""), artifact)
        };
        let stacks = [("Web", "Web"), ("Europe", "Web"), ("DevTools", "tools"), ("Dev/Api", "Dev-Api")];
        let manifest =
            json!({ "version": "36.0.0", "artifacts": stacks.into_iter().map(stack).collect::<Value>() });
        let assembly = crate::app::read_stacks(|_| Ok(Some(manifest.to_string().into_bytes()))).unwrap();

        let table = [
            ("Web", "/Web"),
            ("tools Dev/* * Missing", "tools Dev/* * Missing"),
            ("Dev*", "DevTools"),
            ("Dev-*", "Dev-*"),
            ("!Web", "Europe DevTools Dev/Api"),
            ("* !Web !tools", "Europe"),
            ("!{Web,Europe}", "DevTools Dev/Api"),
            ("!(Web|Europe)", "InvalidInput"),
            ("!Web{,Db}", "Europe DevTools Dev/Api"),
            ("[!W]*", "[!W]*"),
            ("!**", "StackNotFound"),
        ];
        for (line, expected) in table {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let found = stacks_for_deploy_input(&assembly, &words, "123456789012");
            assert_eq!(
                found.map_or_else(|error| error.code.clone(), |names| names.join(" ")),
                expected,
                "{line}"
            );
        }
        assert_eq!(find_stacks(&assembly, "/Web"), [0]);
    }
}
