//! Settings of transactions and the transaction state topic.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("transaction.state.log.num.partitions", Int, Text("50"), AtLeast(1), High, ReadOnly, Honoured,
        "Number of partitions of the transaction state topic.") => TRANSACTION_STATE_LOG_NUM_PARTITIONS: i32;
    row("transaction.state.log.replication.factor", Short, Text("3"), AtLeast(1), High, ReadOnly, Honoured,
        "Replication factor of the transaction state topic.")
        => TRANSACTION_STATE_LOG_REPLICATION_FACTOR: i32;
    row("transaction.state.log.min.isr", Int, Text("2"), AtLeast(1), High, ReadOnly, Honoured,
        "min.insync.replicas of the transaction state topic.") => TRANSACTION_STATE_LOG_MIN_ISR: i32;
    row("transaction.state.log.segment.bytes", Int, Text("104857600"), AtLeast(1), High, ReadOnly, Honoured,
        "Segment size of the transaction state topic.") => TRANSACTION_STATE_LOG_SEGMENT_BYTES: i32;
    row("transaction.state.log.load.buffer.size", Int, Text("5242880"), AtLeast(1), High, ReadOnly, Accepted(DIRECT),
        "Buffer size for loading the transaction state topic.");
    row("transaction.max.timeout.ms", Int, Text("900000"), AtLeast(1), High, ReadOnly, Honoured,
        "Maximum transaction timeout that a producer may request.") => TRANSACTION_MAX_TIMEOUT_MS: i32;
    row("transactional.id.expiration.ms", Int, Text("604800000"), AtLeast(1), High, ReadOnly, Honoured,
        "How long an unused transactional ID is retained.") => TRANSACTIONAL_ID_EXPIRATION_MS: i32;
    row("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Text("10000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often to check for transactions that have timed out.")
        => TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS: i32;
    row("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Text("3600000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often to check for expired transactional IDs.") => TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS: i32;
    live("transaction.partition.verification.enable") => TRANSACTION_PARTITION_VERIFICATION_ENABLE: bool;
    row("transaction.two.phase.commit.enable", Boolean, Text("false"), Any, Low, ReadOnly, NotYet,
        "Whether producers may take part in an external two-phase commit.");
    row("add.partitions.to.txn.retry.backoff.ms", Int, Text("20"), AtLeast(1), High, ReadOnly, Accepted(NO_PURGATORY),
        "Initial backoff before adding a partition to a transaction is retried.");
    row("add.partitions.to.txn.retry.backoff.max.ms", Int, Text("100"), AtLeast(0), High, ReadOnly, Accepted(NO_PURGATORY),
        "Maximum backoff before adding a partition to a transaction is retried.");
}
