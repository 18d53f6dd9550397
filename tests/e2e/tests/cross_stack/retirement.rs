//! An export in use is retired, and goes after its last importer.

use cdkd_e2e::{App, QUEUE, Stack, World, consumer, says, setting, world};
use serde_json::{Value, json};

use crate::cross_stack::proxy_stacks::{delete, in_cloudformation};
use crate::deploys::nested::nested;

fn queue(name: &str) -> Value {
    json!({ "Type": QUEUE, "Properties": { "QueueName": name } })
}

fn lives(world: &World, queues: &[&str]) -> Vec<bool> {
    queues.iter().map(|name| world.aws.api().queue(name).unwrap().is_some()).collect()
}

fn retiring() -> Value {
    json!({ "options": { "onExportRemoval": "retire" } })
}

fn printed(world: &World, arguments: &[&str]) -> String {
    let output = world.aws.api().cdkdctl().unwrap().args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn e46_a_retired_export_stays_with_its_resources_until_its_last_importer_has_left() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let all = ["retire-old", "retire-dead", "retire-apart", "retire-new"];
    let mut old = queue("retire-old");
    old["DependsOn"] = json!("Dead");
    // The value does not show which resource it comes from.
    let value = json!({ "Fn::Select": [1, { "Fn::Split": ["-", { "Fn::GetAtt": ["Old", "QueueName"] }] }] });
    let first = json!({
        "Metadata": { "cdkd:proxy-stack": { "exports": true } },
        "Resources": { "Old": old, "Dead": queue("retire-dead"), "Apart": queue("retire-apart") },
        "Outputs": { "Out": { "Value": value, "Export": { "Name": "retire-x" } } },
    });
    let second = || Stack::with("Retiring", &json!({ "New": queue("retire-new") }));
    world.deploy(Stack::new("Retiring", &first));
    world.deploy(consumer("RetireUser", &["retire-x"]));
    in_cloudformation(api, "RetireTheirs", consumer("RetireTheirs", &["retire-x"]));
    world.try_deploy(second()).refused("StackHasActiveImportsError");
    let replacing = Stack::with("Retiring", &json!({ "Old": queue("retire-other") }));
    says(
        &world.deploy_with(replacing, retiring()).refused("StackHasActiveImportsError"),
        &["may replace `Old`"],
    );

    assert_eq!(world.deploy_with(second(), retiring()).word(), "deployed");
    assert_eq!(lives(&world, &all), [true, true, false, true]);
    assert_eq!(world.deploy(second()).word(), "unchanged", "it stays retired without the option");
    let resources = json!({ "P": setting(&cdkd_e2e::import("retire-x")), "More": setting(&json!("more")) });
    world.deploy(Stack::with("RetireUser", &resources));
    says(&world.try_deploy(consumer("RetireLate", &["retire-x"])).refused("ExportNotFound"), &["retired"]);
    let status = printed(&world, &["status"]);
    assert!(
        status.contains("`retire-x` of Retiring (us-east-1), which was removed from the app, is kept until you remove its \
            import from RetireTheirs, RetireUser"),
        "{status}"
    );
    assert!(printed(&world, &["graph", "--format", "dot"]).contains("retire-x (retired)"));

    world.destroy("RetireUser");
    world.deploy(second());
    assert_eq!(lives(&world, &all), [true, true, false, true]);
    assert!(delete(api, "RetireTheirs"));
    assert!(printed(&world, &["status"]).contains("the next deploy removes it"));
    world.deploy(second());
    assert_eq!((lives(&world, &all), world.indexed("retire-x")), (vec![false, false, false, true], None));
    assert_eq!(world.record("Retiring").get("retired"), None);
}

#[test]
fn e46_a_nested_stack_stays_for_an_importer_of_the_same_run() {
    let world = world();
    world.give_up_data();
    let child = json!({
        "Resources": { "Q": queue("retire-inner") },
        "Outputs": { "Out": { "Value": { "Ref": "Q" }, "Export": { "Name": "retire-n" } } },
    });
    let stays = setting(&json!("stays"));
    let parent = json!({ "Resources": { "Stays": stays, "Child": nested("child.json", &json!({})) } });
    world.deploy(
        App::from(Stack::new("RetireParent", &parent))
            .file("child.json", child.to_string().as_bytes())
            .stack(consumer("RetireKin", &["retire-n"])),
    );
    let app = |imports: &[&str]| {
        App::from([Stack::with("RetireParent", &json!({ "Stays": stays })), consumer("RetireKin", imports)])
    };
    let with_new = app(&["retire-n"]).stack(consumer("RetireNew", &["retire-n"]));
    says(&world.deploy_with(with_new, retiring()).refused("ExportNotFound"), &["RetireNew", "retired"]);
    world.deploy_with(app(&["retire-n"]), retiring()).output();
    world.deploy(app(&["retire-n"]));
    assert_eq!(lives(&world, &["retire-inner"]), [true]);
    world.try_deploy(consumer("RetireNew", &["retire-n"])).refused("ExportNotFound");
    world.deploy(app(&[]));
    assert_eq!(lives(&world, &["retire-inner"]), [false]);
    world.check_not_on_record("RetireParent~Child");
}
