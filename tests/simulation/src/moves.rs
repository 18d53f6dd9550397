//! Plays runs over two stacks whose tables are renamed and moved, with faults, and stops them after any step. No table is ever
//! deleted or created again, and each has exactly one owner after every step (rule P33).

use std::ops::Range;

use cdkd_core::Result;
use cdkd_core::plan::losses::{loses_data, undoes_move};
use cdkd_core::plan::{Operation, Step};
use cdkd_core::references::imported::Imported;
use cdkd_core::run::planning::moves::{Move, Mover, changes};
use cdkd_core::run::steps::resolve::UnplannedStack;
use cdkd_core::state::ResourceState;
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use serde_json::{Map, Value, json};

use crate::app::{INVALID, PARAMETER, TABLE};
use crate::deploy::{Played, World};
use crate::scenario::{Run, fault};
use crate::{Outcomes, generate};

const TABLES: usize = 3;

/// The stack of each table, and the number in its logical id.
type Places = [(usize, usize); TABLES];

#[derive(Clone, Debug, Default)]
struct Attempt {
    /// The new places of some tables.
    edits: Vec<(usize, (usize, usize))>,
    /// Whether the app is that before the last edit.
    reverts: bool,
    /// The stack of a run that leaves the other one out.
    only: Option<usize>,
    is_reversed: bool,
    /// After how many steps the run is stopped.
    stop: Option<usize>,
    runs: [Run; 2],
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Depart,
    Arrive,
    Apply,
    CleanUp,
}

fn attempt() -> impl Strategy<Value = Attempt> {
    let run = |stack: usize| {
        let (faults, death) =
            (option::weighted(0.2, (0..5_u32, fault())), option::weighted(0.2, (0..20_u32, any::<bool>())));
        (faults, death, weighted(0.15)).prop_map(move |(faults, death, fails_at_the_end)| Run {
            stack,
            faults: Vec::from_iter(faults),
            death,
            fails_at_the_end,
            ..Run::default()
        })
    };
    let edits = vec((0..TABLES, (0..2_usize, 0..3_usize)), 0..3);
    let (only, stop) = (option::weighted(0.2, 0..2_usize), option::weighted(0.5, 0..8_usize));
    (edits, weighted(0.25), only, any::<bool>(), stop, [run(0), run(1)]).prop_map(
        |(edits, reverts, only, is_reversed, stop, runs)| Attempt {
            edits,
            reverts,
            only,
            is_reversed,
            stop,
            runs,
        },
    )
}

/// Each table has a parameter beside it that refers to it.
fn template(places: &Places, run: &Run) -> Value {
    let mut resources = Map::new();
    for (table, (_, number)) in places.iter().enumerate().filter(|(_, (stack, _))| *stack == run.stack) {
        let properties =
            json!({ "KeySchema": [{ "AttributeName": "id" }], "TableClass": format!("class{table}") });
        resources
            .insert(format!("Table{table}n{number}"), json!({ "Type": TABLE, "Properties": properties }));
        let properties = json!({ "Type": "String", "Value": { "Ref": format!("Table{table}n{number}") } });
        resources
            .insert(format!("Name{table}n{number}"), json!({ "Type": PARAMETER, "Properties": properties }));
    }
    let value = if run.fails_at_the_end { INVALID.to_owned() } else { format!("stack{}", run.stack) };
    let last = json!({ "Type": PARAMETER, "Properties": { "Type": "String", "Value": value }, "DependsOn": resources.keys().collect::<Vec<_>>() });
    resources.insert("Last".to_owned(), last);
    json!({ "Resources": resources })
}

/// Plays the sequence of each seed. Returns how many runs had each outcome.
///
/// # Errors
/// Returns what has happened in the first sequence that breaks the rule.
pub fn search(seeds: Range<u64>) -> std::result::Result<Outcomes, String> {
    let mut outcomes = Outcomes::new();
    for seed in seeds {
        let attempts = generate(seed, &vec(attempt(), 1..6)).current();
        if play(&World::new(false), &attempts, &mut outcomes).is_err() {
            let world = World::new(true);
            let why = play(&world, &attempts, &mut outcomes).err().unwrap_or_default();
            return Err(format!("seed {seed}: {why}\n{}", world.transcript()));
        }
    }
    Ok(outcomes)
}

fn play(world: &World, attempts: &[Attempt], outcomes: &mut Outcomes) -> std::result::Result<(), String> {
    let calm = Attempt { runs: [0, 1].map(|stack| Run { stack, ..Run::default() }), ..Attempt::default() };
    let (mut places, mut earlier): (Places, Places) = ([(0, 0), (0, 0), (1, 0)], [(0, 0), (0, 0), (1, 0)]);
    deploy(world, &places, &calm, &|| Ok(()))?;
    let tables = || {
        world
            .cloud
            .borrow()
            .objects
            .iter()
            .filter(|(key, it)| key.0 == TABLE && it.owner.is_some())
            .map(|(key, it)| (key.1.clone(), it.serial))
            .collect::<Vec<_>>()
    };
    let first = tables();
    let check = || {
        if tables() != first {
            return Err(format!("the tables were {first:?}, and are {:?}", tables()));
        }
        first.iter().try_for_each(|(id, _)| has_one_owner(world, &ResourceState::new(TABLE, id)))
    };
    for attempt in attempts {
        if attempt.reverts {
            std::mem::swap(&mut places, &mut earlier);
        } else if !attempt.edits.is_empty() {
            earlier = places;
            attempt.edits.iter().for_each(|(table, place)| places[*table] = *place);
        }
        *outcomes.entry(deploy(world, &places, attempt, &check)?).or_default() += 1;
    }
    let outcome = deploy(world, &places, &calm, &check)?;
    let is_finished = world.stacks.iter().all(|stack| !stack.record.borrow().has_unfinished_moves());
    let cloud = world.cloud.borrow();
    let is_named = |(id, _): &(String, _)| {
        cloud.objects.iter().any(|(key, it)| key.0 == PARAMETER && it.properties["Value"] == **id)
    };
    if outcome == "deployed" && is_finished && first.len() == TABLES && first.iter().all(is_named) {
        Ok(())
    } else {
        Err(format!("a run without faults does not finish the moves: {outcome}"))
    }
}

