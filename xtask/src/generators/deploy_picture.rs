//! Generates the picture of `cdkd-deploy` in the README from `statemachine/deploy.yaml`.
//!
//! This file chooses the states that are shown, and has their captions. The definition says which function a state calls and
//! where its failure leads. An arrow is drawn only if the machine can go that way without calling anything in between.

mod machine;
mod svg;

use cdkd_test_support::workspace::check_generated;
use serde_json::{Value, json};

use machine::Scope;
use svg::{Area, Canvas, Way};

type Result<T> = std::result::Result<T, String>;

/// The functions that the picture marks.
const CORE_FUNCTIONS: [&str; 5] =
    ["resolve", "publish-assets", "rewrite-template", "strong-ref-scan", "save-state"];

/// A state of the machine that the picture shows.
struct Shown {
    state: &'static str,
    /// The lines of the text in its box.
    caption: &'static [&'static str],
}

/// Steps that follow each other, with the states to which their failures may lead.
struct Row {
    steps: &'static [Shown],
    handlers: &'static [Shown],
}

const BEFORE_THE_LOOP: Row = Row {
    steps: &[
        Shown { state: "Read assembly", caption: &["checks the app,", "orders its stacks"] },
        Shown { state: "Rewrite templates", caption: &["points templates", "at cdkd's storage"] },
        Shown { state: "Publish assets", caption: &["uploads files", "and images"] },
        Shown { state: "Lock stacks", caption: &["locks all stacks,", "or none"] },
        Shown { state: "Prepare", caption: &["plans the run,", "and may refuse it"] },
    ],
    handlers: &[
        Shown { state: FAILED, caption: &["before any stack has changed"] },
        Shown { state: "Abort all", caption: &["unlocks all stacks"] },
    ],
};

const IN_THE_LOOP: Row = Row {
    steps: &[
        Shown { state: "Resolve", caption: &["resolves imports,", "plans the stack"] },
        Shown { state: "Apply", caption: &["creates, updates,", "or rolls back"] },
        Shown { state: "Publish", caption: &["publishes outputs", "and exports"] },
        Shown { state: "Check for consumers", caption: &["refuses to delete", "what others import"] },
        Shown { state: "Delete old resources", caption: &["deletes what the", "app no longer has"] },
        Shown { state: "Commit stack", caption: &["saves the record,", "unlocks the stack"] },
    ],
    handlers: &[
        Shown {
            state: "Abort apply",
            caption: &["saves and unlocks the stack;", "stacks that need it do not start"],
        },
        Shown {
            state: "Abort deletes",
            caption: &["unlocks the stack, which is deployed;", "its deletes wait for the next run"],
        },
    ],
};

const LOOP: &str = "Deploy stacks";
const END_OF_A_STACK: &str = "Stack ended";
const FINISH: Shown = Shown { state: "Finish", caption: &["writes the result"] };
const DEPLOYED: &str = "Deployed";
const FAILED: &str = "Deploy failed";

// The boxes stand in six columns. All measures are in pixels.
const WIDTH: usize = 920;
const HEIGHT: usize = 506;
const FIRST_COLUMN: usize = 31;
const BOX_WIDTH: usize = 128;
const BOX_HEIGHT: usize = 66;
const BAR_HEIGHT: usize = 40;
const COLUMN_GAP: usize = 18;
const ROW_GAP: usize = 22;

const FIRST_ROW: usize = 52;
const LOOP_FRAME: Area = Area { left: 11, top: 210, width: 898, height: 204 };
const SECOND_ROW: usize = 270;
const LAST_ROW: usize = 438;

/// Returns the picture of a definition, or says where the two disagree.
fn picture(definition: &Value) -> Result<String> {
    let run = Scope::new(definition);
    let stack = run.inside(LOOP)?;

    let mut canvas = Canvas::new(WIDTH, HEIGHT);
    canvas.heading(FIRST_COLUMN, 31, "cdkd-deploy");
    canvas.legend(584, 31, "one of the five core functions");
    canvas.frame(LOOP_FRAME);
    draw_beginning(&mut canvas, &run)?;
    draw_loop(&mut canvas, &stack)?;
    draw_end(&mut canvas, &run)?;
    Ok(canvas.finish())
}

