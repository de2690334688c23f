//! Tasks, and the roles in which members have them.

use std::collections::BTreeMap;

use crate::groups::name::Name;

/// The work of one subtopology on one partition of its input topics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub(super) subtopology: Name,
    pub(super) partition: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Processes the task's records.
    Active,
    /// Keeps a copy of the task's state.
    Standby,
    /// A temporary standby. The assignor gives out none, but Kafka's records may contain them.
    Warmup,
}

/// In the order of the lists in messages and records.
pub(super) const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];

/// The tasks of one member.
pub(super) type Tasks = BTreeMap<Task, Role>;

/// For each task, the sum of the offsets in its changelog partitions.
pub(super) type TaskOffsets = BTreeMap<Task, i64>;

/// Reads a message's lists, one per role. A task in several lists gets the role of the first.
pub(super) fn from_lists<Entry>(lists: [&[Entry]; 3], fields: impl Fn(&Entry) -> (&str, &[i32])) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in ROLES.into_iter().zip(lists) {
        for (subtopology, partitions) in list.iter().map(&fields) {
            let subtopology = Name::from(subtopology);
            for &partition in partitions {
                tasks.entry(Task { subtopology: subtopology.clone(), partition }).or_insert(role);
            }
        }
    }
    tasks
}

/// Builds a message's lists, one per role.
pub(super) fn to_lists<Entry>(tasks: &Tasks, entry: impl Fn(String, Vec<i32>) -> Entry) -> [Vec<Entry>; 3] {
    ROLES.map(|role| {
        let subtopologies = by_subtopology(tasks, &[role]).into_iter();
        subtopologies.map(|(id, partitions)| entry(id.to_owned(), partitions)).collect()
    })
}

/// The sorted partitions of the tasks in these roles.
pub(super) fn by_subtopology<'a>(tasks: &'a Tasks, roles: &[Role]) -> BTreeMap<&'a str, Vec<i32>> {
    let mut subtopologies: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (task, _) in tasks.iter().filter(|(_, role)| roles.contains(role)) {
        subtopologies.entry(&task.subtopology).or_default().push(task.partition);
    }
    subtopologies
}
