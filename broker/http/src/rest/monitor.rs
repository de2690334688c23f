//! Lets the metrics page read a gateway's usage.

use std::sync::Arc;

use super::gateway::Gateway;
use super::usage::Usage;

#[derive(Clone)]
pub struct Monitor(pub(super) Arc<Gateway>);

impl Monitor {
    pub fn usage(&self) -> Usage {
        let Gateway { responses, worker_slots, converters, memory, consumers, partition_reads, .. } =
            &*self.0;
        let (workers, [requests, refused, failed]) = (worker_slots.load(), responses.totals());
        Usage {
            requests,
            refused,
            failed,
            workers: workers.running,
            waiting: workers.waiting + converters.load().waiting,
            memory_bytes: memory.used(),
            consumers: consumers.used(),
            partition_reads: partition_reads.used(),
        }
    }
}
