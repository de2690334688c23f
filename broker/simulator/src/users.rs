//! A compacted topic. Each key is written once and may then be deleted; one more key is overwritten all the
//! time, so that the cleaner has work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use protocol::records::batch::batches;
use protocol::records::record::records;
use storage::disk::memory::Random;

use crate::client::{Client, check_error_code, maybe_pause};
use crate::consumer::{fetch_once, fetch_request};
use crate::leader_client::{ACKS_ALL, LeaderClient, Record};

pub(crate) const USERS: &str = "users";

/// What was acknowledged to the topic's writer, by key.
#[derive(Default)]
pub(crate) struct Users(RefCell<Vec<KeyState>>);

/// A key's state, with the leader epoch of its acknowledgement: an unclean election voids what earlier epochs
/// acknowledged.
#[derive(Clone, Copy, Debug)]
enum KeyState {
    Present(i32),
    Deleted(i32),
    Unknown,
}

/// The keys that have a value when a consumer has read everything.
pub(crate) type Table = BTreeSet<u32>;

const OVERWRITTEN: u32 = u32::MAX;

impl Users {
    pub(crate) async fn write(
        self: Rc<Self>,
        mut client: LeaderClient,
        mut random: Random,
        is_stopping: Rc<Cell<bool>>,
    ) {
        while !is_stopping.get() {
            match random.below(3) {
                0 => self.add(&mut client).await,
                1 => self.delete(&mut client, &mut random).await,
                _ => {
                    let records = vec![record(OVERWRITTEN, true); 1 + random.below(20) as usize];
                    client.produce(&records, if random.one_in(2) { 1 } else { ACKS_ALL }).await;
                }
            }
            maybe_pause(&mut random, 4).await;
        }
    }

    async fn add(&self, client: &mut LeaderClient) {
        let key = self.0.borrow().len() as u32;
        let written = client.produce(&[record(key, true)], ACKS_ALL).await;
        self.0
            .borrow_mut()
            .push(written.map_or(KeyState::Unknown, |_| KeyState::Present(client.leader_epoch)));
    }

    async fn delete(&self, client: &mut LeaderClient, random: &mut Random) {
        let key = random.below(self.0.borrow().len() as u64 + 1) as usize;
        // An unacknowledged write could still be appended after the tombstone.
        if !matches!(self.0.borrow().get(key), Some(KeyState::Present(_))) {
            return;
        }
        let written = client.produce(&[record(key as u32, false)], ACKS_ALL).await;
        self.0.borrow_mut()[key] =
            written.map_or(KeyState::Unknown, |_| KeyState::Deleted(client.leader_epoch));
    }

    /// Checks that no deleted key reappears and no other key is missing. `since_epoch` is the leader epoch of
    /// the last unclean election.
    pub(crate) fn check(&self, table: &Table, since_epoch: i32, broker: SocketAddr) {
        for (key, state) in (0..).zip(self.0.borrow().iter()) {
            match *state {
                KeyState::Present(epoch) if epoch >= since_epoch => {
                    assert!(table.contains(&key), "key {key} is lost on {broker}");
                }
                KeyState::Deleted(epoch) if epoch >= since_epoch => {
                    assert!(!table.contains(&key), "deleted key {key} is back on {broker}");
                }
                _ => {}
            }
        }
    }
}

fn record(key: u32, has_value: bool) -> Record {
    (Some(key.to_be_bytes().to_vec()), has_value.then(|| b"value".to_vec()))
}

/// Reads one replica up to `end_offset`, and fails unless two reads agree. Kafka: a replica that has just
/// caught up gets expired tombstones and removes them together with their values, possibly between two
/// fetches of a consumer.
pub(crate) async fn read_table(broker: SocketAddr, end_offset: i64) -> io::Result<Table> {
    let (first, second) = (read_once(broker, end_offset).await?, read_once(broker, end_offset).await?);
    if first == second { Ok(first) } else { Err(io::Error::other("the log changed while it was read")) }
}

async fn read_once(broker: SocketAddr, end_offset: i64) -> io::Result<Table> {
    let mut client = Client::connect(broker, "reader").await?;
    let (mut table, mut position) = (Table::new(), 0);
    while position < end_offset {
        let found = fetch_once(&mut client, &fetch_request((USERS, 0), position, 200)).await?;
        check_error_code(found.error_code)?;
        for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            for record in records(batch.records_bytes(), batch.count()) {
                let record = record.expect("a complete record");
                let key = u32::from_be_bytes(*record.key.and_then(<[u8]>::first_chunk).expect("a key"));
                match record.value {
                    Some(_) => table.insert(key),
                    None => table.remove(&key),
                };
            }
            position = batch.next_offset();
        }
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(table: &[u32], since_epoch: i32) {
        let users = Users(RefCell::new(vec![KeyState::Present(2), KeyState::Deleted(2), KeyState::Unknown]));
        users.check(&table.iter().copied().collect(), since_epoch, ([10, 0, 0, 1], 9092).into());
    }

    #[test]
    fn only_acknowledged_writes_since_the_last_unclean_election_count() {
        check(&[0], 2);
        check(&[0, 2], 2);
        check(&[1], 3);
    }

    #[test]
    #[should_panic(expected = "deleted key 1 is back")]
    fn a_deleted_key_that_is_back_is_detected() {
        check(&[0, 1], 2);
    }

    #[test]
    #[should_panic(expected = "key 0 is lost")]
    fn a_lost_key_is_detected() {
        check(&[], 2);
    }
}
