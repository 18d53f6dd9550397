//! Generates the reference of the state record from the structs that read and write it, and from their comments.
//!
//! The source is read with patterns, which `rustfmt` keeps true. `syn` would be both a dependency of macros and one of tests, and
//! Cargo would then compile the SDK once for the tests and once more for everything else.

use std::fmt::Write as _;
use std::path::Path;

use cdkd_test_support::workspace::check_generated;
use regex_lite::{Captures, Regex};

use super::GENERATED;
use crate::tidy::sources;

/// The doc comment and the attributes of a struct or a field.
const HEAD: &str = r"(?m)^((?: */// .*\n)*)((?: *#\[(?s:.*?)\]\n)*) *(?:pub\S* )?";

fn find<'t>(pattern: &str, text: &'t str) -> Option<Captures<'t>> {
    Regex::new(pattern).unwrap().captures(text)
}

/// Returns the items of the module `state` and of what it takes from `input`, which blank lines divide.
fn items() -> Vec<String> {
    let mut items = Vec::new();
    for (path, text) in sources() {
        let is_in_state =
            path.starts_with("shared/core/src/state/") && Path::new(&path).extension() == Some("rs".as_ref());
        if is_in_state
            || ["shared/core/src/input/triggers.rs", "shared/core/src/input/commit.rs"]
                .contains(&path.as_str())
        {
            items.extend(text.split("\n\n").map(str::to_owned));
        }
    }
    items
}

/// Finds the item that begins with the text `start`, which the pattern `rest` follows.
fn declaration<'i>(items: &'i [String], start: &str, rest: &str) -> Option<Captures<'i>> {
    let pattern = Regex::new(&format!("{HEAD}{start}{rest}")).unwrap();
    // The pattern is slow without optimization, so it gets only the items that can match.
    items.iter().filter(|item| item.contains(start)).find_map(|item| pattern.captures(item))
}

/// Describes the JSON of a Rust type, and adds the structs that it names to `sections`.
fn json_type(rust: &str, items: &[String], sections: &mut Vec<String>) -> String {
    let (name, inner) = rust.strip_suffix('>').and_then(|rest| rest.split_once('<')).unwrap_or((rust, ""));
    // The key of a map is always a string in JSON, so only the type of its values counts.
    let is_map = matches!(name, "BTreeMap" | "IndexMap");
    let inner = inner.split_once(", ").filter(|_| is_map).map_or(inner, |(_, values)| values);

    match name {
        "Field" | "Option" | "Box" | "Verbatim" => json_type(inner, items, sections),
        "List" | "Vec" | "BTreeSet" => format!("list of {}", json_type(inner, items, sections)),
        "BTreeMap" | "IndexMap" => format!("map of {}", json_type(inner, items, sections)),
        "Object" | "Map" | "Origin" => "object".to_owned(),
        "Value" => "JSON".to_owned(),
        "bool" => "boolean".to_owned(),
        "u32" | "u64" | "i64" | "Timestamp" => "number".to_owned(),
        "String" | "Digest" | "RoleArn" | "StackName" | "ResourceAddress" | "ExportName" | "PhysicalId"
        | "ResourceType" | "LogicalId" | "StackPath" => "string".to_owned(),
        _ if declaration(items, &format!("enum {name}"), " ").is_some() => "string".to_owned(),
        _ => {
            let newtype = || declaration(items, &format!("struct {name}"), r"\(pub (.*)\);");
            if let Some(alias) = declaration(items, &format!("type {name}"), " = (.*);").or_else(newtype) {
                return json_type(&alias[3], items, sections);
            }
            if !sections.iter().any(|section| section == name) {
                sections.push(name.to_owned());
            }
            format!("[{name}](#{})", name.to_lowercase())
        }
    }
}

fn one_line(comment: &str) -> String {
    comment.lines().map(|line| line.trim_start().trim_start_matches("/// ")).collect::<Vec<_>>().join(" ")
}

fn camel_case(name: &str) -> String {
    Regex::new("_(.)").unwrap().replace_all(name, |next: &Captures<'_>| next[1].to_uppercase()).into_owned()
}

#[test]
fn the_generated_page_of_the_state_record_is_current() {
    let mut page = format!(
        "# Fields of the state record\n\n[State documents](state-documents.md#the-state-record) says where records are, and which \
         versions there are. Most fields are left\nout while they are empty, and unknown fields are kept.\n{GENERATED}\n"
    );
    let items = items();
    let fields = Regex::new(&format!(r"{HEAD}(\w+): (.*),$")).unwrap();
    let mut sections = vec!["Record".to_owned()];
    let mut next = 0;
    while let Some(name) = sections.get(next).cloned() {
        next += 1;
        let item = declaration(&items, &format!("struct {name}"), r" \{\n((?s:.*))\}")
            .unwrap_or_else(|| panic!("`{name}` is no struct of the module `state`"));
        writeln!(page, "\n## {name}\n\n{}\n\n| field | type | holds |\n|---|---|---|", one_line(&item[1]))
            .unwrap();
        for field in fields.captures_iter(&item[3]).filter(|field| &field[3] != "unknown") {
            let key = match find(r#"rename = "(\w+)""#, &field[2]) {
                Some(renamed) => format!("`{}`", &renamed[1]),
                None if field[2].contains("flatten") => "all fields of".to_owned(),
                None => format!("`{}`", camel_case(&field[3])),
            };
            let json = json_type(&field[4], &items, &mut sections);
            writeln!(page, "| {key} | {json} | {} |", one_line(&field[1])).unwrap();
        }
    }
    assert!(
        !page.contains("[`") && !page.contains("crate::"),
        "these comments cannot link to items:\n{page}"
    );
    check_generated("docs/contributing/state-record.md", &page).unwrap();
}
