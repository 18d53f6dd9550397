use serde_json::{Value, json};

use super::*;
use crate::assembly::input::DeployInput;
use crate::assembly::source::{Source, open};
use crate::assembly::testing::{
    ACCOUNT, Documents, app, levels, linked, linked_app, manifest, request, stack, stack_in, stage,
};

fn names(app: &Documents, stacks: &[&str]) -> Result<Vec<String>> {
    Ok(open(app, request(stacks))?.stacks.iter().map(|stack| stack.name.to_string()).collect())
}

fn named(mut artifact: Value, name: &str, display_name: &str) -> Value {
    artifact["properties"]["stackName"] = json!(name);
    artifact["displayName"] = json!(display_name);
    artifact
}

/// The stack `Top`, and a stage in a stage with the stacks `Prod/Api` and `Prod/Inner/Db`.
fn app_with_stages() -> Documents {
    let nested =
        |folder: &str| json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}});
    let root = app(&json!({"Top": stack(&[]), "assembly-Prod": nested("assembly-Prod")}));
    let prod = json!({
        "ProdApi": named(stack(&[]), "Prod-Api", "Prod/Api"),
        "assembly-Inner": nested("assembly-Inner"),
    });
    let inner = json!({"ProdInnerDb": named(stack(&[]), "Prod-Inner-Db", "Prod/Inner/Db")});
    stage(stage(root, "assembly-Prod", &prod), "assembly-Prod/assembly-Inner", &inner)
}

#[test]
fn t14_stacks_are_selected_by_name_display_name_id_or_glob_at_any_depth() {
    let app = app_with_stages();
    let all = ["Top", "Prod-Api", "Prod-Inner-Db"];
    let table: &[(&[&str], &[&str])] = &[
        (&[], &["Top"]),
        (&["*"], &["Top"]),
        (&["**"], &all),
        (&["Top"], &["Top"]),
        (&["Prod-Inner-Db"], &["Prod-Inner-Db"]),
        (&["Prod/Inner/Db"], &["Prod-Inner-Db"]),
        (&["ProdInnerDb"], &["Prod-Inner-Db"]),
        (&["Prod/*"], &["Prod-Api"]),
        (&["Prod/**"], &["Prod-Api", "Prod-Inner-Db"]),
        (&["Prod/*/*", "Prod/Api"], &["Prod-Api", "Prod-Inner-Db"]),
        (&["T?p"], &["Top"]),
    ];
    for (stacks, expected) in table {
        assert_eq!(names(&app, stacks).unwrap(), *expected, "{stacks:?}");
    }
}

#[test]
fn t14_an_unknown_stack_is_refused_with_a_similar_name_and_the_list() {
    let error = names(&app_with_stages(), &["Prod-Apu"]).unwrap_err();
    assert_eq!(error.code(), Code::StackNotFound);
    let hint = error.hint_text().unwrap();
    assert!(hint.contains("did you mean `Prod-Api`?"), "{hint}");
    assert!(hint.contains("`Prod-Inner-Db` (Prod/Inner/Db)"), "{hint}");
    // Two unknown names are reported together.
    let both = names(&app_with_stages(), &["Nope", "Top", "x*"]).unwrap_err();
    assert!(both.message().contains("and 1 more"), "{both}");
    assert_eq!(names(&app(&json!({})), &[]).unwrap_err().code(), Code::StackNotFound);
}

#[test]
fn t14_stacks_of_other_accounts_are_left_out_or_refused() {
    let foreign = "aws://999999999999/eu-west-1";
    let app = app(&json!({
        "Ours": stack_in(&format!("aws://{ACCOUNT}/us-east-1"), &["Base"]),
        "Theirs": stack_in(foreign, &[]),
        "Base": stack_in(foreign, &[]),
    }));
    let selection = open(&app, request(&[])).unwrap();
    assert_eq!(selection.stacks.len(), 1);
    assert_eq!(selection.stacks[0].region.as_str(), "us-east-1");
    assert!(selection.notices[0].contains("`Theirs` is left out: it belongs to account 999999999999"));
    // A glob that also matches a stack of this account is not an error. A dependency that is left out
    // causes a notice.
    let selection = open(&app, request(&["Ours"])).unwrap();
    assert!(selection.notices[0].contains("`Base`, which `Ours` depends on, is left out"));
    for stacks in [&["Theirs"][..], &["Th*"], &["Ours", "Theirs"]] {
        let error = names(&app, stacks).unwrap_err();
        assert_eq!(error.code(), Code::WrongAccount, "{stacks:?}");
        assert!(error.message().contains("999999999999"), "{error}");
    }
}

