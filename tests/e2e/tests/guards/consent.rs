//! A consent covers what was shown, and nothing that somebody else has deployed while the question was open.

use std::io::{Read as _, Write as _};

use cdkd_e2e::{QUEUE, Stack, World, setting, world};
use serde_json::json;

use crate::command_line::command::{folder, text};
use crate::guards::approval::{start_on_terminal, words};

/// Agrees to the first question of a command after something else has happened, and declines the second. Returns the screen after the first.
fn agree_after(world: &World, arguments: &[&str], meanwhile: impl FnOnce()) -> String {
    let mut child = start_on_terminal(world, arguments);

    let mut screen = Vec::new();
    while !screen.ends_with(b"[y/N]") {
        let mut byte = [0];
        child.stdout.as_mut().unwrap().read_exact(&mut byte).unwrap_or_else(|_| panic!("{}", words(&screen)));
        screen.extend(byte);
    }
    meanwhile();

    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(b"y\nn\n").unwrap();
    words(&child.wait_with_output().unwrap().stdout)
}

#[test]
fn a_plan_that_a_colleague_has_outdated_is_shown_again() {
    let world = world();
    world.give_up_data();
    let mine = json!({ "P": setting(&json!("1")) });
    world.deploy(Stack::with("Colleague", &json!({ "Jobs": { "Type": QUEUE }, "P": mine["P"] })));
    let app = folder(&world, "colleague", &Stack::with("Colleague", &mine).into());

    // The colleague removes the queue too, so the second plan has no other reason for a question.
    let theirs = json!({ "News": { "Type": "AWS::SNS::Topic" }, "P": mine["P"] });
    let mut mark = 0;
    let screen = agree_after(&world, &["deploy", text(&app)], || {
        world.deploy(Stack::with("Colleague", &theirs));
        mark = world.mark();
    });

    assert!(screen.contains("News") && screen.contains("the plan changed after you approved it"), "{screen}");
    assert_eq!(world.mutations(mark), [""; 0]);
}

#[test]
fn a_destroy_lists_its_stack_again_if_that_has_got_another_resource() {
    let world = world();
    world.deploy(Stack::with("Grown", &json!({ "P": setting(&json!("1")) })));

    let screen = agree_after(&world, &["destroy", "Grown"], || {
        world.deploy(Stack::with("Grown", &json!({ "Jobs": { "Type": QUEUE }, "P": setting(&json!("1")) })));
    });

    assert!(screen.contains("holds data") && screen.contains("Cancelled."), "{screen}");
    assert_eq!(world.queues("Grown"), 1);
}
