use serde_json::json;

use super::*;
use crate::revision::history::Before;
use crate::state::ResourceState;

const QUEUE: &str = "AWS::SQS::Queue";

fn key(name: &str) -> RecordKey {
    RecordKey::parse(name, "eu-west-1").unwrap()
}

fn history(runs: &[(i64, Occasion)]) -> History {
    let entry = |(at, occasion): &(i64, Occasion)| EntryKey {
        at: *at,
        occasion: *occasion,
        before: Before::New,
        run: format!("run-of-{at}-o-clock"),
    };
    History { entries: runs.iter().map(entry).collect(), is_trimmed: false }
}

fn times(entries: &[EntryKey]) -> Vec<i64> {
    entries.iter().map(|it| it.at).collect()
}

#[test]
fn a_stack_goes_back_to_a_moment_also_if_that_run_has_not_changed_it() {
    let deploys =
        |times: &[i64]| history(&times.iter().map(|at| (*at, Occasion::Deploy)).collect::<Vec<_>>());
    let all: Histories = [(key("A"), deploys(&[1, 2, 4])), (key("B"), deploys(&[1, 3]))].into();
    let undone = |release: &str, stack: &str| {
        times(Moment::find(release, &all).unwrap().undone(&key(stack), &all[&key(stack)]).unwrap())
    };
    assert_eq!([undone("run-of-2", "A"), undone("run-of-2", "B")], [vec![4], vec![3]]);
    assert_eq!([undone("run-of-2~1", "A"), undone("run-of-4~1", "B")], [vec![2, 4], vec![]]);
    for unknown in ["run-of-5", "run-of-", "run"] {
        assert_eq!(Moment::find(unknown, &all).unwrap_err().code(), Code::CannotRollBack);
    }
    let trimmed = History { is_trimmed: true, ..deploys(&[3, 5]) };
    assert!(Moment::find("run-of-2", &all).unwrap().undone(&key("B"), &trimmed).is_err());
    assert_eq!(times(Moment::find("run-of-3~1", &all).unwrap().undone(&key("B"), &trimmed).unwrap()), [3, 5]);
}

#[test]
fn the_last_deploy_is_neither_a_rollback_nor_a_repeat() {
    let runs = [(1, Occasion::Deploy), (2, Occasion::Deploy), (3, Occasion::Follow), (4, Occasion::Rollback)];
    let all: Histories = [(key("A"), history(&runs))].into();
    let found = deploys(&all);
    assert_eq!(found.iter().map(|(_, it)| it.at).collect::<Vec<_>>(), [2, 1]);
    let is_last = |entry| {
        let moment = Moment::before(entry);
        moment.check_is_last(&key("A"), moment.undone(&key("A"), &all[&key("A")]).unwrap()).is_ok()
    };
    assert_eq!([is_last(found[0].1), is_last(found[1].1)], [true, false]);
}

/// Returns a stack that has a queue `now`, had one `earlier`, and has had these moves.
fn stack(name: &str, (earlier, now): (&str, &str), moves: &[(&str, &str)]) -> (RecordKey, Returning) {
    let place = |text: &str| {
        let (stack, id) = text.split_once('.').unwrap();
        ResourceLocation { stack: stack.parse().unwrap(), logical_id: id.to_owned() }
    };
    let mut record = Record::new(&key(name));
    let state: ResourceState =
        serde_json::from_value(json!({ "physicalId": "q", "resourceType": QUEUE, "properties": {} }))
            .unwrap();
    record.put_resource(now, state);
    let templates = [(String::new(), json!({ "Resources": { earlier: { "Type": QUEUE } } }))].into();
    let entry = |(at, (from, to)): (i64, &(&str, &str))| {
        (at, Entry { moves: vec![Moved { from: place(from), to: place(to) }], ..Entry::default() })
    };
    let undone = (0..).zip(moves).map(entry).collect();
    (key(name), Returning { record, revision: Some(Revision { templates, ..Revision::default() }), undone })
}

#[test]
fn a_resource_goes_back_along_all_of_its_moves() {
    let back = |stacks: &[(RecordKey, Returning)]| {
        let mappings = moves_back(&stacks.iter().cloned().collect())?;
        Ok::<_, Error>(json!(mappings.into_iter().flat_map(|it| it.resources).collect::<BTreeMap<_, _>>()))
    };
    let twice = stack("A", ("X", "Z"), &[("A.X", "A.Y"), ("A.Y", "A.Z"), ("A.Y", "A.Z")]);
    assert_eq!(back(&[twice]).unwrap(), json!({ "A.Z": "A.X" }));
    assert_eq!(back(&[stack("A", ("X", "X"), &[("A.X", "A.Y"), ("A.Y", "A.X")])]).unwrap(), json!({}));
    let target = stack("B", ("Other", "X"), &[("A.X", "B.X")]);
    assert_eq!(back(&[stack("A", ("X", "Other"), &[]), target.clone()]).unwrap(), json!({ "B.X": "A.X" }));
    assert!(back(&[target]).unwrap_err().message().contains("has come from `A.X`"));
    let mut importer = stack("A", ("X", "Y"), &[]);
    importer.1.undone.push((0, Entry { imported: vec!["Y".into()], ..Entry::default() }));
    assert!(back(&[importer]).unwrap_err().message().contains("was imported since"));
}
