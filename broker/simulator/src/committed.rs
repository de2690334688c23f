//! A `read_committed` consumer that filters out aborted transactions as Kafka's clients do.

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

use protocol::messages::FetchRequest;
use protocol::records::batch::batches;

use crate::client::Client;
use crate::consumer::{fetch_partition, fetch_request, values, with_varied_minimum};
use crate::history::History;
use crate::ledger::{LEDGER, Ledger};

pub(crate) struct CommittedReader {
    partition: i32,
    history: Rc<History>,
    ledger: Rc<Ledger>,
    position: i64,
    /// The number of committed records read so far.
    count: usize,
    last_stable_offset: i64,
}

impl CommittedReader {
    pub(crate) fn new(partition: i32, history: Rc<History>, ledger: Rc<Ledger>) -> Self {
        Self { partition, history, ledger, position: 0, count: 0, last_stable_offset: 0 }
    }

    /// The leader epoch of the last batch that was read.
    pub(crate) fn leader_epoch(&self) -> i32 {
        self.history.epoch_before((LEDGER, self.partition), self.position)
    }

    /// Sends one fetch and returns the high watermark.
    pub(crate) async fn read(&mut self, client: &mut Client, wait_ms: i32) -> io::Result<i64> {
        let request = with_varied_minimum(fetch_request((LEDGER, self.partition), self.position, wait_ms));
        let request = FetchRequest { isolation_level: 1, ..request };
        let fetched = fetch_partition(client, &self.history, &request).await?;
        let last_stable_offset = fetched.last_stable_offset;
        assert!(
            last_stable_offset >= self.last_stable_offset || !self.history.is_end_monotonic,
            "the last stable offset fell to {last_stable_offset} from {}",
            self.last_stable_offset
        );
        self.last_stable_offset = last_stable_offset;
        let (mut upcoming, mut aborted) = (fetched.aborted_transactions.unwrap_or_default(), BTreeSet::new());
        for batch in batches(fetched.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            assert_eq!(batch.base_offset(), self.position, "a read_committed fetch returned an offset gap");
            assert!(
                batch.next_offset() <= last_stable_offset,
                "a read_committed fetch returned records above the last stable offset"
            );
            self.position = batch.next_offset();
            let started = upcoming.extract_if(.., |it| it.first_offset <= batch.last_offset());
            aborted.extend(started.map(|it| it.producer_id));
            if batch.is_control() {
                aborted.remove(&batch.producer_id());
            } else if !aborted.contains(&batch.producer_id()) {
                for entry in values(&batch) {
                    self.ledger.observe_visible(self.partition, self.count, entry);
                    self.count += 1;
                }
            }
        }
        Ok(fetched.high_watermark)
    }

    /// Reads to the end of the partition. Does not return while a transaction is still open.
    pub(crate) async fn read_all(&mut self, client: &mut Client) -> io::Result<()> {
        let mut wait_ms = 0;
        while self.read(client, wait_ms).await?.max(self.ledger.end(self.partition)) > self.position {
            wait_ms = 200;
        }
        self.ledger.check_count(self.partition, self.count);
        Ok(())
    }
}
