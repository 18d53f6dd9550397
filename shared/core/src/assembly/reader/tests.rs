use serde_json::{Value, json};

use super::*;
use crate::assembly::source::{ZipBytes, open};
use crate::assembly::testing::{
    Documents, app, linked_app, manifest, own_template, request, stack, stage, template, with_assets,
};

/// Reads the assembly, and returns the paths that were requested together, one text for each round.
fn rounds(source: &Documents, request: Request) -> (Vec<String>, AssemblyReader) {
    let mut reader = AssemblyReader::new(request);
    let mut rounds = Vec::new();
    while !reader.needed_paths().is_empty() {
        // The report is asked for together with the first templates.
        rounds.push(reader.needed_paths().join(" ").replace("validation-report.json ", ""));
        for path in reader.needed_paths() {
            reader.supply(&path, crate::assembly::source::Source::document(source, &path).unwrap()).unwrap();
        }
    }
    (rounds, reader)
}

#[test]
fn an_unreadable_template_matters_only_if_its_stack_is_selected() {
    struct TooLarge(Documents);
    impl crate::assembly::source::Source for TooLarge {
        fn document(&self, path: &str) -> Result<Option<Vec<u8>>> {
            if path == "Huge.json" {
                Err(Error::new(Code::AssemblyTooLarge, path))
            } else {
                self.0.document(path)
            }
        }
    }
    let app = TooLarge(linked_app(&["Web imports:api", "Api exports:api", "Huge"]));
    assert_eq!(open(&app, request(&["Web"])).unwrap().stacks.len(), 1);
    assert_eq!(open(&app, request(&["Huge"])).unwrap_err().code(), Code::AssemblyTooLarge);
}

#[test]
fn e13_templates_of_other_stacks_are_read_only_if_an_import_is_unresolved() {
    let app = linked_app(&[
        "Web imports:api imports:elsewhere",
        "Api exports:api imports:db",
        "Db exports:db needs:Base",
        "Base",
        "Abroad@us-east-1 exports:elsewhere",
        "Alone",
        "Far@us-east-1 imports:elsewhere",
    ]);
    let table: &[(&[&str], &[&str])] = &[
        // All templates are requested together.
        (&[], &["Web.json Api.json Db.json Base.json Abroad.json Alone.json Far.json"]),
        (&["Alone"], &["Alone.json"]),
        (&["Db"], &["Db.json Base.json"]),
        // The templates of the region are requested once, though both `Web` and `Db` import something.
        (&["Web"], &["Web.json", "Api.json Db.json Base.json Alone.json"]),
        (&["Far"], &["Far.json", "Abroad.json"]),
        // The selected stacks export everything that is imported.
        (&["Far", "Abroad"], &["Abroad.json Far.json"]),
    ];
    for (stacks, expected) in table {
        let (rounds, reader) = rounds(&app, request(stacks));
        assert_eq!(rounds.iter().skip(1).collect::<Vec<_>>(), *expected, "{stacks:?}");
        assert!(reader.finish().is_ok());
    }
    let exclusively = Request { exclusively: true, ..request(&["Web"]) };
    assert_eq!(rounds(&app, exclusively).0, ["manifest.json", "Web.json"]);
}

#[test]
fn e13_the_exports_and_imports_of_nested_stacks_are_expected_of_other_stacks() {
    let parent_of =
        |file: &str| json!({"Resources": {"Child": {"Type": NESTED, "Metadata": {"aws:asset:path": file}}}});
    let grandchild = json!({
        "Resources": {"Topic": {"Type": "AWS::SNS::Topic"}},
        "Outputs": {"Url": {"Value": {"Fn::ImportValue": "db"}, "Export": {"Name": "api"}}},
    });
    let app = linked_app(&["Web imports:api", "Api", "Db exports:db", "Broken", "Unsafe"])
        .with("Api.json", &parent_of("child.json"))
        .with("child.json", &parent_of("grandchild.json"))
        .with("grandchild.json", &grandchild)
        .with("Broken.json", &parent_of("absent.json"))
        .with("Unsafe.json", &parent_of("../outside.json"));

    let expected_of = |stack| {
        let selection = open(&app, request(&[stack])).unwrap();
        Vec::from_iter(selection.expected_exports.iter().map(|export| export.producer.stack.to_string()))
    };
    assert_eq!(["Web", "Api"].map(expected_of), [["Api"], ["Db"]]);
}

#[test]
fn only_the_documents_of_selected_stacks_are_read() {
    let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "assembly-P"}});
    let source = stage(app(&json!({"A": stack(&[]), "P": nested})), "assembly-P", &json!({"B": stack(&[])}));
    let (rounds, reader) = rounds(&source, request(&["B"]));
    assert_eq!(rounds, ["manifest.json", "assembly-P/manifest.json", "assembly-P/t.json"]);
    let selection = reader.finish().unwrap();
    assert_eq!(selection.stacks[0].template_path, "assembly-P/t.json");
    assert_eq!(selection.stacks[0].template, template().to_string().into_bytes());
    assert_eq!(selection.stacks[0].region.as_str(), "eu-west-1");
}

