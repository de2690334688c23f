//! The records of the internal topics as JSON.

use std::fmt::Display;

use cluster::groups::{CoordinatorRecord, GroupRecord, KeyedRecord, ShareRecord, StreamsRecord};
use cluster::share_state::ShareStateRecord;
use cluster::transactions::TransactionRecord;
use protocol::messages::{ShareSnapshotValue, TransactionLogKey};
use protocol::records::record::Record;
use schema::framing::Part;

use super::Content;
use fields::{Object, to_json};

mod fields;

pub(super) fn offsets(record: &Record<'_>, part: Part) -> Result<Content, String> {
    let read = CoordinatorRecord::from_bytes(record.key.unwrap_or_default(), record.value);
    match known(read.map(Some))? {
        CoordinatorRecord::Group(record) => group(&record, part),
        CoordinatorRecord::Share(record) => share(&record, part),
        CoordinatorRecord::Streams(record) => streams(&record, part),
    }
}

pub(super) fn transaction(record: &Record<'_>, part: Part) -> Result<Content, String> {
    let read = known(TransactionRecord::from_bytes(record.key.unwrap_or_default(), record.value))?;
    select(&KeyedRecord { key: TransactionLogKey { transactional_id: read.id }, value: read.value }, part)
}

pub(super) fn share_state(record: &Record<'_>, part: Part) -> Result<Content, String> {
    match known(ShareStateRecord::from_bytes(record.key.unwrap_or_default(), record.value))? {
        ShareStateRecord::Snapshot(key, value) => select(&KeyedRecord::put(key, value), part),
        ShareStateRecord::Update(key, value) => select(&KeyedRecord::put(key, value), part),
        ShareStateRecord::Tombstone(key) => {
            select(&KeyedRecord::<_, ShareSnapshotValue>::tombstone(key), part)
        }
    }
}

fn known<T>(read: Result<Option<T>, impl Display>) -> Result<T, String> {
    read.map_err(|error| error.to_string())?.ok_or_else(|| UNKNOWN.to_owned())
}

fn group(record: &GroupRecord, part: Part) -> Result<Content, String> {
    match record {
        GroupRecord::OffsetCommit(it) => select(it, part),
        GroupRecord::GroupMetadata(it) => select(it, part),
        GroupRecord::ConsumerGroupMetadata(it) => select(it, part),
        GroupRecord::ConsumerGroupPartitionMetadata(it) => select(it, part),
        GroupRecord::ConsumerGroupMember(it) => select(it, part),
        GroupRecord::TargetAssignmentEpoch(it) => select(it, part),
        GroupRecord::TargetAssignment(it) => select(it, part),
        GroupRecord::CurrentAssignment(it) => select(it, part),
        GroupRecord::RegularExpression(it) => select(it, part),
    }
}

fn share(record: &ShareRecord, part: Part) -> Result<Content, String> {
    match record {
        ShareRecord::Member(it) => select(it, part),
        ShareRecord::Metadata(it) => select(it, part),
        ShareRecord::TargetAssignmentEpoch(it) => select(it, part),
        ShareRecord::TargetAssignment(it) => select(it, part),
        ShareRecord::CurrentAssignment(it) => select(it, part),
        ShareRecord::StatePartitions(it) => select(it, part),
    }
}

fn streams(record: &StreamsRecord, part: Part) -> Result<Content, String> {
    match record {
        StreamsRecord::Metadata(it) => select(it, part),
        StreamsRecord::Member(it) => select(it, part),
        StreamsRecord::TargetAssignmentEpoch(it) => select(it, part),
        StreamsRecord::TargetAssignment(it) => select(it, part),
        StreamsRecord::CurrentAssignment(it) => select(it, part),
        StreamsRecord::Topology(it) => select(it, part),
    }
}

fn select(record: &KeyedRecord<impl Object, impl Object>, part: Part) -> Result<Content, String> {
    Ok(Content::Json(match part {
        Part::Key => to_json(&record.key),
        Part::Value => to_json(record.value.as_ref().ok_or("the record is a tombstone")?),
    }))
}

const UNKNOWN: &str = "the record type is unknown";
