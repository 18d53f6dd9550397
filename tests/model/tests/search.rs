//! Explores every state of the scenes, undisturbed and with a death, a stop or a lost response.

use cdkd_model::safeguards::Safeguard;
use cdkd_model::scenes;
use cdkd_model::search::Scene;

#[track_caller]
fn holds(scenes: Vec<Scene>, deaths: u8, stops: u8, losses: u8) {
    for scene in scenes {
        let name = scene.name;
        let found = Scene { deaths, stops, losses, ..scene }.search();
        println!(
            "{name}, {deaths} deaths, {stops} stops, {losses} losses: {} states in {:?}",
            found.states, found.took
        );
        assert!(found.fault.is_none(), "{name}: {:#?}", found.fault);
    }
}

#[test]
fn in_every_order_every_property_holds() {
    holds(scenes::all(), 0, 0, 0);
    holds(scenes::with_two_stacks(), 0, 0, 0);
    holds(scenes::large(), 0, 0, 0);
}

#[test]
fn with_a_death_after_any_request() {
    holds(scenes::all(), 1, 0, 0);
}

#[test]
fn with_a_stop_after_any_request() {
    holds(scenes::all(), 0, 1, 0);
    holds(scenes::with_two_stacks(), 0, 1, 0);
}

#[test]
fn with_an_answer_lost_of_any_write() {
    holds(scenes::all(), 0, 0, 1);
    holds(scenes::with_two_stacks(), 0, 0, 1);
}

/// Returns the name of a scene that shows why a safeguard is needed.
fn shown_by(safeguard: Safeguard) -> &'static str {
    match safeguard {
        Safeguard::Locked | Safeguard::Conditional | Safeguard::Rewritten => "contended",
        Safeguard::OwnWrite
        | Safeguard::ImportsFirst
        | Safeguard::SecondLook
        | Safeguard::WithdrawnFirst
        | Safeguard::Scan => "destroyed",
        Safeguard::ValueCompared => "replaced",
        Safeguard::Union => "moving",
        Safeguard::ClaimsFirst | Safeguard::OwnersLooked => "claimed",
        Safeguard::ForeignLock => "foreign",
        Safeguard::Waiting | Safeguard::Leased => "made anew",
        Safeguard::JournalOnce | Safeguard::IntentFirst | Safeguard::SameToken => "alone",
        Safeguard::CleanUpLast => "replaced in a run",
        Safeguard::HeldWithdrawn => "held",
        Safeguard::Superseded => "superseded",
        Safeguard::Repeated => "followed",
        Safeguard::RetiredKept => "retired",
    }
}

#[test]
fn each_safeguard_switched_off_breaks_a_property() {
    for safeguard in Safeguard::ALL {
        let mut scenes = scenes::all().into_iter().chain(scenes::with_two_stacks());
        let scene = scenes.find(|scene| scene.name == shown_by(safeguard)).unwrap();
        let mut searches = [(0, 0), (1, 0), (0, 1)].into_iter().map(|how| (how, scene.clone()));
        let fault = searches.find_map(|((stops, losses), scene)| {
            let name = scene.name;
            let found = Scene { stops, losses, ..scene }.without(safeguard).search();
            found.fault.map(|(property, way)| format!("{name}: {property}, {} steps", way.len()))
        });
        println!("{safeguard:?}: {fault:?}");
        assert!(fault.is_some(), "{safeguard:?} is decoration");
    }
}