/// Draws the steps from the start of an execution to the loop.
fn draw_beginning(canvas: &mut Canvas, run: &Scope<'_>) -> Result<()> {
    let steps = BEFORE_THE_LOOP.steps;
    let start = Area { top: FIRST_ROW + 13, height: BAR_HEIGHT, ..cell(0, FIRST_ROW) };
    canvas.start(start, "cdk.out in S3");
    run.check_start(steps[0].state)?;
    canvas.arrow_beside(Way::Main, start, cell(1, FIRST_ROW));

    let last = draw_steps(canvas, run, steps, 1, FIRST_ROW)?;
    let bars = draw_failures(canvas, run, &BEFORE_THE_LOOP, 1, FIRST_ROW)?;
    for pair in bars.windows(2) {
        run.check_way(pair[1].state, pair[0].state)?;
        canvas.arrow_beside(Way::Failure, pair[1].area, pair[0].area);
    }

    run.check_way(steps[steps.len() - 1].state, LOOP)?;
    let beside = last.right() + 14;
    let above_frame = LOOP_FRAME.top - 15;
    let entry = cell(0, SECOND_ROW);
    let way_into_loop = [
        (last.right(), last.middle()),
        (beside, last.middle()),
        (beside, above_frame),
        (entry.left + 30, above_frame),
        (entry.left + 30, entry.top),
    ];
    canvas.arrow(Way::Main, &way_into_loop);
    Ok(())
}

/// Draws the steps that each stack takes.
fn draw_loop(canvas: &mut Canvas, stack: &Scope<'_>) -> Result<()> {
    let steps = IN_THE_LOOP.steps;
    stack.check_start(steps[0].state)?;

    let first = cell(0, SECOND_ROW);
    canvas.title(
        first.center(),
        LOOP_FRAME.top + 25,
        "For each stack",
        "once the stacks that it needs are deployed",
    );
    let last = draw_steps(canvas, stack, steps, 0, SECOND_ROW)?;
    for bar in draw_failures(canvas, stack, &IN_THE_LOOP, 0, SECOND_ROW)? {
        stack.check_way(bar.state, END_OF_A_STACK)?;
    }

    stack.check_way(steps[steps.len() - 1].state, END_OF_A_STACK)?;
    let above = SECOND_ROW - ROW_GAP;
    let way_back = [
        (last.center(), last.top),
        (last.center(), above),
        (first.center(), above),
        (first.center(), first.top),
    ];
    canvas.arrow(Way::Main, &way_back);
    canvas.note(last.center(), LOOP_FRAME.top + 25, "next stack; independent stacks run side by side");
    Ok(())
}

/// Draws the step after the loop, and the two ways in which an execution ends.
fn draw_end(canvas: &mut Canvas, run: &Scope<'_>) -> Result<()> {
    let finish = Area { left: (WIDTH - BOX_WIDTH) / 2, top: LAST_ROW, width: BOX_WIDTH, height: 52 };
    run.check_way(LOOP, FINISH.state)?;
    canvas.arrow(Way::Main, &[(finish.center(), LOOP_FRAME.bottom()), (finish.center(), finish.top)]);
    draw_step(canvas, run, &FINISH, finish)?;

    let failed = bar(0, 2, LAST_ROW + 6);
    run.check_way(FINISH.state, FAILED)?;
    canvas.end(Way::Failure, failed, FAILED, &["if a stack has failed"]);
    canvas.arrow_beside(Way::Failure, finish, failed);

    let deployed = bar(4, 2, LAST_ROW + 6);
    run.check_way(FINISH.state, DEPLOYED)?;
    canvas.end(Way::Main, deployed, DEPLOYED, &["if all have succeeded"]);
    canvas.arrow_beside(Way::Main, finish, deployed);
    Ok(())
}

/// Draws steps side by side with the arrows between them. Returns the place of the last.
fn draw_steps(
    canvas: &mut Canvas,
    scope: &Scope<'_>,
    steps: &[Shown],
    first_column: usize,
    top: usize,
) -> Result<Area> {
    for (column, step) in (first_column..).zip(steps) {
        draw_step(canvas, scope, step, cell(column, top))?;
    }
    for (column, pair) in (first_column..).zip(steps.windows(2)) {
        scope.check_way(pair[0].state, pair[1].state)?;
        canvas.arrow_beside(Way::Main, cell(column, top), cell(column + 1, top));
    }
    Ok(cell(first_column + steps.len() - 1, top))
}

