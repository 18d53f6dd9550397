//! The invariants hold in generated sequences of deploys, and each safeguard is needed for that.

use cdkd_core::lifecycle::Safeguard;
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

#[test]
fn each_safeguard_is_needed() {
    let is_needless = |safeguard: &Safeguard| {
        let found = search(0..SEQUENCES, Some(*safeguard)).err();
        found.inspect(|found| println!("without {safeguard:?}, {:?} breaks", found.invariant)).is_none()
    };
    assert_eq!(Safeguard::ALL.into_iter().filter(is_needless).collect::<Vec<_>>(), []);
}
