//! Single edits of small apps of the real CDK (`tests/apps/cases`), combined with options, failures and stops.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use cdkd_e2e::{Gate, World, world, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{ACCOUNT, REGION, node, workspace};
use http::Method;
use serde_json::{Map, Value, json};

use crate::command_line::command::{Said, run, text};

/// The folder with the assemblies of all cases.
static CASES: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = workspace::target().join("apps/cases");
    let _earlier = fs::remove_dir_all(&folder);
    let mut node = Command::new(node::program().unwrap());
    node.arg(workspace::root().join("tests/apps/cases/cases.js")).arg(&folder);
    workspace::run(node.env("NODE_PATH", workspace::npm_packages().unwrap())).unwrap();
    folder
});

/// Runs a command of `cdkdctl` on a step of a case, such as `deploy alias/1 --moves auto`.
pub(crate) fn cdkdctl(world: &World, line: &str) -> Said {
    let mut words: Vec<&str> = line.split(' ').collect();
    let app = CASES.join(words[1]);
    words[1] = text(&app);
    world.aws.api().create_bucket(&format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}")).unwrap();
    run(world.aws.api(), &words)
}

fn output(world: &World, stack: &str, name: &str) -> String {
    world.record(stack)["outputs"][name].as_str().unwrap().to_owned()
}

fn answer(world: &World, stack: &str) -> Value {
    world.aws.api().invoke(&output(world, stack, "Live"), &json!({})).unwrap()
}

fn serves(world: &World, stack: &str, route: &str) -> bool {
    let path = format!("/_aws/execute-api/{}/prod/{route}", output(world, stack, "Id"));
    world.aws.api().plain(Method::GET, &path, &[]).unwrap().status == 200
}

/// Writes a mapping file, and returns its path.
fn mapping(world: &World, resources: &Value) -> String {
    let file = world.aws.folder().join("moves.json");
    let environment = json!({ "account": ACCOUNT, "region": REGION, "resources": resources });
    fs::write(&file, json!({ "environments": [environment] }).to_string()).unwrap();
    text(&file).to_owned()
}

#[test]
fn p33_new_code_goes_live_and_the_version_of_an_unchanged_function_moves() {
    let world = world_of_cloud_control();
    cdkdctl(&world, "deploy alias/1").shows("deployed");
    assert!(!cdkdctl(&world, "plan alias/2").shows("AWS::Lambda::Version").contains("is equal to"));
    cdkdctl(&world, "deploy alias/2 --moves auto").shows("deployed");
    assert_eq!(answer(&world, "Alias"), 2);

    // The function has the new code already when the next deploy is planned.
    world.fail("AWS::Lambda::Version", "CREATE", "");
    cdkdctl(&world, "deploy alias/3 --moves auto --no-rollback").refuses("not today");
    cdkdctl(&world, "deploy alias/3 --moves auto").shows("deployed");
    assert_eq!(answer(&world, "Alias"), 3);

    // First the function is renamed, and then its table. Each gives the version another logical id.
    let version = output(&world, "Alias", "Version");
    for step in [4, 5] {
        cdkdctl(&world, &format!("deploy alias/{step} --moves auto --refuse-data-loss")).shows("deployed");
        assert_eq!(
            (answer(&world, "Alias"), output(&world, "Alias", "Version")),
            (json!(3), version.clone())
        );
    }

    // The table is replaced. The function changes through a reference, so CDK gives the version no other
    // logical id (requirement P36).
    cdkdctl(&world, "deploy alias/6 --allow-data-loss Alias/Sales").shows("deployed");
    let table = world.aws.api().invoke(&output(&world, "Alias", "Live"), &json!({ "ask": "table" })).unwrap();
    assert_eq!(table, "alias-sales");
    let id = world.record("Alias")["resources"]
        .as_object()
        .unwrap()
        .keys()
        .find(|id| id.contains("CurrentVersion"))
        .unwrap()
        .clone();
    cdkdctl(&world, &format!("deploy alias/6 --recreate {id}")).shows("Alias");
    cdkdctl(&world, "plan alias/6 --fail").shows("Nothing to change");
    let record = world.record("Alias");
    let mut resources = record["resources"].as_object().unwrap().iter();
    let (alias, _) =
        resources.find(|(_, resource)| resource["resourceType"] == "AWS::Lambda::Alias").unwrap();
    cdkdctl(&world, &format!("deploy alias/6 --recreate {alias}")).refuses("would need the same name");
    assert_eq!(answer(&world, "Alias"), 3);
}