#[test]
fn t14_two_stacks_of_one_name_and_region_are_ambiguous() {
    let app = app(&json!({
        "A": named(stack(&[]), "Same", "One/Same"),
        "B": named(stack(&[]), "Same", "Two/Same"),
        "C": named(stack_in("aws://unknown-account/us-east-1", &[]), "Same", "Three/Same"),
    }));
    let error = names(&app, &["Same"]).unwrap_err();
    assert_eq!(error.code(), Code::AmbiguousStack);
    assert_eq!(error.details()["candidates"], json!(["One/Same", "Two/Same"]));
    assert_eq!(names(&app, &["One/Same", "C"]).unwrap(), ["Same", "Same"]);
}

#[test]
fn dependencies_of_the_manifest_are_included_and_come_first() {
    let app = app(&json!({
        "Web": stack(&["Web.assets", "Api"]),
        "Api": stack(&["Db"]),
        "Other": stack(&[]),
        "Db": stack(&[]),
        "Web.assets": {"type": "cdk:asset-manifest", "properties": {"file": "Web.assets.json"}},
    }))
    .with("Web.assets.json", &json!({"version": "55.0.0"}));
    assert_eq!(names(&app, &[]).unwrap(), ["Other", "Db", "Api", "Web"]);
    let selection = open(&app, request(&["Api"])).unwrap();
    let [db, api] = &selection.stacks[..] else { panic!("{selection:?}") };
    assert!(db.included_as_dependency && !api.included_as_dependency);
    assert_eq!(api.dependencies, [db.key()]);
    assert_eq!(selection.notices, ["stack `Db` is included: `Api` depends on it"]);
    let exclusively = Request { exclusively: true, ..request(&["Api"]) };
    let selection = open(&app, exclusively).unwrap();
    assert_eq!(selection.stacks.len(), 1);
    assert_eq!((selection.stacks[0].dependencies.len(), selection.notices.len()), (0, 0));
}

fn ordered(stacks: &[&str], request: Request) -> String {
    levels(&open(&linked_app(stacks), request).unwrap())
}

#[test]
fn e12_stacks_that_import_from_each_other_are_deployed_producers_first() {
    let table: &[(&[&str], &str)] = &[
        (&["C imports:b", "B imports:a exports:b", "A exports:a"], "A|B<A|C<B"),
        // The manifest declares the same dependencies and one that follows from them.
        (&["C imports:b needs:B needs:A", "B imports:a exports:b needs:A", "A exports:a"], "A|B<A|C<B"),
        (&["C needs:B", "B imports:a", "A exports:a"], "A|B<A|C<B"),
        (&["C imports:a imports:b", "B exports:b", "A exports:a"], "B A|C<B,A"),
        (&["B imports:elsewhere", "A imports:own exports:own"], "B A"),
    ];
    for (stacks, expected) in table {
        assert_eq!(ordered(stacks, request(&[])), *expected, "{stacks:?}");
    }
}

#[test]
fn e32_an_import_is_resolved_in_its_own_region() {
    let table: &[(&[&str], &str)] = &[
        (&["C imports:a", "A@us-east-1 exports:a", "B exports:a"], "A B|C<B"),
        (&["C imports:a", "A@us-east-1 exports:a"], "C A"),
        (&["C@us-east-1 imports:a", "A@us-east-1 exports:a"], "A|C<A"),
    ];
    for (stacks, expected) in table {
        assert_eq!(ordered(stacks, request(&[])), *expected, "{stacks:?}");
    }
    let alone = ["C imports:a", "A@us-east-1 exports:a"];
    assert_eq!(ordered(&alone, request(&["C"])), "C");
}

fn expected_producers(selection: &crate::assembly::Selection) -> Vec<&str> {
    selection.expected_exports.iter().map(|export| export.producer.stack.as_str()).collect()
}

