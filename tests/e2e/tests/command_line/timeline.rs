//! What people see of a run while it works, and where its time went afterwards.

use std::time::{Duration, Instant};

use cdkd_e2e::{Gate, PATIENCE, QUEUE, webapp, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Value, json};

const STACK: &str = "Followed";
const DEAD_LETTERS: &str = "DeadLettersBBF8BAAB";
const JOBS: &str = "JobsDF1CC2D4";

fn find<'v>(rows: &'v Value, logical_id: &str) -> &'v Value {
    let found = rows.as_array().unwrap().iter().find(|row| row["logicalId"] == logical_id);
    found.unwrap_or_else(|| panic!("no {logical_id} in {rows:#}"))
}

#[test]
fn a_slow_run_can_be_followed_and_says_where_its_time_went() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    world.fault(&json!({
        "type": QUEUE, "operation": "CREATE", "match": "1209600", "mode": "delay", "delay": 10,
    }));
    let create = FaultRule::on("cloudcontrol", "CreateResource").body("1209600");
    let slow_queue = Gate::for_all(&world, create, When::Before);
    let assembly = world.upload(&webapp("cdk.out", "WebApp", STACK, |_| ()));
    let input = json!({ "assembly": assembly, "stacks": [STACK] });
    let execution = api.start_execution("cdkd-deploy", &input).unwrap();
    let folder = format!("runs/{}", execution.rsplit(':').next().unwrap());
    let document = |name: &str| api.get_object(world.aws.runs_bucket(), &format!("{folder}/{name}")).unwrap();
    let progress = || {
        let body = document(&format!("{STACK}/us-east-1/progress.json"));
        body.map(|body| serde_json::from_slice::<Value>(&body).unwrap())
    };

    let began = Instant::now();
    let told = loop {
        let told = progress().unwrap_or_default();
        let mut running = told["running"].as_array().into_iter().flatten();
        // On a slow machine, the first document may come before the queue.
        if running.any(|step| step["logicalId"] == DEAD_LETTERS) && told["done"] != 0 {
            break told;
        }
        assert!(began.elapsed() < PATIENCE, "the run does not say how far it is");
        std::thread::sleep(Duration::from_millis(100));
    };
    let running = find(&told["running"], DEAD_LETTERS);
    assert_eq!((&running["type"], &running["operation"]), (&json!(QUEUE), &json!("create")), "{told:#}");
    assert_eq!(find(&told["waiting"], JOBS)["waitsFor"], json!([DEAD_LETTERS]), "{told:#}");

    drop(slow_queue);
    let outcome = api.wait(&execution).unwrap();
    assert!(outcome.succeeded(), "{outcome}");
    let last = progress().unwrap();
    assert_eq!((&last["left"], &last["running"], &last["waiting"]), (&json!(0), &json!([]), &json!([])));

    let result: Value = serde_json::from_slice(&document("result.json").unwrap()).unwrap();
    assert_eq!(result["timeline"], format!("{folder}/timeline.html"));
    let page = String::from_utf8(document("timeline.html").unwrap()).unwrap();
    let steps = &result["stacks"][0]["steps"];
    let constructs: Value = serde_json::from_slice(&document("constructs.json").unwrap()).unwrap();
    let paths = &constructs["stacks"][format!("{STACK}/us-east-1")];
    assert_eq!(paths[JOBS]["path"], "WebApp/Jobs");
    let path = |id: &str| paths[id]["path"].as_str().unwrap().to_owned();
    for step in steps.as_array().unwrap() {
        let name = path(step["logicalId"].as_str().unwrap());
        assert!(
            page.contains(&format!("<th scope=\"row\"><bdi>{name}</bdi></th>")),
            "{name} is not on the page"
        );
    }
    assert_eq!(page.matches("<th scope=\"row\">").count(), steps.as_array().unwrap().len());
    let dead_letters = find(steps, DEAD_LETTERS);
    let jobs = find(steps, JOBS);
    let number = |step: &Value, field: &str| step[field].as_i64().unwrap();
    let end = number(dead_letters, "started") + number(dead_letters, "milliseconds");
    assert!(number(dead_letters, "milliseconds") >= 10_000, "{steps:#}");
    assert_eq!(jobs["waitedFor"], DEAD_LETTERS);
    assert!(number(jobs, "started") >= end, "{steps:#}");
    let row =
        page.lines().find(|line| line.contains("<th scope=\"row\"><bdi>WebApp/Jobs</bdi></th>")).unwrap();
    assert!(row.contains(&format!("It waited for {}", path(DEAD_LETTERS))), "{row}");
}
