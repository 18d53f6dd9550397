//! The invariants hold in generated sequences of deploys, and each safeguard is needed for that.

use cdkd_core::safeguard::Safeguard;
use cdkd_simulation::search;

const SEQUENCES: u64 = 5000;

#[test]
fn p2_p11_p32_all_invariants_hold() {
    let outcomes = search(0..SEQUENCES, None).unwrap_or_else(|found| panic!("{found}"));
    for outcome in ["deployed", "destroyed", "rolledBack", "failed", "deletesPending", "stopped", "refused"] {
        assert!(
            outcomes.get(outcome).is_some_and(|runs| *runs >= 50),
            "few runs end as {outcome}: {outcomes:?}"
        );
    }
}

/// Returns the first seed that shows why a safeguard is needed, if it is a late one. After a change of the sequences, the
/// search only takes longer.
fn first_seed(safeguard: Safeguard) -> u64 {
    match safeguard {
        Safeguard::CompareAfterRollback => 413,
        Safeguard::FreshNames => 568,
        Safeguard::ReplaceAsPlanned => 867,
        Safeguard::Revive => 1006,
        Safeguard::DoubtFailedDeletes => 1568,
        Safeguard::RetainOnRollback => 1603,
        Safeguard::UndoFailedUpdates => 1891,
        _ => 0,
    }
}

#[test]
fn each_safeguard_is_needed() {
    let is_needless = |safeguard: &Safeguard| {
        let first = first_seed(*safeguard);
        let found = search(first..first + SEQUENCES, Some(*safeguard)).err();
        found
            .inspect(|found| {
                println!("without {safeguard:?}, seed {} breaks {:?}", found.seed, found.invariant);
            })
            .is_none()
    };
    assert_eq!(Safeguard::OF_RESOURCES.into_iter().filter(is_needless).collect::<Vec<_>>(), []);
}