#[test]
fn e24_a_new_route_goes_live_while_the_address_is_imported() {
    let world = world();
    cdkdctl(&world, "deploy route/1").shows("deployed");
    assert!(serves(&world, "Route", "a") && !serves(&world, "Route", "b"));
    cdkdctl(&world, "deploy route/2 --moves auto").shows("deployed");
    assert!(serves(&world, "Route", "b"));
    cdkdctl(&world, "deploy route/3 Route").shows("deployed");
    assert!(serves(&world, "Route", "c"));
}

#[test]
fn p36_a_removed_route_is_no_longer_served() {
    let world = world_of_cloud_control();
    let served = || ["a", "b", "c"].map(|route| serves(&world, "Route", route));
    for is_interrupted in [false, true] {
        cdkdctl(&world, "deploy route/3").shows("deployed");
        assert_eq!(served(), [true, true, true]);
        if is_interrupted {
            world.fail("AWS::ApiGateway::Method", "DELETE", "");
            cdkdctl(&world, "deploy route/4").refuses("not today");
        }
        cdkdctl(&world, "deploy route/4").shows("deployed");
        assert_eq!(served(), [true, false, true]);
        cdkdctl(&world, "plan route/4 --fail").shows("Nothing to change");
    }
}

#[test]
fn e24_a_bucket_policy_goes_while_the_bucket_is_imported() {
    let world = world();
    cdkdctl(&world, "deploy policy/1").shows("deployed");
    let bucket = world.physical_id("Policy", "Files8E6940B8");
    let policy = || world.aws.api().bucket_setting(&bucket, "policy").unwrap();
    assert!(policy().is_some());
    cdkdctl(&world, "deploy policy/2 Policy").shows("deployed");
    assert_eq!(policy(), None);
}

#[test]
fn p33_each_stage_keeps_its_own_table() {
    let world = world();
    let tables = || ["Dev-Stages", "Prod-Stages"].map(|stack| output(&world, stack, "Name"));
    cdkdctl(&world, "deploy stages/1 **").shows("deployed");
    let before = tables();
    cdkdctl(&world, "deploy stages/2 ** --moves auto").shows("deployed");
    let refusal =
        cdkdctl(&world, "deploy stages/3 ** --moves auto --refuse-data-loss").refuses("DataLossRefused");
    assert!(!refusal.contains("only renamed or moved, keep it"), "{refusal}");
    assert_eq!(tables(), before);
    assert!(before.iter().all(|name| world.aws.api().table(name).unwrap().is_some()));
}

