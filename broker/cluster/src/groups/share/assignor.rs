//! The `simple` assignor of share groups. Every partition gets a member and every member a partition, with
//! as little sharing as that allows. Members keep their partitions as far as the balance permits.
//!
//! If all members have the same subscription, its partitions are balanced together. Otherwise each topic is
//! balanced among its own subscribers.

use std::collections::BTreeMap;
use std::iter::repeat_n;

use protocol::ids::Uuid;

use crate::groups::assignment::Assignment;
use crate::groups::assignor::Subscriber;

pub(super) const NAME: &str = "simple";

/// Returns one assignment per subscriber, in the same order.
pub(super) fn assign(assignable: &Assignment, subscribers: &[Subscriber<'_>]) -> Vec<Assignment> {
    let mut assigned = vec![BTreeMap::<Uuid, Vec<i32>>::new(); subscribers.len()];
    for (topics, members) in pools(subscribers) {
        let partitions: Vec<(Uuid, i32)> = partitions_of(assignable, topics).collect();
        if partitions.is_empty() {
            continue;
        }
        let previous = members.iter().map(|member| {
            let had = partitions_of(subscribers[*member].has, topics);
            had.filter_map(|partition| partitions.binary_search(&partition).ok()).collect()
        });
        for (member, indexes) in members.iter().zip(balance(partitions.len(), previous.collect())) {
            for (topic, partition) in indexes.into_iter().map(|index| partitions[index]) {
                assigned[*member].entry(topic).or_default().push(partition);
            }
        }
    }
    assigned.into_iter().map(Assignment::from_iter).collect()
}

/// The sets of topics that are balanced together, each with the indexes of its subscribers.
fn pools<'a>(subscribers: &[Subscriber<'a>]) -> BTreeMap<&'a [Uuid], Vec<usize>> {
    let is_uniform = subscribers.windows(2).all(|pair| pair[0].topics == pair[1].topics);
    let mut pools = BTreeMap::<_, Vec<_>>::new();
    for (member, subscriber) in subscribers.iter().enumerate() {
        for topics in subscriber.topics.chunks(if is_uniform { usize::MAX } else { 1 }) {
            pools.entry(topics).or_default().push(member);
        }
    }
    pools
}

fn partitions_of(assignment: &Assignment, topics: &[Uuid]) -> impl Iterator<Item = (Uuid, i32)> {
    topics.iter().flat_map(|topic| assignment.of(*topic).iter().map(|partition| (*topic, *partition)))
}

/// Distributes the partitions `0..count` among members, given what each had. Every partition gets the same
/// number of members, and every member gets a quota of partitions or one more.
fn balance(count: usize, previous: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let sharing = previous.len().div_ceil(count);
    let (quota, mut surplus) = (sharing * count / previous.len(), sharing * count % previous.len());
    let mut vacancies = vec![sharing; count];
    let mut claim = |partition: &usize| {
        let is_vacant = vacancies[*partition] > 0;
        vacancies[*partition] -= usize::from(is_vacant);
        is_vacant
    };
    let mut previous: Vec<_> = previous.into_iter().map(Vec::into_iter).collect();
    let mut members: Vec<Vec<usize>> =
        previous.iter_mut().map(|had| had.filter(&mut claim).take(quota).collect()).collect();
    for (member, had) in members.iter_mut().zip(&mut previous) {
        if surplus > 0
            && let Some(partition) = had.find(&mut claim)
        {
            member.push(partition);
            surplus -= 1;
        }
    }
    // If partitions are shared the quota is 1, so filling it gives no member a partition twice.
    let mut vacant = vacancies.into_iter().enumerate().flat_map(|(partition, n)| repeat_n(partition, n));
    for member in &mut members {
        member.extend(vacant.by_ref().take(quota.saturating_sub(member.len())));
    }
    for partition in vacant {
        if let Some(member) = members.iter_mut().find(|it| it.len() == quota && !it.contains(&partition)) {
            member.push(partition);
        }
    }
    members
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn check(count: usize, members: &[Vec<usize>]) {
        let sizes: BTreeSet<usize> = members.iter().map(Vec::len).collect();
        assert!(!sizes.contains(&0) && sizes.last().unwrap() - sizes.first().unwrap() <= 1, "{members:?}");
        let sharing = members.len().div_ceil(count);
        assert_eq!(members.concat().len(), sharing * count, "{members:?}");
        for partition in 0..count {
            assert_eq!(members.iter().filter(|it| it.contains(&partition)).count(), sharing, "{members:?}");
        }
        assert_eq!(balance(count, members.to_vec()), members, "a balanced assignment is stable");
    }

    #[test]
    fn assignments_stay_balanced_while_members_and_partitions_change() {
        for count in 1..=12 {
            let mut members = Vec::new();
            for size in 1..=20 {
                members.insert(size / 2, Vec::new());
                members = balance(count, members);
                check(count, &members);
                check(count + 3, &balance(count + 3, members.clone()));
            }
            for size in (1..20).rev() {
                members.remove(size / 3);
                members = balance(count, members);
                check(count, &members);
            }
        }
    }

    #[test]
    fn only_the_partitions_of_a_new_member_move() {
        let members = balance(7, vec![vec![], vec![0, 2, 4, 6], vec![1, 3, 5]]);
        assert_eq!(members, [vec![5, 6], vec![0, 2, 4], vec![1, 3]]);
    }
}
