use protocol::messages::{PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;
use crate::data_dirs::PartitionDir;
use crate::data_dirs::reassigned::{missed_removals, stale_replicas};
use crate::metadata::MetadataRecord;
use crate::metadata::topics::directory::{UNASSIGNED, in_repair};

const NODE: i32 = 1;
const TOPIC: Uuid = Uuid::from_u64_pair(2, 2);
/// `A` and `B` are registered by this broker.
const A: Uuid = Uuid::from_u64_pair(1, 0xa);
const B: Uuid = Uuid::from_u64_pair(1, 0xb);
/// Not registered.
const OLD: Uuid = Uuid::from_u64_pair(1, 0xc);
/// Registered by broker 2.
const OTHER: Uuid = Uuid::from_u64_pair(1, 0xd);

fn partition(leader: i32, isr: &[i32], directories: [Uuid; 2]) -> PartitionRecord {
    let (replicas, isr, directories) = (vec![NODE, 2], isr.to_vec(), directories.to_vec());
    PartitionRecord {
        topic_id: TOPIC,
        partition_id: 0,
        replicas,
        isr,
        leader,
        directories,
        ..PartitionRecord::default()
    }
}

fn history(partition: PartitionRecord) -> Vec<MetadataRecord> {
    let broker = |broker_id, log_dirs| {
        let record = RegisterBrokerRecord { broker_id, log_dirs, fenced: false, ..Default::default() };
        MetadataRecord::RegisterBroker(record)
    };
    let topic = MetadataRecord::Topic(TopicRecord { name: "t".to_owned(), topic_id: TOPIC });
    vec![broker(NODE, vec![A, B]), broker(2, vec![OTHER]), topic, MetadataRecord::Partition(partition)]
}

fn image(history: &[MetadataRecord]) -> Image {
    let mut image = Image::new("cluster");
    (0..).zip(history).for_each(|(at, record)| image.apply(record, at).unwrap());
    image
}

fn only(image: &Image) -> &Partition {
    image.topics.by_id(TOPIC).unwrap().partition(0).unwrap()
}

fn dir(id: Uuid, has_partition: bool) -> DataDir {
    let directory = PartitionDir { topic: "t".to_owned(), partition: 0, owner: Owner::Topic(TOPIC) };
    let directories = has_partition.then_some(directory).into_iter().collect();
    DataDir { path: id.to_string(), id: Some(id), was_used: true, folders: directories, ..DataDir::default() }
}

#[test]
fn a_full_disk_gives_up_only_what_another_replica_can_take() {
    let (spare, full, rejecting) = ((false, false), (true, false), (true, true));
    #[rustfmt::skip]
    let cases = [
        // what, leader, ISR, directories, disk, next assignment
        ("nothing is wrong", 1, &[1, 2][..], [A, OTHER], spare, None),
        ("a full leader", 1, &[1, 2], [A, OTHER], full, Some(suspended(A))),
        ("alone in the ISR", 1, &[1], [A, OTHER], full, None),
        ("the other is full too", 1, &[1, 2], [A, suspended(OTHER)], full, None),
        ("an idle follower", 2, &[1, 2], [A, OTHER], full, None),
        ("a follower that delays acks", 2, &[1, 2], [A, OTHER], rejecting, Some(suspended(A))),
        ("it has rejoined", 2, &[1, 2], [suspended(A), OTHER], rejecting, Some(suspended(A))),
        ("it has left", 2, &[2], [suspended(A), OTHER], rejecting, None),
        ("there is space again", 2, &[2], [suspended(A), OTHER], spare, Some(A)),
        ("the other leader is gone", -1, &[1], [suspended(A), OTHER], full, Some(A)),
        ("and nobody was elected", -1, &[1], [A, OTHER], full, Some(A)),
        ("it could not be", -1, &[2], [A, OTHER], full, None),
        ("incomplete and full", 2, &[1, 2], [in_repair(A), OTHER], rejecting, Some(in_repair(A))),
        ("incomplete, no leader", -1, &[1], [in_repair(A), OTHER], spare, None),
        ("incomplete, recorded elsewhere", 2, &[2], [in_repair(B), OTHER], spare, Some(in_repair(A))),
        ("a repair has begun", -1, &[1], [OLD, OTHER], spare, None),
        ("new", 2, &[1, 2], [UNASSIGNED, OTHER], spare, Some(A)),
    ];
    for (what, leader, isr, directories, (is_full, refuses_records), expected) in cases {
        let image = image(&history(partition(leader, isr, directories)));
        let stored = ReplicaLocation { directory: A, is_full, refuses_records };
        assert_eq!(next_assignment(&image, only(&image), NODE, stored), expected, "{what}");
    }
}

#[test]
fn a_lost_replica_is_recreated_only_from_a_leader_and_never_as_eligible() {
    let replaced = |record| replacement(only(&image(&history(record))), NODE, A);
    assert_eq!(replaced(partition(2, &[2], [OLD, OTHER])), Some(A));
    assert_eq!(replaced(partition(-1, &[2], [OLD, OTHER])), None);
    assert_eq!(replaced(partition(2, &[1, 2], [OLD, OTHER])), Some(in_repair(A)));
    let eligible_leader_replicas = Some(vec![NODE]);
    let in_elr = PartitionRecord { eligible_leader_replicas, ..partition(2, &[2], [OLD, OTHER]) };
    assert_eq!(replaced(in_elr), Some(in_repair(A)));
}

#[test]
fn a_disk_that_returns_does_not_bring_back_a_replica_that_was_recreated() {
    let image = image(&history(partition(-1, &[1], [A, OTHER])));
    for dirs in [&[dir(OLD, true), dir(A, true)][..], &[dir(OLD, true)]] {
        assert_eq!(superseded(dirs, &image, NODE), [(0, 0)]);
        assert_eq!(validate(dirs, &image, NODE).unwrap().assignments, []);
    }
    for moved_by_hand in [dir(B, true), DataDir { was_used: false, ..dir(OLD, true) }] {
        let layout = validate(std::slice::from_ref(&moved_by_hand), &image, NODE).unwrap();
        assert_eq!(Some(layout.assignments[0].directory), moved_by_hand.id);
    }
}

#[test]
fn an_in_sync_replica_that_is_moved_by_hand_with_the_checkpoint_files_is_kept() {
    let dirs = [dir(A, false), dir(OLD, true)];
    let in_sync = image(&history(partition(-1, &[1], [A, OTHER])));
    assert_eq!(superseded(&dirs, &in_sync, NODE), []);
    assert_eq!(validate(&dirs, &in_sync, NODE).unwrap().assignments[0].directory, OLD);
    assert_eq!(superseded(&dirs, &image(&history(partition(2, &[2], [A, OTHER]))), NODE), [(1, 0)]);
}

#[test]
fn controllers_that_lost_their_metadata_are_named_as_the_cause() {
    let why = validate(&[dir(A, true)], &image(&[]), NODE).unwrap_err();
    assert!(why.starts_with("the controllers know no broker"), "{why}");
}

#[test]
fn an_incomplete_replica_stays_so_when_it_is_moved_by_hand() {
    let image = image(&history(partition(2, &[1, 2], [in_repair(A), OTHER])));
    let layout = validate(&[dir(A, false), dir(B, true)], &image, NODE).unwrap();
    assert_eq!(layout.assignments[0].directory, in_repair(B));
}

#[test]
fn a_missing_metadata_log_is_fetched_unless_its_disk_may_be_unmounted() {
    assert_eq!(metadata_log(&[dir(A, true), dir(B, false)], 2, None), Ok(MetadataLog::Found(0)));
    assert_eq!(metadata_log(&[dir(A, true), DataDir::default()], 1, Some(1)), Ok(MetadataLog::Found(1)));
    let why = metadata_log(&[dir(A, true), DataDir::default()], 2, Some(1)).unwrap_err();
    assert!(why.contains("Mount the disk"), "{why}");
    assert!(metadata_log(&[dir(A, true), dir(A, true)], 2, None).unwrap_err().contains("same directory.id"));
}

#[test]
fn a_replica_is_stale_from_its_removal_until_it_rejoins_the_isr() {
    let change = |replicas: &[i32], isr: &[i32]| {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: Some(replicas.to_vec()),
            isr: Some(isr.to_vec()),
            ..PartitionChangeRecord::default()
        })
    };
    let mut history = history(partition(2, &[1, 2], [A, OTHER]));
    for (replicas, isr, is_stale) in [
        (&[1, 2][..], &[2][..], false),
        (&[2], &[2], true),
        (&[1, 2], &[2], true),
        (&[1, 2], &[1, 2], false),
        (&[1, 2], &[2], false),
    ] {
        history.push(change(replicas, isr));
        let stale = stale_replicas(history.iter(), false, &image(&history), NODE);
        assert_eq!(stale.contains(&(TOPIC, 0)), is_stale, "after {} records", history.len());
    }
}

