//! Reconciliation: one step of a member towards its target assignment. It first revokes tasks, then acquires
//! those that others have released. A task that only changes its role stays open on the member, which so
//! keeps its state.

use std::rc::Rc;

use super::StreamsGroup;
use super::member::{Member, State};
use super::tasks::{Role, Task, Tasks};

/// The inputs of one reconciliation step.
pub(super) struct Step<'a> {
    pub(super) group: &'a StreamsGroup,
    pub(super) member: &'a Member,
    pub(super) target_epoch: i32,
    pub(super) target: &'a Tasks,
    /// The tasks that the member reports owning, or `None` if it did not report them.
    pub(super) owned: Option<&'a Tasks>,
}

impl Step<'_> {
    /// The member's next state, if it changes.
    pub(super) fn take(&self) -> Option<Member> {
        let member = self.member;
        let epoch_while_revoking = match member.state {
            State::Stable if member.epoch == self.target_epoch => return None,
            State::UnrevokedTasks if self.still_owns(&member.revoking) => return None,
            // Kafka: a second revocation in a row has its own epoch.
            State::UnrevokedTasks => member.epoch + 1,
            State::Stable | State::UnreleasedTasks | State::Unknown => member.epoch,
        };
        let (assigned, revoking) = self.split();
        let next = if !revoking.is_empty() && self.still_owns(&revoking) {
            self.moved(State::UnrevokedTasks, epoch_while_revoking, assigned, revoking)
        } else {
            self.acquire(assigned)
        };
        let is_same = Member { previous_epoch: member.previous_epoch, ..next.clone() } == *member;
        (!is_same).then_some(next)
    }

    /// Whether the member reports owning any of these tasks in their role, or did not report at all.
    fn still_owns(&self, some: &Tasks) -> bool {
        self.owned.is_none_or(|owned| some.iter().any(|(task, role)| owned.get(task) == Some(role)))
    }

    /// Splits the member's tasks into those that it keeps and those that it must revoke.
    fn split(&self) -> (Tasks, Tasks) {
        let (mut assigned, mut revoking) = (Tasks::new(), Tasks::new());
        for (task, &role) in &*self.member.assigned {
            let wanted = self.target.get(task).copied();
            // A standby is promoted only once the task is released.
            let kept = if wanted == Some(Role::Active) { Some(role) } else { wanted };
            assigned.extend(kept.map(|kept| (task.clone(), kept)));
            if kept.is_none() || (role == Role::Active && kept != Some(Role::Active)) {
                revoking.insert(task.clone(), role);
            }
        }
        (assigned, revoking)
    }

    fn acquire(&self, mut assigned: Tasks) -> Member {
        let mut state = State::Stable;
        for (task, &role) in self.target {
            if assigned.get(task) == Some(&role) {
                continue;
            }
            if self.is_unreleased(task, role) {
                state = State::UnreleasedTasks;
            } else {
                assigned.insert(task.clone(), role);
            }
        }
        self.moved(state, self.target_epoch, assigned, Tasks::new())
    }

    fn is_unreleased(&self, task: &Task, role: Role) -> bool {
        let holders = self.group.holders.get(task).into_iter().flatten().map(|id| &self.group.members[id]);
        holders.filter(|other| !self.member.supersedes(other)).any(|other| {
            other.metadata.process_id == self.member.metadata.process_id
                || (role == Role::Active && other.active_since.contains_key(task))
        })
    }

    fn moved(&self, state: State, epoch: i32, assigned: Tasks, revoking: Tasks) -> Member {
        let member = self.member;
        let since = |task: &Task| match member.assigned.get(task) {
            Some(Role::Active) => member.active_since[task],
            _ => epoch,
        };
        let active = assigned.iter().chain(&revoking).filter(|(_, role)| **role == Role::Active);
        Member {
            active_since: Rc::new(active.map(|(task, _)| (task.clone(), since(task))).collect()),
            epoch,
            previous_epoch: member.epoch,
            state,
            assigned: Rc::new(assigned),
            revoking: Rc::new(revoking),
            ..member.clone()
        }
    }
}
