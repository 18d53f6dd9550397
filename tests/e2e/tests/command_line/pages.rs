//! Writes the pages of a plan, a graph and a timeline to `target/pages`, for the changing CDK app and for 100 stacks.
//! `tests/pages/check.py` measures them in Chromium.

use std::fs;
use std::process::Command;

use cdkd_e2e::{App, QUEUE, Stack, World, import, setting};
use cdkd_test_support::settings_secret::Settings;
use cdkd_test_support::{ACCOUNT, Options, REGION, node, workspace};
use serde_json::{Map, Value, json};

use crate::command_line::command::{folder, run, text};

/// Deploys an app and plans a later one. Returns the pages of that plan, of the graph and of the timeline.
fn pages(world: &World, name: &str, first: &str, later: &str) -> [String; 3] {
    let api = world.aws.api();
    let folder = workspace::target().join("pages");
    fs::create_dir_all(&folder).unwrap();
    let files = ["plan", "graph", "timeline"].map(|page| folder.join(format!("{name}-{page}.html")));
    run(api, &["deploy", first, "**"]).shows("deployed");
    run(api, &["plan", later, "**", "--allow-data-loss=**", "--moves", "auto", "--html", text(&files[0])])
        .shows("Summary");
    fs::write(&files[1], run(api, &["graph", "--format", "html"]).shows("<svg")).unwrap();
    run(api, &["timeline", "--html", text(&files[2])]).shows(".html");
    files.map(|file| fs::read_to_string(file).unwrap())
}

#[test]
fn the_pages_of_a_real_app_name_its_constructs() {
    let world = World::start(Options::default());
    world.aws.api().create_bucket(&format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}")).unwrap();
    Settings::initial("Dev-Data", "Orders").create(world.aws.api()).unwrap();
    let commits = world.aws.folder().join("commits");
    let mut node = Command::new(node::program().unwrap());
    node.arg(workspace::root().join("tests/apps/changing/synthesize.js")).arg(&commits);
    node.arg(json!({ "listed": [["new-code", "add-route", "grant-write", "add-table@Dev", "remove-bucket@Dev", "move-table@Dev"]] }).to_string());
    assert!(node.env("NODE_PATH", workspace::npm_packages().unwrap()).output().unwrap().status.success());
    let [plan, graph, timeline] = pages(&world, "shop", text(&commits.join("0")), text(&commits.join("1")));
    assert!(
        plan.contains("data loss") && plan.contains(ACCOUNT) && !plan.contains("ExportsOutput"),
        "{plan}"
    );
    assert!(graph.contains(">the ARN of ") && timeline.contains("Dev/Api/"), "{graph}");
}

#[test]
fn the_pages_of_100_stacks_have_all_of_them() {
    let world = World::start(Options::default());
    world.give_up_data();
    let export =
        |number: usize| format!("Service{number}:ExportsOutputFnGetAttSettings{number}A1B2C3D4Arn0B2E8F1C");
    let app = |value: &str| {
        let stack = |number: usize| {
            let mut resources = Map::from_iter([("Own".to_owned(), setting(&json!(value)))]);
            resources.extend(
                (value == "one" && number.is_multiple_of(25))
                    .then(|| ("Jobs".to_owned(), json!({ "Type": QUEUE }))),
            );
            if number > 0 {
                for producer in [number / 8, number / 30] {
                    resources.insert(format!("From{producer}"), setting(&import(&export(producer))));
                }
            }
            let outputs = json!({ "Shared": { "Value": "same", "Export": { "Name": export(number) } } });
            Stack::new(
                &format!("Service{number}"),
                &json!({ "Resources": Value::from(resources), "Outputs": outputs }),
            )
        };
        (1..100).fold(App::from(stack(0)), |app, number| app.stack(stack(number)))
    };
    let first = folder(&world, "first", &app("one"));
    let later = folder(&world, "later", &app("two \u{202e}owt <script>"));
    for page in pages(&world, "many", text(&first), text(&later)) {
        assert!(page.contains("Service99") && !page.contains('\u{202e}'), "{page}");
    }
}
