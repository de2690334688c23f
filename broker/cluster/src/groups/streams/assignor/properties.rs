//! Tests of the sticky assignor: completeness, balance and stickiness.

use std::collections::BTreeSet;

use storage::disk::memory::Random;
use test_support::seeds::seeds;

use super::*;

#[derive(Clone, Debug, Default, PartialEq)]
struct Thread {
    process: String,
    zone: Option<&'static str>,
    tasks: Tasks,
    offsets: TaskOffsets,
}

impl Thread {
    fn of(process: u64) -> Self {
        Self { process: process.to_string(), ..Self::default() }
    }

    fn active(&self) -> BTreeSet<Task> {
        self.tasks.iter().filter(|(_, role)| **role == Role::Active).map(|(task, _)| task.clone()).collect()
    }
}

/// Assigns subtopologies of these sizes, of which the even ones have state, and checks what always holds.
fn check(sizes: &[i32], threads: &mut [Thread], replicas: usize) {
    let size = |(id, &task_count): (usize, &i32)| SubtopologySize {
        id: id.to_string().into(),
        task_count,
        is_stateful: id.is_multiple_of(2),
    };
    let subtopologies: Vec<_> = sizes.iter().enumerate().map(size).collect();
    let members = threads.iter().map(|it| Assignee {
        process_id: &it.process,
        tags: vec![it.zone],
        previous: Some(&it.tasks),
        offsets: Some(&it.offsets),
    });
    let assignment = assign(&subtopologies, &members.collect::<Vec<_>>(), replicas);
    threads.iter_mut().zip(assignment).for_each(|(thread, tasks)| thread.tasks = tasks);

    let processes = threads.iter().map(|it| &it.process).collect::<BTreeSet<_>>().len();
    let mut copies: BTreeMap<&Task, BTreeMap<&str, Role>> = BTreeMap::new();
    for thread in &*threads {
        for (task, role) in &thread.tasks {
            assert_eq!(copies.entry(task).or_default().insert(&thread.process, *role), None, "{task:?}");
        }
    }
    assert_eq!(copies.len(), sizes.iter().sum::<i32>() as usize);
    for (task, roles) in copies {
        let is_stateful = subtopologies[task.subtopology.parse::<usize>().unwrap()].is_stateful;
        assert_eq!(roles.values().filter(|role| **role == Role::Active).count(), 1);
        assert_eq!(roles.len(), if is_stateful { processes.min(replicas + 1) } else { 1 });
    }
    let counts: BTreeSet<usize> = threads.iter().map(|it| it.active().len()).collect();
    assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
}

#[test]
fn a_member_only_gains_or_only_loses_and_nothing_moves_without_a_change() {
    for seed in seeds(100) {
        let mut random = Random::new(seed);
        let sizes: Vec<i32> = (0..=random.below(4)).map(|_| 1 + random.below(12) as i32).collect();
        let replicas = random.below(3) as usize;
        let mut threads = Vec::new();
        for _ in 0..12 {
            if threads.len() > 1 && random.one_in(3) {
                threads.remove(random.below(threads.len() as u64) as usize);
            } else {
                threads.push(Thread::of(random.below(5)));
            }
            let before: Vec<_> = threads.iter().map(Thread::active).collect();
            check(&sizes, &mut threads, replicas);
            for (before, after) in before.iter().zip(threads.iter().map(Thread::active)) {
                assert!(before.is_subset(&after) || after.is_subset(before), "seed {seed}");
            }
            let settled = threads.clone();
            check(&sizes, &mut threads, replicas);
            assert_eq!(threads, settled, "seed {seed}");
        }
    }
}

#[test]
fn a_new_member_gets_its_share_of_each_subtopology_and_of_the_standbys() {
    let mut threads = Vec::new();
    for count in 1..=3 {
        threads.push(Thread::of(count as u64));
        check(&[12, 6], &mut threads, 1);
        for thread in &threads {
            assert_eq!(thread.active().iter().filter(|it| &*it.subtopology == "0").count(), 12 / count);
        }
    }
    assert_eq!(threads.iter().map(|it| it.tasks.len()).collect::<Vec<_>>(), [10; 3]);
}

#[test]
fn a_new_process_gets_tasks_even_if_threads_are_idle() {
    let mut threads = vec![Thread::of(0); 4];
    check(&[4], &mut threads, 0);
    threads.extend(vec![Thread::of(1); 4]);
    check(&[4], &mut threads, 0);
    assert_eq!(threads[4..].iter().map(|it| it.tasks.len()).sum::<usize>(), 2);
}

#[test]
fn the_tasks_of_a_failed_process_go_to_their_standbys() {
    for (tasks, failed) in [3, 12].into_iter().flat_map(|tasks| (0..3).map(move |failed| (tasks, failed))) {
        let mut threads: Vec<Thread> = (0..3).map(Thread::of).collect();
        check(&[tasks], &mut threads, 1);
        threads.remove(failed);
        let before = threads.clone();
        check(&[tasks], &mut threads, 1);
        for (before, after) in before.iter().zip(&threads) {
            assert!(after.active().iter().all(|task| before.tasks.contains_key(task)), "{tasks} {failed}");
        }
    }
}

#[test]
fn a_restarted_process_gets_the_tasks_whose_state_it_reports() {
    let mut threads = vec![Thread::of(0)];
    check(&[6], &mut threads, 0);
    let stored = [0, 1, 4].map(|partition| Task { subtopology: "0".into(), partition });
    threads.push(Thread { offsets: stored.clone().map(|task| (task, 100)).into(), ..Thread::of(1) });
    check(&[6], &mut threads, 0);
    assert_eq!(threads[1].active(), stored.into());
}

#[test]
fn standbys_move_to_other_zones() {
    let mut threads: Vec<Thread> = (0..5).map(Thread::of).collect();
    check(&[20], &mut threads, 1);
    threads.iter_mut().zip(["a", "a", "a", "b", "b"]).for_each(|(thread, zone)| thread.zone = Some(zone));
    check(&[20], &mut threads, 1);
    let copies = threads.iter().flat_map(|it| it.tasks.keys().map(|task| (task, it.zone)));
    assert_eq!(copies.collect::<BTreeSet<_>>().len(), 40);
}

#[test]
fn a_group_too_large_to_compare_all_processes_is_balanced() {
    let mut threads: Vec<Thread> = (0..400).map(Thread::of).collect();
    check(&[2_000], &mut threads, 1);
    assert!(threads.iter().all(|thread| (9..=11).contains(&thread.tasks.len())));
}
