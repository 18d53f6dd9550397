//! Measures how the time of `cdkdctl` follows the shape and the size of an app.

use std::path::Path;

use cdkd_test_support::{FUNCTIONS, LocalAws, Options};
use serde_json::json;

use super::critical_path::{CriticalPath, Durations, Operation};
use crate::bench::app::{App, deploy_seconds, parameters, time};
use crate::bench::{Row, guessed, local_aws, median, model_durations, start};

/// The stacks, producers first: name, length and producers. A stack is a chain of so many resources.
const GRAPH: [(&str, u32, &[&str]); 12] = [
    ("A", 1, &[]),
    ("B", 6, &[]),
    ("C", 2, &[]),
    ("D", 5, &["A"]),
    ("E", 1, &["B"]),
    ("F", 1, &["A", "C"]),
    ("G", 3, &["F"]),
    ("H", 1, &["D"]),
    ("I", 4, &["C"]),
    ("J", 1, &["E", "G"]),
    ("K", 2, &["I"]),
    ("L", 1, &["H", "K"]),
];
/// Measures the graph twice: with a table as the second resource of each stack that has one, and with parameters alone.
pub fn branching() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    // Functions that have just started are slower.
    deploy_seconds(&aws, &graph("Warm", false).write(&aws, "warm")?)?;
    model_durations(&aws, true)?;
    let mut rows = Vec::new();
    let durations = Durations::from_emulator(&aws)?;
    for (prefix, has_tables) in [("Tables", true), ("Parameters", false)] {
        let deployed = deploy_seconds(&aws, &graph(prefix, has_tables).write(&aws, prefix)?)?;
        let names = GRAPH.map(|(name, ..)| format!("{prefix}{name}"));
        let destroyed = time(aws.api().cdkdctl()?.args(["destroy", "--yes", "--quiet"]).args(names))?.seconds;
        let runs = [("deploy", Operation::Create, deployed), ("destroy", Operation::Delete, destroyed)];
        for (what, operation, seconds) in runs {
            let CriticalPath { seconds: path, stacks } =
                durations.critical_path(&graph(prefix, has_tables), operation);
            let name = format!("12 stacks with {}: {what}", prefix.to_lowercase());
            rows.push(Row::new(name, seconds, "s").below(1.1 * path + f64::from(stacks)));
            rows.push(Row::new(format!("  the critical path, of {stacks} stacks"), path, "s"));
            let app = graph(prefix, has_tables);
            rows.push(guessed(&durations, |durations| durations.critical_path(&app, operation).seconds));
        }
    }
    Ok(rows)
}

fn graph(prefix: &str, has_tables: bool) -> App {
    GRAPH.iter().fold(App::default(), |app, (name, length, producers)| {
        let mut chain = parameters(length - 1);
        if has_tables && *length > 1 {
            chain["Parameter0"] = json!({ "Type": "AWS::DynamoDB::Table", "Properties": super::table() });
        }
        for number in 0..length - 1 {
            let before = number
                .checked_sub(1)
                .map_or_else(|| "Held".to_owned(), |before| format!("Parameter{before}"));
            chain[format!("Parameter{number}")]["DependsOn"] = json!(before);
        }
        let producers: Vec<String> = producers.iter().map(|producer| format!("{prefix}{producer}")).collect();
        app.consumer(&format!("{prefix}{name}"), &producers, chain)
    })
}

pub fn unchanged() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    let one = unchanged_seconds(&aws, &layers("One", 1, 1).write(&aws, "one")?)?;
    let mut rows = vec![Row::new("one unchanged stack", one, "s")];
    for (name, depth, width, bound) in [("a chain of 8", 8, 1, 2.0), ("100", 10, 10, 4.0)] {
        let prefix = format!("Of{depth}");
        let seconds = unchanged_seconds(&aws, &layers(&prefix, depth, width).write(&aws, &prefix)?)?;
        rows.push(Row::new(format!("{name} unchanged stacks"), seconds, "s"));
        rows.push(Row::new("  compared with one", seconds / one, "times").below(bound));
    }
    Ok(rows)
}

/// Returns chains of stacks side by side.
fn layers(prefix: &str, depth: u32, width: u32) -> App {
    let places = (0..depth).flat_map(|level| (0..width).map(move |number| (level, number)));
    places.fold(App::default(), |app, (level, number)| {
        let name = |level: u32| format!("{prefix}Level{level}Stack{number}");
        app.consumer(&name(level), level.checked_sub(1).map(name).as_slice(), parameters(2))
    })
}

fn unchanged_seconds(aws: &LocalAws, folder: &Path) -> Result<f64, String> {
    model_durations(aws, false)?;
    deploy_seconds(aws, folder)?;
    model_durations(aws, true)?;
    (0..5).map(|_| deploy_seconds(aws, folder)).collect::<Result<_, _>>().map(median)
}

/// Operations of AWS are over at once here, so this measures the work of cdkd and of the emulator.
pub fn large() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    let app = |name: &str, stacks: u32, each: u32| {
        let app = (0..stacks).fold(App::default(), |app, number| {
            app.stack(&format!("{name}{number}"), &parameters(each), &[])
        });
        app.write(&aws, name)
    };
    deploy_seconds(&aws, &app("Warm", 10, 1)?)?;
    let ones = ["One", "Two", "Three"].into_iter().map(|name| deploy_seconds(&aws, &app(name, 1, 500)?));
    let one = median(ones.collect::<Result<_, _>>()?);
    let ten = app("Ten", 10, 500)?;
    let created = deploy_seconds(&aws, &ten)?;
    let unchanged = deploy_seconds(&aws, &ten)?;
    let peaks = FUNCTIONS.iter().flat_map(|name| {
        let processes = start::processes_of(&format!("cdkd-{name}"), aws.folder());
        processes.into_iter().filter_map(move |process| Some((start::peak(process).ok()?, name)))
    });
    let (memory, function) = peaks.max().ok_or("no function is running")?;
    Ok(vec![
        Row::new("500 resources in one stack", one, "s"),
        Row::new("5,000 resources in 10 stacks", created, "s"),
        Row::new("  compared with 500", created / one, "times").below(11.0),
        Row::new("  unchanged", unchanged, "s"),
        Row::new(format!("  most memory of a function: {function}"), start::megabytes(memory), "MB")
            .below(128.0),
    ])
}
