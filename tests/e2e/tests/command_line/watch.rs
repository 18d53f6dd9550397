//! `cdkdctl watch` deploys what is saved, shows logs, and deletes no data by itself.

#![cfg(unix)]

use std::fs::{self, File};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use cdkd_e2e::{App, Gate, PATIENCE, QUEUE, Stack, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::json;

use crate::command_line::cdk_users::install_cdk;
use crate::command_line::command::folder;
use crate::resources::lifecycle::resources::trust;

/// Ends the command also if the test fails.
struct Watching(Child);

impl Drop for Watching {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn each_save_is_deployed_and_the_newest_wins() {
    let world = world();
    let app = |value: &str, queue: &str| {
        let function = json!({
            "Code": { "ZipFile": "def handler(event, context):\n    print('heard', event['word'])\n" },
            "Handler": "index.handler", "Runtime": "python3.13", "Role": { "Fn::GetAtt": ["Role", "Arn"] },
        });
        let resources = json!({
            "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust("lambda") } },
            "Echo": { "Type": "AWS::Lambda::Function", "Properties": function, "Metadata": { "aws:cdk:path": "Watched/Echo/Resource" } },
            "P": setting(&json!(value)),
            queue: { "Type": QUEUE },
        });
        App::from(Stack::with("Watched", &resources))
    };
    let source = folder(&world, "watched/synthesized", &app("one", "Jobs"));
    let home = source.parent().unwrap();
    fs::write(home.join("cdk.json"), json!({ "outputsFile": "outputs.json" }).to_string()).unwrap();
    install_cdk(home);
    // A file appears whole, because `watch` would deploy a half-written one if this thread stood still for a moment.
    let draft = world.aws.folder().join("watched-draft");
    let save = |value: &str, queue: &str| {
        for (file, content) in app(value, queue).files() {
            let path = source.join(file);
            if fs::read(&path).unwrap() != content {
                fs::write(&draft, content).unwrap();
                fs::rename(&draft, path).unwrap();
            }
        }
    };
    let create = FaultRule::on("cloudcontrol", "CreateResource").body("Watched");
    let first_deploy = Gate::for_all(&world, create, When::Before);
    let log = world.aws.folder().join("watch.log");
    let mut command = world.aws.api().cdkdctl().unwrap();
    let file = File::create(&log).unwrap();
    command.current_dir(home).args(["watch", "--yes", "--hotswap"]).stdin(Stdio::null());
    let _watching = Watching(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
    let count = |text: &str| fs::read_to_string(&log).unwrap().matches(text).count();
    let wait_for = |text: &str, times: usize| {
        let began = Instant::now();
        while count(text) < times {
            assert!(began.elapsed() < PATIENCE, "no `{text}` in {}", fs::read_to_string(&log).unwrap());
            std::thread::sleep(Duration::from_millis(50));
        }
    };

    // The first deploy has read the app, and still runs.
    first_deploy.wait();
    save("two", "Jobs");
    save("three", "Jobs");
    drop(first_deploy);
    wait_for("watching", 2);
    assert_eq!((world.held("Watched").as_str(), count("`--hotswap` is not needed")), ("three", 1));

    let function = world.physical_id("Watched", "Echo");
    for word in ["first", "second"] {
        world.aws.api().invoke(&function, &json!({ "word": word })).unwrap();
        wait_for(&format!("Watched/Echo  heard {word}"), 1);
    }
    assert_eq!((count("heard first"), count("synthesizing")), (1, 2), "its own files start no deploy");

    let queue = world.physical_id("Watched", "Jobs");
    save("four", "Renamed");
    wait_for("DataLossRefused", 1);
    assert!(world.queue_lives(&queue) && world.held("Watched") == "three");
    save("five", "Jobs");
    wait_for("Watched us-east-1: deployed", 3);
    assert_eq!(world.held("Watched"), "five");
}