#[test]
fn a_replica_added_in_a_snapshot_gap_is_stale() {
    let before = image(&history(partition(2, &[1, 2], [A, OTHER])));
    let added = history(PartitionRecord { adding_replicas: vec![NODE], ..partition(2, &[2], [A, OTHER]) });
    let after = image(&added);
    assert_eq!(stale_replicas(added.iter(), true, &after, NODE).len(), 1);
    assert_eq!(
        stale_replicas(added.iter(), false, &after, NODE).len(),
        0,
        "replication in progress continues"
    );
    let mut between = before.clone();
    missed_removals(&before, &after, NODE).iter().for_each(|record| between.apply(record, 9).unwrap());
    assert_eq!(*only(&between).replicas, [2]);
    assert_eq!(missed_removals(&after, &after, NODE), []);
}

#[test]
fn a_new_replica_goes_where_the_fewest_are_unless_that_disk_is_full() {
    let image = image(&history(partition(2, &[2], [suspended(A), OTHER])));
    let chosen = |is_full, placed| {
        let first = Candidate { directory: A, is_full: false, placed: 0 };
        choose(&image, NODE, [first, Candidate { directory: B, is_full, placed }].into_iter())
    };
    assert_eq!([chosen(false, 0), chosen(false, 2), chosen(true, 0)], [Some(B), Some(A), Some(A)]);
}

#[test]
fn a_replaced_disk_is_not_advised_to_reuse_the_old_directory_id() {
    let image = image(&history(partition(2, &[2], [B, OTHER])));
    let empty = DataDir { path: "new".to_owned(), ..DataDir::default() };
    let why = validate(&[dir(A, false), empty], &image, NODE).unwrap_err();
    assert!(why.ends_with("millstream format new --cluster-id cluster --node-id 1"), "{why}");
}