fn draw_step(canvas: &mut Canvas, scope: &Scope<'_>, step: &Shown, area: Area) -> Result<()> {
    let function = function_of(scope, step.state)?;
    let function = function.ok_or_else(|| format!("`{}` calls no function", step.state))?;
    canvas.step(area, &function, step.caption);
    Ok(())
}

/// A state that handles failures, and its place in the picture.
struct Bar {
    state: &'static str,
    area: Area,
}

/// Draws each handler as a bar below the steps whose failures lead to it.
fn draw_failures(
    canvas: &mut Canvas,
    scope: &Scope<'_>,
    row: &Row,
    first_column: usize,
    top: usize,
) -> Result<Vec<Bar>> {
    let bar_top = top + BOX_HEIGHT + ROW_GAP;
    let mut handlers = Vec::new();
    for (column, step) in (first_column..).zip(row.steps) {
        let after_failure = scope.after_failure(step.state)?;
        let handler = row.handlers.iter().find(|handler| after_failure.contains(handler.state));
        handlers
            .push(handler.ok_or_else(|| format!("a failure of `{}` leads out of the picture", step.state))?);

        let area = cell(column, top);
        canvas.arrow(Way::Failure, &[(area.center(), area.bottom()), (area.center(), bar_top)]);
    }

    let mut bars = Vec::new();
    let mut column = first_column;
    for neighbours in handlers.chunk_by(|left, right| left.state == right.state) {
        let handler = neighbours[0];
        let area = bar(column, neighbours.len(), bar_top);
        match function_of(scope, handler.state)? {
            Some(function) => canvas.handler(area, &function, handler.caption),
            None => canvas.end(Way::Failure, area, handler.state, handler.caption),
        }
        bars.push(Bar { state: handler.state, area });
        column += neighbours.len();
    }
    Ok(bars)
}

fn function_of(scope: &Scope<'_>, state: &str) -> Result<Option<svg::Function>> {
    let Some(call) = scope.call(state)? else { return Ok(None) };
    Ok(Some(svg::Function {
        is_marked: CORE_FUNCTIONS.contains(&call.function.as_str()),
        tooltip: format!("{state}: {} {}", call.function, call.action).trim_end().to_owned(),
        name: call.function,
    }))
}

/// Returns the place of a step in a column.
fn cell(column: usize, top: usize) -> Area {
    let left = FIRST_COLUMN + column * (BOX_WIDTH + COLUMN_GAP);
    Area { left, top, width: BOX_WIDTH, height: BOX_HEIGHT }
}

/// Returns the place of a bar across several columns.
fn bar(first_column: usize, columns: usize, top: usize) -> Area {
    let width = columns * (BOX_WIDTH + COLUMN_GAP) - COLUMN_GAP;
    Area { width, height: BAR_HEIGHT, ..cell(first_column, top) }
}

fn deploy_definition() -> Value {
    serde_json::from_str(&crate::generators::state_machines::definition("deploy").unwrap()).unwrap()
}

#[test]
fn the_generated_picture_of_a_deploy_is_current() {
    let picture = picture(&deploy_definition()).unwrap();
    for function in CORE_FUNCTIONS {
        assert!(picture.contains(&format!(">{function}</text>")), "the picture lacks `{function}`");
    }
    check_generated("docs/cdkd-deploy.svg", &picture).unwrap();
}

#[test]
fn a_call_between_two_steps_of_the_picture_is_noticed() {
    let mut definition = deploy_definition();
    let states = &mut definition["States"];
    states["Check quotas"] = json!({ "Type": "Task", "Next": states["Prepare"]["Next"] });
    states["Prepare"]["Next"] = json!("Check quotas");

    assert_eq!(picture(&definition).unwrap_err(), "`Prepare` does not lead straight to `Deploy stacks`");
}

#[test]
fn a_failure_that_takes_another_way_changes_the_picture_or_is_noticed() {
    let with_handler = |handler: &str| {
        let mut definition = deploy_definition();
        definition["States"]["Publish assets"]["Catch"][0]["Next"] = json!(handler);
        picture(&definition)
    };

    assert_ne!(with_handler("Abort all").unwrap(), picture(&deploy_definition()).unwrap());
    assert_eq!(with_handler("Unlock").unwrap_err(), "a failure of `Publish assets` leads out of the picture");
}
