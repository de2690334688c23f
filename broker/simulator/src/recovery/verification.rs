//! The checks after a restart, while no disk has a fault.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::metadata_response::MetadataResponseTopic;
use protocol::messages::{MetadataRequest, MetadataResponse};
use storage::disk::memory::Random;

use super::error_log::{ErrorLine, ErrorLog};
use super::exceptions::{Claim, is_doubt_justified};
use super::model::{Model, Topic};
use super::oracle;
use super::partition::{Partition, Record};
use super::reader::{Isolation, read};
use super::session::Session;
use super::workload::delete_topic;

const COORDINATOR_PARTITION: &str = "__transaction_state-0";

/// Checks that exactly the acknowledged topics exist, and learns the outcome of the other changes.
pub(super) fn check_topics(session: &mut Session, model: &mut Model) {
    let found = topics(session);
    for (name, topic) in model.topics.clone() {
        let found_id = found.iter().find(|it| it.name.as_deref() == Some(name)).map(|it| it.topic_id);
        match (topic, found_id) {
            (Topic::Creating | Topic::Deleting(_), None) => model.remove_topic(name),
            (Topic::Creating, Some(id)) => _ = model.topics.insert(name, Topic::Created(id)),
            (Topic::Created(id) | Topic::Deleting(id), _) => {
                assert_eq!(found_id, Some(id), "topic {name} is lost");
                model.topics.insert(name, Topic::Created(id));
            }
        }
    }
    for name in found.iter().filter(|it| !it.is_internal).filter_map(|it| it.name.as_deref()) {
        assert!(model.topics.contains_key(name), "the deleted topic {name} returns");
    }
}

/// Checks the records, the producers and the transactions of every partition.
pub(super) fn check(session: &mut Session, model: &mut Model, errors: &ErrorLog, random: &mut Random) {
    let (mut unreadable, mut shortened) = (BTreeSet::new(), BTreeSet::new());
    let mut logged = BTreeMap::new();
    for partition in &mut model.partitions {
        if partition.is_excused(Claim::Comparable) {
            unreadable.insert(partition.topic);
            continue;
        }
        let served = read(session, partition, Isolation::Uncommitted);
        let (lines, bounds) = (errors.take(&partition.name()), served.as_ref().map(|it| it.start..it.end));
        session.trace(format_args!("{}: serves {bounds:?}", partition.name()));
        match served {
            Ok(served) if oracle::check_served(partition, &served, &lines, session.world.wall_ms()) => {
                shortened.insert(partition.name());
            }
            Ok(_) => {}
            Err(error) => {
                oracle::check_offline(partition, error, &lines);
                unreadable.insert(partition.topic);
            }
        }
        // Markers that the model has never seen may be among the reported offsets.
        partition.has_lost_markers |=
            !partition.corruption.is_empty() && lines.iter().any(|it| it.lost.is_some());
        // Recovery forgets the producers behind a corrupt batch, and says so.
        if !partition.corruption.is_empty() && lines.iter().any(|it| it.text.contains("may be stored twice"))
        {
            partition.replace_producer();
        }
        partition.corruption.iter_mut().for_each(|corruption| corruption.is_checked = true);
        logged.insert(partition.name(), lines);
    }
    give_up(session, model, unreadable);
    check_producers(session, model, (errors, logged), random);
    check_transactions(session, model, errors, random);
    check_leader_epochs(session, model, &shortened);
}

/// Appends to every corrupted partition, and to some others. `logged` has the errors seen so far.
fn check_producers(
    session: &mut Session,
    model: &mut Model,
    (errors, mut logged): (&ErrorLog, BTreeMap<String, Vec<ErrorLine>>),
    random: &mut Random,
) {
    let mut fenced = BTreeSet::new();
    for at in 0..model.partitions.len() {
        let (number, partition) = (model.next_number(), &mut model.partitions[at]);
        if (!partition.corruption.is_empty() || random.one_in(2))
            && let Err(error) = check_producer(session, partition, number)
        {
            let lines = logged.entry(partition.name()).or_default();
            lines.extend(errors.take(&partition.name()));
            oracle::check_offline(partition, error, lines);
            fenced.insert(partition.topic);
        }
    }
    give_up(session, model, fenced);
}

/// The operator deletes topics with an offline partition, so that transactions can end.
fn give_up(session: &mut Session, model: &mut Model, topics: BTreeSet<&'static str>) {
    for name in topics {
        delete_topic(session, model, name);
        assert!(!session.is_broken, "{name} cannot be deleted; {}", model.last_corruption);
    }
}

fn check_transactions(session: &mut Session, model: &mut Model, errors: &ErrorLog, random: &mut Random) {
    if model.transactions.outcomes.is_empty() {
        return;
    }
    let is_finished = model.transactions.finish(session, random.one_in(2));
    let lines = errors.take(COORDINATOR_PARTITION);
    if model.has_shared_corruption && !lines.is_empty() {
        model.transactions.replace_producer();
        model.partitions.iter_mut().for_each(|partition| partition.has_lost_markers = true);
        return;
    }
    if let Some(line) = lines.iter().find(|it| it.lost.is_some() && !is_doubt_justified(it, 0)) {
        panic!("{COORDINATOR_PARTITION}: a loss is reported without corruption: {}", line.text);
    }
    assert!(is_finished, "a transaction cannot be ended: {:?}; {}", lines.last(), model.last_corruption);
    for partition in &model.partitions {
        if partition.has_transactions && !partition.is_excused(Claim::Transactions) {
            match read(session, partition, Isolation::Committed) {
                Ok(served) => oracle::check_committed(partition, &served, &mut model.transactions.outcomes),
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => {
                    partition.fail("the last stable offset does not reach the end")
                }
                Err(error) => oracle::check_offline(partition, error, &errors.take(&partition.name())),
            }
        }
    }
}

fn check_producer(session: &mut Session, partition: &mut Partition, number: u64) -> Result<(), ErrorCode> {
    let timestamp = session.world.wall_ms();
    let record = Record { number, key: b'p', value_bytes: Some(10), timestamp, transaction: None };
    let mut outcome = session.retry(|session| partition.repeat_last_batch(session));
    if outcome == Some(Ok(())) {
        outcome = partition.append_idempotently(session, vec![record]);
    }
    if outcome.is_some_and(|it| it.is_err()) {
        outcome = session.retry(|session| partition.repeat_last_batch(session));
    }
    outcome.unwrap_or_else(|| partition.fail("an append gets no response"))
}

/// Order: after an append to each of the `shortened` partitions, before which the epoch need not rise.
fn check_leader_epochs(session: &mut Session, model: &mut Model, shortened: &BTreeSet<String>) {
    let found = topics(session);
    for partition in &mut model.partitions {
        let topic = found.iter().find(|it| it.name.as_deref() == Some(partition.topic));
        let current =
            topic.and_then(|it| it.partitions.iter().find(|it| it.partition_index == partition.index));
        let epoch = current.expect("the topics were checked").leader_epoch;
        if shortened.contains(&partition.name()) && epoch <= partition.leader_epoch {
            partition.fail(&format!("the leader epoch stays at {epoch} after a reported loss"));
        }
        partition.leader_epoch = epoch;
    }
}

fn topics(session: &mut Session) -> Vec<MetadataResponseTopic> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    session.call::<_, MetadataResponse>(12, request).expect("a broker without faults responds").topics
}
