//! Traffic by user. The first users to appear keep their series, so that no counter falls.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::exposition::OTHER;

#[derive(Clone, Debug, Default)]
pub(crate) struct UserTraffic {
    /// With the time at which each user first appeared.
    named: BTreeMap<Arc<str>, (u64, UserBytes)>,
    named_max: usize,
    others: UserBytes,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UserBytes {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

impl UserBytes {
    fn add(&mut self, other: Self) {
        self.received += other.received;
        self.sent += other.sent;
    }
}

impl UserTraffic {
    pub(crate) fn new(named_max: usize) -> Self {
        Self { named_max, ..Self::default() }
    }

    pub(crate) fn count(&mut self, user: &str, bytes: UserBytes, now_ns: u64) {
        if let Some((_, total)) = self.named.get_mut(user) {
            total.add(bytes);
        } else if self.named.len() < self.named_max && user != OTHER {
            self.named.insert(user.into(), (now_ns, bytes));
        } else {
            self.others.add(bytes);
        }
    }

    pub(super) fn combine<'a>(cores: impl Iterator<Item = &'a Self>) -> Self {
        let (mut sum, mut users) = (Self::default(), Vec::new());
        for core in cores {
            users.extend(&core.named);
            sum.named_max = core.named_max;
            sum.others.add(core.others);
        }
        users.sort_by_key(|(_, (since_ns, _))| *since_ns);
        users.into_iter().for_each(|(user, (since_ns, bytes))| sum.count(user, *bytes, *since_ns));
        sum
    }

    pub(super) fn series(&self) -> impl Iterator<Item = (&str, UserBytes)> {
        self.named.iter().map(|(user, (_, bytes))| (&**user, *bytes)).chain([(OTHER, self.others)])
    }
}
