//! Explores more states than a test has time for: scenes with two disturbances, such as two deaths or a death
//! and a stop, and the large scenes with one. Each processor searches a scene of its own.

#![allow(clippy::print_stdout, reason = "it is what it is for")]

use std::num::NonZero;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use cdkd_model::scenes;
use cdkd_model::search::Scene;

fn main() -> ExitCode {
    let small = [(0, 0, 0), (1, 0, 0), (0, 1, 0), (0, 0, 1), (2, 0, 0), (1, 1, 0), (1, 0, 1), (0, 1, 1)];
    let large = [(0, 0, 0), (1, 0, 0), (0, 1, 0), (0, 0, 1)];
    let disturbed = |scene: &Scene, (deaths, stops, losses)| Scene { deaths, stops, losses, ..scene.clone() };
    // The large scenes take longest, so they go first.
    let more = scenes::large().into_iter().flat_map(|scene| large.map(|by| disturbed(&scene, by)));
    let all = scenes::all().into_iter().chain(scenes::with_two_stacks());
    let all = all.flat_map(|scene| small.map(|by| disturbed(&scene, by)));
    let scenes = Mutex::new(more.chain(all).collect::<Vec<_>>().into_iter());
    let failed = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| {
                while let Some(scene) = next(&scenes) {
                    if !explore(scene) {
                        failed.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    if failed.into_inner() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn next(scenes: &Mutex<impl Iterator<Item = Scene>>) -> Option<Scene> {
    scenes.lock().unwrap_or_else(PoisonError::into_inner).next()
}

/// Searches a scene and prints what was found. Returns whether all properties hold.
fn explore(scene: Scene) -> bool {
    let Scene { name, deaths, stops, losses, .. } = scene;
    let found = scene.search();
    println!(
        "{name:18}{deaths} deaths {stops} stops {losses} losses{:>12} states{:>8.1} s",
        found.states,
        found.took.as_secs_f64()
    );
    if let Some(fault) = &found.fault {
        println!("{fault:#?}");
    }
    found.fault.is_none()
}