#[test]
fn e13_only_the_dependencies_in_the_manifest_are_included() {
    let exclusively = |stacks: &[&str]| Request { exclusively: true, ..request(stacks) };
    let weak = ["C reads:P", "P"];
    let strong = ["C imports:p", "Other", "P exports:p"];
    let table: &[(&[&str], Request, &str)] = &[
        (&weak, request(&[]), "P|C<P"),
        (&weak, request(&["C"]), "C"),
        (&weak, request(&["C", "P"]), "P|C<P"),
        (&strong, request(&[]), "Other P|C<P"),
        (&strong, request(&["C"]), "C"),
        (&strong, exclusively(&["C"]), "C"),
        (&strong, exclusively(&["P", "C"]), "P|C<P"),
        // A dependency in the manifest includes the stack, whatever the template says.
        (&["C reads:P needs:P", "P"], request(&["C"]), "P|C<P"),
        // An SSM parameter decides the order unless the stacks would wait for each other, and includes no stack.
        (&["C looks-up:/p", "P makes:/p"], request(&[]), "P|C<P"),
        (&["C looks-up:/p", "P makes:/p"], request(&["C"]), "C"),
        (&["C looks-up:/p", "P makes:/p needs:C"], request(&[]), "C|P<C"),
        // A read may name a region, in upper or lower case.
        (&["C reads:P@US-EAST-1", "P", "P2", "Q reads:P"], request(&[]), "C P P2|Q<P"),
        (&["C reads:P@US-EAST-1", "P@us-east-1"], request(&[]), "P|C<P"),
        // The dependencies of included stacks are included too.
        (&["C needs:B", "B imports:a needs:D", "D", "A exports:a"], request(&["C"]), "D|B<D|C<B"),
    ];
    for (stacks, request, expected) in table {
        assert_eq!(ordered(stacks, request.clone()), *expected, "{stacks:?} {request:?}");
    }
    assert_eq!(expected_producers(&open(&linked_app(&strong), request(&["C"])).unwrap()), ["P"]);
}

#[test]
fn names_of_exports_may_contain_parameters_of_the_run_and_the_manifest() {
    let (documents, mut artifacts) =
        linked("", &["C imports:a-${Env}", "A exports:a-${Env}", "B exports:a-dev"]);
    artifacts["A"]["properties"]["parameters"] = json!({"Env": "prod"});
    let source = ["A", "C"].iter().fold(documents, |documents, id| {
        let path = format!("{id}.json");
        let mut template: Value =
            serde_json::from_slice(&Source::document(&documents, &path).unwrap().unwrap()).unwrap();
        template["Parameters"] = json!({"Env": {"Type": "String"}});
        documents.with(&path, &template)
    });
    let source = source.with("manifest.json", &manifest(&artifacts));
    // Without the parameter of the run the name is unknown, since only the record could have the value.
    assert_eq!(levels(&open(&source, request(&[])).unwrap()), "C A B");
    for (value, expected) in [("prod", "A B|C<A"), ("dev", "A B|C<B")] {
        let input = json!({"assembly": "s3://bucket/a.zip", "parameters": {"C": {"Env": value}}});
        let parameters = DeployInput::parse(&input).unwrap().parameters;
        let selection = open(&source, Request { parameters, ..request(&[]) }).unwrap();
        assert_eq!(levels(&selection), expected);
    }
}

#[test]
fn only_the_exporter_in_the_same_stage_is_expected() {
    let nested =
        |folder: &str| json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}});
    let root = app(&json!({"Top": stack(&[]), "One": nested("one"), "Two": nested("two")}));
    let source = ["one", "two"].iter().fold(root, |source, folder| {
        let (documents, mut artifacts) = linked(&format!("{folder}/"), &["C imports:p", "P exports:p"]);
        for id in ["C", "P"] {
            artifacts[id]["properties"]["stackName"] = json!(format!("{folder}-{id}"));
        }
        source.and(documents).with(&format!("{folder}/manifest.json"), &manifest(&artifacts))
    });
    assert_eq!(expected_producers(&open(&source, request(&["two-C"])).unwrap()), ["two-P"]);
    let several = ["C imports:p", "P exports:p", "Q exports:p"];
    let selection = open(&linked_app(&several), request(&["C"])).unwrap();
    assert_eq!(levels(&selection), "C");
    assert_eq!(expected_producers(&selection), [""; 0]);
    assert_eq!(ordered(&several, request(&["C", "Q"])), "Q|C<Q");
}

#[test]
fn faults_of_stacks_that_are_not_selected_do_not_matter() {
    let source = linked_app(&["C imports:p", "P exports:p", "Broken exports:q", "Bad_Name exports:r"])
        .raw("Broken.json", b"{ no");
    assert_eq!(expected_producers(&open(&source, request(&["C"])).unwrap()), ["P"]);
    let (documents, artifacts) = linked("", &["C imports:p"]);
    let mut artifacts = artifacts;
    artifacts["Gone"] = stack(&[]);
    let source = documents.with("manifest.json", &manifest(&artifacts));
    assert_eq!(levels(&open(&source, request(&["C"])).unwrap()), "C");
}

