use super::Descent::{Disproven, Plausible, Proven};
use super::*;
use crate::store::memory::MemoryStore;
use crate::store::service::block_on;

const DAY_MS: i64 = 86_400_000;
const WEEK: Duration = Duration::from_secs(7 * 86_400);

fn list(store: &MemoryStore) -> Lineage {
    block_on(Lineage::list(store, Subject::Cluster)).unwrap()
}

/// Of the unmarked revisions, only the highest two remain.
fn write(store: &MemoryStore, day: i64, offset: i64, descent: Descent) -> Revision {
    store.set_now_ms(day * DAY_MS);
    let mut lineage = list(store);
    if lineage.is_forked_by(descent) {
        block_on(lineage.fork(store, day * DAY_MS)).unwrap();
    }
    let revision = lineage.rank(Revision { epoch: 0, offset });
    block_on(Subject::Cluster.write(store, revision, "".into(), Some(Duration::ZERO))).unwrap();
    block_on(lineage.settle(store, day * DAY_MS, WEEK)).unwrap();
    revision
}

fn decide(store: &MemoryStore, day: i64) {
    store.set_now_ms(day * DAY_MS);
    block_on(Subject::Resumption.mark(store)).unwrap();
}

#[track_caller]
fn check(store: &MemoryStore, stored: &[i64], contested: &[i64]) {
    assert_eq!(Vec::from_iter(list(store).revisions().map(|it| it.revision.offset)), stored);
    assert_eq!(Vec::from_iter(list(store).contested().map(|it| it.revision.offset)), contested);
}

#[test]
fn the_grace_period_of_a_branch_of_the_metadata_starts_with_the_decision() {
    let store = MemoryStore::new();
    write(&store, 0, 50, Proven);
    write(&store, 1, 0, Disproven);
    write(&store, 99, 0, Proven);
    check(&store, &[50, 0], &[50]);
    decide(&store, 100);
    write(&store, 100, 0, Proven);
    (1..=7).for_each(|day| _ = write(&store, 100 + day, day, Proven));
    check(&store, &[50, 6, 7], &[]);
    (8..=9).for_each(|day| _ = write(&store, 100 + day, day, Proven));
    check(&store, &[8, 9], &[]);
    assert!(!list(&store).has_markers());
}

#[test]
fn a_plausible_descent_suffices_only_without_another_branch() {
    let store = MemoryStore::new();
    (1..=3).for_each(|offset| _ = write(&store, 0, offset, Plausible));
    check(&store, &[2, 3], &[]);
    write(&store, 0, 3, Disproven);
    write(&store, 0, 4, Plausible);
    check(&store, &[3, 3, 4], &[3, 3]);
}

#[test]
fn a_decision_covers_an_earlier_fork_and_one_within_a_day() {
    for (fork_day, contested) in [(2, &[][..]), (3, &[50])] {
        let store = MemoryStore::new();
        write(&store, 0, 50, Proven);
        decide(&store, 1);
        write(&store, fork_day, 1, Disproven);
        write(&store, fork_day, 2, Proven);
        check(&store, &[50, 1, 2], contested);
        decide(&store, 4);
        write(&store, 4, 3, Proven);
        check(&store, &[50, 2, 3], &[]);
    }
}

#[test]
fn a_restored_cluster_contests_nothing_however_late_it_starts() {
    let store = MemoryStore::new();
    write(&store, 0, 50, Proven);
    block_on(list(&store).abandon_newest(&store)).unwrap();
    write(&store, 30, 1, Disproven);
    check(&store, &[50, 1], &[]);
}

#[test]
fn two_writers_that_take_turns_keep_few_revisions() {
    let store = MemoryStore::new();
    let mut last = [write(&store, 0, 0, Proven), write(&store, 0, 1, Disproven)];
    for offset in 2..20 {
        let superseded =
            std::mem::replace(&mut last[offset as usize % 2], write(&store, 0, offset, Disproven));
        block_on(list(&store).release(&store, superseded)).unwrap();
    }
    check(&store, &[0, 17, 18, 19], &[0, 18]);
}