#[test]
fn p33_a_stack_is_renamed_in_one_deploy() {
    let world = world();
    cdkdctl(&world, "deploy renamed-stack/1").shows("deployed");
    let live = |stack: &str| ["Name", "Live", "Version", "Id"].map(|name| output(&world, stack, name));
    let before = live("First");
    let arn = world.physical_id("RenamedReader", "Value93F46A83");
    let check = |step: u32, old: &str, new: &str, file: &str| {
        assert_eq!(
            (live(new), world.physical_id("RenamedReader", "Value93F46A83")),
            (before.clone(), arn.clone())
        );
        assert!(
            world.aws.api().table(&before[0]).unwrap().is_some()
                && serves(&world, new, "a")
                && answer(&world, new) == 1
        );
        world.check_removed(old);
        world.check_as_deployed(&[new, "RenamedReader"]);
        cdkdctl(&world, &format!("plan renamed-stack/{step} --moves {file} --fail"))
            .shows("Nothing to change");
    };

    // The file lists the resources that keep their logical ids.
    let ids = |step: u32, stack: &str| -> Map<String, Value> {
        let template = fs::read(CASES.join(format!("renamed-stack/{step}/{stack}.template.json"))).unwrap();
        serde_json::from_slice::<Value>(&template).unwrap()["Resources"].as_object().unwrap().clone()
    };
    let old = ids(1, "First");
    let new = ids(2, "Second");
    let kept = old.keys().filter(|id| new.contains_key(*id));
    let mut resources: Value =
        kept.map(|id| (format!("First.{id}"), json!(format!("Second.{id}")))).collect();
    let file = mapping(&world, &resources);
    cdkdctl(&world, &format!("deploy renamed-stack/2 Second --moves {file}"))
        .refuses("StackHasActiveImportsError");
    cdkdctl(&world, &format!("deploy renamed-stack/2 Second --moves {file} --retire-exports"))
        .shows("is retired: the app no longer has it, but it stays for RenamedReader");
    run(world.aws.api(), &["destroy", "Second", "--yes"]).refuses("RenamedReader");
    cdkdctl(&world, &format!("deploy renamed-stack/2 --moves {file} --refuse-data-loss")).shows("deployed");
    check(2, "First", "Second", &file);

    // One entry renames the whole stack. The run is stopped when the resources have arrived.
    resources["Second"] = json!("Third");
    let file = mapping(&world, &resources);
    let stopped_rename = || {
        let writes = FaultRule::on("s3", "PutObject").resource("cdkd/Third/us-east-1/state.json");
        let gate = Gate::new(&world, writes, When::After);
        let assembly = world.aws.upload_assembly_zip(CASES.join("renamed-stack/3")).unwrap();
        let input = json!({ "assembly": assembly, "moveResources": { "resources": resources } });
        let execution = world.aws.api().start_execution("cdkd-deploy", &input).unwrap();
        gate.wait();
        world.aws.api().stop_execution(&execution).unwrap();
    };
    stopped_rename();
    run(world.aws.api(), &["destroy", "Third", "--dry-run"]).refuses("RenamedReader");
    run(world.aws.api(), &["destroy", "RenamedReader", "Second", "Third", "--dry-run"])
        .shows("its data is lost");
    run(world.aws.api(), &["destroy", "RenamedReader", "Second", "--dry-run"]).refuses("is not finished");
    // Going back needs no file.
    cdkdctl(&world, "deploy renamed-stack/2 --wait-in-line 120").shows("deployed");
    assert!(live("Second") == before && world.aws.record("Third").unwrap().is_none());
    stopped_rename();
    cdkdctl(&world, &format!("deploy renamed-stack/3 --moves {file} --wait-in-line 120")).shows("deployed");
    check(3, "Second", "Third", &file);
    world.destroy_all(&["Third", "RenamedReader"]);
    assert!(world.aws.api().table(&before[0]).unwrap().is_none());
}

#[test]
fn p35_a_bucket_that_stays_keeps_its_objects() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let filled = |step: u32| {
        cdkdctl(&world, &format!("deploy emptied/{step} --allow-data-loss Emptied/Files")).shows("deployed");
        let bucket = output(&world, "Emptied", "Name");
        api.put_object(&bucket, "order", b"1").unwrap();
        bucket
    };
    let is_full = |bucket: &str| api.get_object(bucket, "order").unwrap().is_some();

    // The deploy that turns `autoDeleteObjects` on is rolled back.
    let bucket = filled(1);
    world.fail("AWS::Athena::WorkGroup", "CREATE", "emptied-last");
    cdkdctl(&world, "deploy emptied/2").refuses("not today");
    assert!(is_full(&bucket));

    // To forget one resource is no reason to delete what a failed deploy has left.
    world.fail("AWS::Athena::WorkGroup", "CREATE", "emptied-last");
    cdkdctl(&world, "deploy emptied/2 --no-rollback").refuses("not today");
    run(api, &["release", "Emptied", "--resource", "Files8E6940B8", "--yes"]).refuses("deploy the app first");

    // The bucket gets `Retain`, and leaves the app.
    cdkdctl(&world, "deploy emptied/3").shows("deployed");
    cdkdctl(&world, "deploy emptied/4 --refuse-data-loss").shows("1 retained");
    assert!(is_full(&bucket));

    let bucket = filled(2);
    run(api, &["destroy", "Emptied", "--retain", "Files8E6940B8", "--yes"]).shows("1 retained");
    assert!(is_full(&bucket));

    // A bucket that goes is still emptied first, and one flag allows that.
    let bucket = filled(2);
    cdkdctl(&world, "deploy emptied/4 --refuse-data-loss").refuses("DataLossRefused");
    cdkdctl(&world, "deploy emptied/4 --allow-data-loss Files8E6940B8 --allow-data-loss Emptied/Last")
        .shows("deployed");
    assert!(!api.bucket_exists(&bucket).unwrap());
}