/// A resource that has left belongs to its former stack until the new one has it.
fn has_one_owner(world: &World, state: &ResourceState) -> std::result::Result<(), String> {
    let records = || world.stacks.iter().map(|stack| stack.record.borrow());
    match (
        records().filter(|it| it.owns(state)).count(),
        records().filter(|it| it.has_departure_of(state)).count(),
    ) {
        (1, _) | (0, 1..) => Ok(()),
        (owners, _) => Err(format!("`{}` has {owners} owners", state.physical_id())),
    }
}

/// Takes a run through its steps, and checks the rule after each. Returns its outcome.
fn deploy(
    world: &World,
    places: &Places,
    attempt: &Attempt,
    check: &dyn Fn() -> std::result::Result<(), String>,
) -> std::result::Result<&'static str, String> {
    world.tell(|| format!("{places:?}, only {:?}", attempt.only));
    let runs = attempt.runs.iter().filter(|run| attempt.only.is_none_or(|only| only == run.stack));
    let mut played: Vec<Played<'_>> = runs.map(|run| world.begin(run, template(places, run))).collect();
    if attempt.is_reversed {
        played.reverse();
    }
    world.arm(&Run::default());
    let moves = match review(world, &mut played) {
        Ok(Some(moves)) => moves,
        Ok(None) => return Ok("declined"),
        Err(error) => {
            world.tell(|| format!("  refused: {error}"));
            return Ok("refused");
        }
    };
    let count = played.len();
    let steps = [Phase::Depart, Phase::Arrive, Phase::Apply, Phase::CleanUp]
        .into_iter()
        .flat_map(|phase| (0..count).map(move |at| (phase, at)));
    for (number, (phase, at)) in steps.enumerate() {
        if attempt.stop == Some(number) || played.iter().any(|it| it.outcome == "stopped") {
            return Ok("stopped");
        }
        let played = &mut played[at];
        if played.error.is_none() {
            played.error = take(world, phase, played, &moves).err();
            world.tell(|| {
                format!(
                    "  {phase:?} {}: {:?}",
                    played.run.stack,
                    played.error.as_ref().map(cdkd_core::Error::message)
                )
            });
        }
        check()?;
    }
    Ok(match (played.iter().any(|it| it.error.is_some()), moves.is_empty()) {
        (true, _) => "failed",
        (false, false) if attempt.stop.is_some() || !attempt.edits.is_empty() => "moved",
        (false, _) => "deployed",
    })
}

/// Decides the moves as `--moves auto` does. Returns `None` if the run lacks a stack, and its plan says that a table comes or goes.
fn review(world: &World, played: &mut [Played<'_>]) -> Result<Option<Vec<Move>>> {
    played.iter_mut().try_for_each(|it| world.recover(it))?;
    let mut stacks: Vec<UnplannedStack> =
        played.iter().map(|it| world.unplanned(it)).collect::<Result<_>>()?;
    let (mut mover, imports) = (Mover::new(&stacks)?, Imported::default());
    mover.is_auto = true;
    for other in world.stacks.iter().filter(|it| stacks.iter().all(|own| *own.key() != it.key)) {
        mover.know(other.key.clone(), other.record.borrow().clone());
    }
    while mover.has_candidates() {
        let newcomers =
            stacks.iter().map(|stack| Ok(mover.evaluate(stack, &imports)?.0)).collect::<Result<Vec<_>>>()?;
        if !mover.move_equal(&newcomers.concat()) {
            break;
        }
    }
    cdkd_core::Error::all(mover.refusals(&[]))?;
    let is_alone = stacks.len() == 1;
    for (stack, record) in stacks.iter_mut().zip(mover.records()) {
        stack.record = record.clone();
        let plan = stack.plan(&imports)?.plan;
        if plan.steps().any(|step| undoes_move(step, record)) {
            return Err(cdkd_core::Error::new(cdkd_core::Code::DataLossRefused, "a step undoes a move"));
        }
        if is_alone
            && plan.steps().any(|step: &Step| {
                loses_data(step) || step.type_name == TABLE && step.operation == Operation::Create
            })
        {
            return Ok(None);
        }
    }
    world.tell(|| {
        format!(
            "  moves: {:?}",
            mover.moves.iter().map(|it| format!("{} {}", it.from, it.to)).collect::<Vec<_>>()
        )
    });
    Ok(Some(mover.moves))
}

fn take(world: &World, phase: Phase, played: &mut Played<'_>, moves: &[Move]) -> Result<()> {
    let own = &world.stacks[played.run.stack];
    world.arm(played.run);
    let changes = match phase {
        Phase::Depart => changes::departures(&own.key, &own.record.borrow(), moves),
        Phase::Arrive => {
            let left: Vec<_> = world
                .stacks
                .iter()
                .flat_map(|it| changes::in_transit(&it.key, &it.record.borrow(), moves))
                .collect();
            changes::arrivals(&own.key, &own.record.borrow(), &left, moves)
        }
        Phase::Apply => {
            let stack = world.unplanned(played)?;
            return world.apply(played, &stack, &stack.plan(&Imported::default())?.plan);
        }
        Phase::CleanUp => return world.clean_up(played, &world.unplanned(played)?),
    };
    for change in changes {
        change.apply(&mut own.record.borrow_mut());
    }
    Ok(())
}
