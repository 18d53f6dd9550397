//! Keeps the order of the modules of `shared/core` and `shared/aws` that `docs/contributing/architecture.md` states.

use std::fs;

use cdkd_test_support::workspace;

use crate::tidy::sources;

/// Returns the first names of the paths that follow `root` in a source, outside of its comments and tests.
fn used(source: &str, root: &str) -> Vec<String> {
    let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code: String = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut paths = Vec::new();
    for rest in code.split(root).skip(1) {
        match rest.strip_prefix('{').and_then(|group| group.split(';').next()) {
            Some(group) => paths.extend(group.split(',')),
            None => paths.push(rest),
        }
    }
    let first = |path: &str| {
        path.trim().chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect()
    };
    paths.into_iter().map(first).collect()
}

#[test]
fn uses_are_found_in_groups_and_expressions() {
    let source = "use crate::{plan,\n run::Run};\n// crate::drift\nfn f() { crate::state::g() }\nmod tests {\nuse crate::scrub;";
    assert_eq!(used(source, "crate::"), ["plan", "run", "state"]);
}

#[test]
fn a_module_of_the_core_uses_only_those_before_it() {
    check_order("shared/core/src/", 1);
}

#[test]
fn a_module_of_the_aws_crate_uses_only_those_before_it() {
    check_order("shared/aws/src/", 3);
}

/// `block` is the position of the list among the fences of its section.
fn check_order(folder: &str, block: usize) {
    let page = fs::read_to_string(workspace::root().join("docs/contributing/architecture.md")).unwrap();
    let (_, section) = page.split_once("## The order of modules").unwrap();
    let order: Vec<&str> = section.split("```").nth(block).unwrap().split_whitespace().collect();
    let rank = |module: &str| order.iter().position(|other| *other == module);
    let mut upward = Vec::new();
    for (path, source) in sources() {
        let Some(file) = path.strip_prefix(folder).and_then(|rest| rest.strip_suffix(".rs")) else {
            continue;
        };
        let is_test = file.ends_with("tests") || file.contains("/tests/") || file.ends_with("testing");
        if is_test || ["lib", "compatibility"].contains(&file) {
            continue;
        }
        let modules: Vec<&str> = file.trim_end_matches("/mod").split('/').collect();
        assert!(
            rank(modules[0]).is_some(),
            "docs/contributing/architecture.md gives `{}` no place",
            modules[0]
        );
        let names = [used(&source, "crate::"), used(&source, &"super::".repeat(modules.len()))].concat();
        upward.extend(
            names
                .iter()
                .filter(|name| rank(name) > rank(modules[0]))
                .map(|name| format!("{path} uses {name}")),
        );
    }
    assert!(upward.is_empty(), "move what both need into the earlier module: {upward:#?}");
}