#[test]
fn t14_dependencies_across_stages_are_respected() {
    let nested =
        |folder: &str| json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}});
    let (root, mut artifacts) = linked("", &["Top exports:vpc imports:api"]);
    artifacts["Prod"] = nested("prod");
    artifacts["Last"] = nested("last");
    artifacts["Last"]["dependencies"] = json!(["Prod"]);
    let (prod, mut inner) = linked("prod/", &["Api exports:api needs:Db", "Db imports:table"]);
    inner["Inner"] = nested("prod/inner");
    inner["Inner"]["properties"]["directoryName"] = json!("inner");
    let (innermost, tables) = linked("prod/inner/", &["Table exports:table"]);
    let (last, ends) = linked("last/", &["End reads:Top"]);
    let source = root
        .and(prod)
        .and(innermost)
        .and(last)
        .with("manifest.json", &manifest(&artifacts))
        .with("prod/manifest.json", &manifest(&inner))
        .with("prod/inner/manifest.json", &manifest(&tables))
        .with("last/manifest.json", &manifest(&ends));
    let all = "Table|Db<Table|Api<Db|Top<Api|End<Top";
    assert_eq!(levels(&open(&source, request(&["**"])).unwrap()), all);
    assert_eq!(levels(&open(&source, request(&["Top"])).unwrap()), "Top");
    // A dependency on a stage is one on all stacks in it.
    assert_eq!(levels(&open(&source, request(&["End"])).unwrap()), "Table|Db<Table|Api<Db|End<Api");
}

#[test]
fn a_cycle_of_imports_or_reads_is_refused_with_the_names_of_its_stacks() {
    for stacks in [
        &["A imports:b exports:a", "B imports:a exports:b"][..],
        &["A needs:B exports:a", "B imports:a"],
        &["A reads:B", "B reads:A"],
    ] {
        let error = open(&linked_app(stacks), request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::CircularDependency);
        assert!(error.message().contains("`A` → `B` → `A`"), "{error}");
        assert_eq!(error.details()["circle"], json!(["`A`", "`B`", "`A`"]));
    }
    // One of the stacks can be deployed alone.
    let exclusively = Request { exclusively: true, ..request(&["A"]) };
    assert_eq!(ordered(&["A imports:b exports:a", "B imports:a exports:b"], exclusively), "A");
}

#[test]
fn dependencies_through_a_stack_that_is_not_selected_stay() {
    let exclusively = Request { exclusively: true, ..request(&["A", "C"]) };
    assert_eq!(ordered(&["A needs:B", "B needs:C", "C"], exclusively), "C|A<C");
}

#[test]
fn a_cycle_in_the_manifest_is_refused_with_the_names_of_its_stacks() {
    let app = app(&json!({"A": stack(&["B"]), "B": stack(&["C"]), "C": stack(&["B"])}));
    let error = names(&app, &[]).unwrap_err();
    assert_eq!(error.code(), Code::CircularDependency);
    assert!(error.message().contains("`B` → `C` → `B`"), "{error}");
}

#[test]
fn a_dependency_of_or_on_a_stage_applies_to_all_its_stacks() {
    let nested = json!({
        "type": "cdk:cloud-assembly",
        "properties": {"directoryName": "assembly-Prod"},
        "dependencies": ["First"],
    });
    let app = app(&json!({"Last": stack(&["Stage"]), "Stage": nested, "First": stack(&[])}));
    let app = stage(app, "assembly-Prod", &json!({"Api": stack(&[])}));
    assert_eq!(names(&app, &["Last"]).unwrap(), ["First", "Api", "Last"]);
}

#[test]
fn only_selected_stacks_need_a_valid_name_and_region() {
    let app = app(&json!({
        "Good": stack(&[]),
        "Bad_Name": stack(&[]),
        "BadRegion": stack_in("aws://unknown-account/nowhere", &[]),
    }));
    assert_eq!(names(&app, &["Good"]).unwrap(), ["Good"]);
    for stacks in ["Bad_Name", "BadRegion"] {
        let error = names(&app, &[stacks]).unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains(stacks), "{error}");
    }
}
