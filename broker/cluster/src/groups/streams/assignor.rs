//! The `sticky` task assignor.
//!
//! Every task is active on one member, and the members' active task counts differ by at most one. Within that
//! balance a task stays where it is, or else moves to a process that has its state. Standby tasks are placed
//! afterwards, and a process never gets a task twice.

mod active;
#[cfg(test)]
mod properties;
mod standby;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::tasks::{Role, Task, TaskOffsets, Tasks};
use crate::groups::name::Name;

pub(super) const NAME: &str = "sticky";

pub(super) struct SubtopologySize {
    pub(super) id: Name,
    pub(super) task_count: i32,
    pub(super) is_stateful: bool,
}

/// A member, as the assignor sees it.
pub(super) struct Assignee<'a> {
    pub(super) process_id: &'a str,
    /// The values of the client tags over which a task's copies should be spread.
    pub(super) tags: Vec<Option<&'a str>>,
    pub(super) previous: Option<&'a Tasks>,
    /// The state that the member has on disk.
    pub(super) offsets: Option<&'a TaskOffsets>,
}

/// Returns the tasks of each member. `subtopologies` must be sorted by id.
pub(super) fn assign(
    subtopologies: &[SubtopologySize],
    members: &[Assignee<'_>],
    standby_replicas: usize,
) -> Vec<Tasks> {
    let mut assignment = vec![Tasks::new(); members.len()];
    if members.is_empty() {
        return assignment;
    }
    let problem = Problem::new(subtopologies, members);
    let owners = active::assign(&problem);
    let standbys = standby::assign(&problem, &owners, standby_replicas);
    for ((history, owner), standbys) in problem.tasks.iter().zip(owners).zip(standbys) {
        assignment[owner].insert(history.task.clone(), Role::Active);
        for member in standbys {
            assignment[member].insert(history.task.clone(), Role::Standby);
        }
    }
    assignment
}

/// The assignor's input, in which tasks, members and processes are referred to by index.
struct Problem<'a> {
    /// Sorted by task.
    tasks: Vec<TaskHistory>,
    members: &'a [Assignee<'a>],
    /// The members of each process.
    processes: Vec<Vec<usize>>,
    process_of: Vec<usize>,
}

struct TaskHistory {
    task: Task,
    is_stateful: bool,
    previous_owner: Option<usize>,
    /// The members that have the task's state: previous standbys, the previous owner, and then those that
    /// reported offsets, starting with the highest.
    with_state: Vec<usize>,
}

impl<'a> Problem<'a> {
    fn new(subtopologies: &[SubtopologySize], members: &'a [Assignee<'a>]) -> Self {
        let mut by_id: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            by_id.entry(member.process_id).or_default().push(index);
        }
        let processes: Vec<Vec<usize>> = by_id.into_values().collect();
        let mut process_of = vec![0; members.len()];
        for (process, members) in processes.iter().enumerate() {
            members.iter().for_each(|member| process_of[*member] = process);
        }
        Self { tasks: histories(subtopologies, members), members, processes, process_of }
    }
}

fn histories(subtopologies: &[SubtopologySize], members: &[Assignee<'_>]) -> Vec<TaskHistory> {
    let mut tasks = Vec::new();
    for subtopology in subtopologies {
        tasks.extend((0..subtopology.task_count).map(|partition| TaskHistory {
            task: Task { subtopology: subtopology.id.clone(), partition },
            is_stateful: subtopology.is_stateful,
            previous_owner: None,
            with_state: Vec::new(),
        }));
    }
    let find = |tasks: &[TaskHistory], task: &Task| tasks.binary_search_by(|it| it.task.cmp(task)).ok();
    let mut reported = Vec::new();
    for (index, member) in members.iter().enumerate() {
        for (task, role) in member.previous.into_iter().flatten() {
            match find(&tasks, task) {
                Some(task) if *role == Role::Active => tasks[task].previous_owner = Some(index),
                Some(task) => tasks[task].with_state.push(index),
                None => (),
            }
        }
        for (task, offset) in member.offsets.into_iter().flatten() {
            reported.extend(find(&tasks, task).map(|task| (task, Reverse(*offset), index)));
        }
    }
    tasks.iter_mut().for_each(|task| task.with_state.extend(task.previous_owner));
    reported.sort_unstable();
    reported.into_iter().for_each(|(task, _, member)| tasks[task].with_state.push(member));
    tasks
}