#[test]
fn a_zip_gives_the_same_selection_as_a_prefix_also_with_a_top_folder() {
    let source = with_assets(&json!({"t": own_template()}), &json!({}));
    let expected = open(&source, request(&[])).unwrap();
    for top in ["", "cdk.out/"] {
        let bytes = source.zip(top);
        assert_eq!(open(&ZipBytes::new(&bytes).unwrap(), request(&[])).unwrap(), expected);
    }
}

#[test]
fn an_error_names_the_missing_document() {
    let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "assembly-P"}});
    let table = [
        (Documents::default(), "`manifest.json`"),
        (app(&json!({"P": nested})), "`assembly-P`"),
        (Documents::default().with("manifest.json", &manifest(&json!({"S": stack(&[])}))), "`t.json`"),
        (app(&json!({"S": stack(&["Nope"])})), "`Nope`"),
        (Documents::default().raw("manifest.json", b"PK"), "`manifest.json` is not JSON"),
    ];
    for (source, named) in table {
        let error = open(&source, request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly, "{named}");
        assert!(error.message().contains(named), "{error}");
        assert!(error.hint_text().is_some() || named == "`Nope`", "{error}");
    }
    let empty = app(&json!({"S": stack(&[])})).raw("t.json", b"");
    let error = open(&empty, request(&[])).unwrap_err();
    assert_eq!(error.code(), Code::InvalidTemplate);
    assert_eq!(error.template_location().unwrap().stack.as_deref(), Some("S"));
}

#[test]
fn a_nested_assembly_that_is_named_twice_or_contains_itself_is_refused() {
    let nested =
        |folder: &str| json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}});
    for source in [
        app(&json!({"P": nested(".")})),
        app(&json!({"P": nested("p"), "Q": nested("./p")})),
        stage(app(&json!({"P": nested("p")})), "p", &json!({"Q": nested("..")})),
        stage(app(&json!({"P": nested("p")})), "p", &json!({"Q": nested("../p")})),
    ] {
        assert_eq!(open(&source, request(&[])).unwrap_err().code(), Code::InvalidAssembly);
    }
}

#[test]
fn t14_missing_context_of_a_selected_stack_is_refused_with_its_key() {
    let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "p"}});
    let mut inner = manifest(&json!({"B": stack(&[])}));
    inner["missing"] = json!([{"key": "vpc-provider:x", "provider": "vpc-provider", "props": {}}]);
    let source = app(&json!({"A": stack(&[]), "P": nested}))
        .with("p/manifest.json", &inner)
        .with("p/t.json", &template());
    assert!(open(&source, request(&["A"])).is_ok());
    let error = open(&source, request(&["B"])).unwrap_err();
    assert_eq!(error.code(), Code::MissingContext);
    assert!(error.message().contains("1 context value: `vpc-provider:x`"), "{error}");
    assert!(error.hint_text().unwrap().contains("cdk.context.json"));
}

#[test]
fn t14_context_missing_in_a_manifest_without_stacks_concerns_every_stack() {
    let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "p"}});
    let mut outer = manifest(&json!({"P": nested}));
    outer["missing"] = json!([{"key": "k", "provider": "ssm", "props": {}}]);
    let inner = manifest(&json!({"B": stack(&[])}));
    let source = Documents::default()
        .with("manifest.json", &outer)
        .with("p/manifest.json", &inner)
        .with("p/t.json", &template());
    assert_eq!(open(&source, request(&["**"])).unwrap_err().code(), Code::MissingContext);
    // If a stage lists the missing value too, it concerns this stage only.
    let other = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "q"}});
    outer["artifacts"]["Q"] = other;
    let mut missing = manifest(&json!({"C": stack(&[])}));
    missing["missing"] = outer["missing"].clone();
    let source =
        source.with("manifest.json", &outer).with("q/manifest.json", &missing).with("q/t.json", &template());
    assert!(open(&source, request(&["B"])).is_ok());
    assert_eq!(open(&source, request(&["C"])).unwrap_err().code(), Code::MissingContext);
}

#[test]
fn t14_error_annotations_of_selected_stacks_are_refused_and_warnings_returned() {
    let mut bad = stack(&[]);
    bad["metadata"] = json!({"/Bad/X": [{"type": "aws:cdk:error", "data": "no encryption"}]});
    let mut wary = stack(&[]);
    wary["additionalMetadataFile"] = json!("m.json");
    let source = app(&json!({"Bad": bad, "Wary": wary})).with(
        "m.json",
        &json!({
            "/Wary": [{"type": "aws:cdk:stack-tags", "data": [{"key": "team", "value": "a"}]}],
            "/Wary/Y": [{"type": "aws:cdk:warning", "data": "old runtime"}],
        }),
    );
    let selection = open(&source, request(&["Wary"])).unwrap();
    assert_eq!(selection.warnings, ["/Wary/Y (stack `Wary`): old runtime"]);
    assert_eq!(selection.stacks[0].tags["team"], "a");
    let error = open(&source, request(&[])).unwrap_err();
    assert_eq!(error.code(), Code::AssemblyHasErrors);
    assert!(error.message().contains("/Bad/X (stack `Bad`): no encryption"), "{error}");
}

