//! The stored histories: those that have once failed pass, and each safeguard has one that fails without it.

use std::fs;
use std::path::Path;

use cdkd_core::safeguard::Safeguard;
use cdkd_runs::History;

/// Returns the histories in a folder below `cases`, with their names.
fn cases(folder: &str) -> Vec<(String, History)> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("cases").join(folder)).unwrap();
    let read = |path: &Path| {
        serde_json::from_value(serde_json::from_slice(&fs::read(path).unwrap()).unwrap()).unwrap()
    };
    files.map(|file| file.unwrap().path()).map(|path| (path.display().to_string(), read(&path))).collect()
}

#[test]
fn histories_that_have_failed_pass() {
    let play = |(name, history): (String, History)| history.play().err().map(|why| format!("{name}: {why}"));
    assert_eq!(cases("mended").into_iter().filter_map(play).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_silent_handler_of_its_history_does_finish_late() {
    let (_, history) =
        cases("mended").into_iter().find(|(name, _)| name.contains("a-silent-handler")).unwrap();
    assert_eq!(history.play().unwrap().ends.get("a late update of a handler"), Some(&1));
}

#[test]
fn each_safeguard_is_needed() {
    let cases = cases("safeguards");
    for (name, history) in &cases {
        assert!(history.play().is_err(), "{name} passes without its safeguard");
        history.with_all_safeguards().play().unwrap_or_else(|why| panic!("{name}: {why}"));
    }
    let lacks_case =
        |safeguard: &Safeguard| cases.iter().all(|(_, case)| case.switched_off != Some(*safeguard));
    assert_eq!(Safeguard::ALL.into_iter().filter(lacks_case).collect::<Vec<_>>(), []);
}