#[test]
fn a_reader_refuses_calls_in_the_wrong_order() {
    assert_eq!(AssemblyReader::new(request(&[])).finish().unwrap_err().code(), Code::InternalError);
    let mut reader = AssemblyReader::new(request(&[]));
    assert_eq!(reader.supply("other.json", None).unwrap_err().code(), Code::InternalError);
}

#[test]
fn all_documents_of_a_run_together_have_a_size_limit() {
    let artifacts: serde_json::Map<String, Value> = (0..25)
        .map(|n| {
            let mut artifact = stack(&[]);
            artifact["properties"]["templateFile"] = json!(format!("{n}.json"));
            (format!("S{n}"), artifact)
        })
        .collect();
    let mut source = app(&Value::Object(artifacts));
    let large = vec![b' '; 9 << 20];
    for n in 0..25 {
        source = source.raw(&format!("{n}.json"), &large);
    }
    assert_eq!(open(&source, request(&[])).unwrap_err().code(), Code::AssemblyTooLarge);
}

#[test]
fn a32_templates_of_nested_stacks_are_read_at_any_depth_and_not_published() {
    let nested =
        |file: &str| json!({"Type": "AWS::CloudFormation::Stack", "Metadata": {"aws:asset:path": file}});
    let file = |path: &str| json!({"source": {"path": path, "packaging": "file"}, "destinations": {}});
    let files = json!({"t": file("t.json"), "c": file("c.json"), "g": file("g.json")});
    let source = with_assets(&files, &json!({}))
        .with("t.json", &json!({"Resources": {"C": nested("c.json"), "D": nested("c.json")}}))
        .with("c.json", &json!({"Resources": {"G": nested("g.json")}}))
        .with("g.json", &template());
    let (rounds, reader) = rounds(&source, request(&[]));
    assert_eq!(rounds, ["manifest.json", "t.json S.assets.json", "c.json", "g.json"]);
    let selection = reader.finish().unwrap();
    let [stack] = &selection.stacks[..] else { panic!("one stack") };
    let mut paths: Vec<&str> = stack.nested.keys().map(StackPath::as_str).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["C", "C~G", "D", "D~G"]);
    assert_eq!(stack.nested["D~G"].file, "g.json");
    assert_eq!(stack.template_paths(), ["c.json", "g.json", "t.json"].map(str::to_owned).into());
    let templates = stack.nested_templates().unwrap();
    assert_eq!(templates["C"].nested["G"].template.stack, "S~C~G");

    // A nested template may include a file, which is found in the same way.
    let location = json!({"Name": "AWS::Include", "Parameters": {"Location": "s3://b/a.json"}});
    let mut including = file("a.json");
    including["destinations"] = json!({"here": {"bucketName": "b", "objectKey": "a.json"}});
    let source = with_assets(&json!({"a": including}), &json!({}))
        .with("t.json", &json!({"Resources": {"C": nested("c.json")}}))
        .with("c.json", &json!({"Resources": {"Fn::Transform": location}}))
        .with("a.json", &json!({"Q": {"Type": "AWS::SQS::Queue"}}));
    let stack = open(&source, request(&[])).unwrap().stacks.remove(0);
    assert_eq!(stack.nested_templates().unwrap()["C"].template.resources["Q"].type_name, "AWS::SQS::Queue");

    let endless =
        with_assets(&json!({}), &json!({})).with("t.json", &json!({"Resources": {"C": nested("t.json")}}));
    let error = open(&endless, request(&[])).unwrap_err();
    assert_eq!(error.code(), Code::AssemblyTooLarge);
    let lacking =
        with_assets(&json!({}), &json!({})).with("t.json", &json!({"Resources": {"C": nested("x.json")}}));
    let error = open(&lacking, request(&[])).unwrap_err();
    assert_eq!(error.code(), Code::InvalidAssembly);
    assert!(error.message().contains("x.json"), "{error}");
}

#[test]
fn an_error_in_a_template_or_an_included_file_has_the_bare_name_of_the_stack() {
    let call = json!({"Name": "AWS::Include", "Parameters": {"Location": "s3://b/a.json"}});
    let asset = json!({
        "source": {"path": "a.json", "packaging": "file"},
        "destinations": {"here": {"bucketName": "b", "objectKey": "a.json"}},
    });
    let including = with_assets(&json!({"a": asset}), &json!({}))
        .with("t.json", &json!({"Resources": {"Fn::Transform": call}}))
        .raw("a.json", b"[1]");
    let malformed = including.clone().raw("t.json", b"A: b: c");

    for source in [including, malformed] {
        let error = open(&source, request(&[])).unwrap_err();
        assert_eq!(error.template_location().unwrap().stack.as_deref(), Some("S"), "{error}");
    }
}

use crate::address::StackPath;
use crate::state::tree::NESTED;
