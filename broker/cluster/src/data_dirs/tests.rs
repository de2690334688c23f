use protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;
use crate::metadata::MetadataRecord;
use crate::metadata::topics::directory::{LOST, MIGRATING, UNASSIGNED};

const NODE: i32 = 1;
const A: Uuid = Uuid::from_u64_pair(1, 0xa);
const B: Uuid = Uuid::from_u64_pair(1, 0xb);
const C: Uuid = Uuid::from_u64_pair(1, 0xc);
const FRESH: u64 = 7;

/// An image with these registered directories and a topic `t` with one partition in each of `assigned`.
fn image(registered: &[Uuid], said: &[Uuid]) -> Image {
    let mut image = Image::new("cluster");
    let mut records = vec![MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: NODE,
        log_dirs: registered.to_vec(),
        ..RegisterBrokerRecord::default()
    })];
    records.push(MetadataRecord::Topic(TopicRecord { name: "t".to_owned(), topic_id: topic() }));
    records.extend((0..).zip(said).map(|(partition_id, said)| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id,
            topic_id: topic(),
            replicas: vec![NODE],
            isr: vec![NODE],
            leader: NODE,
            directories: vec![*said],
            ..PartitionRecord::default()
        })
    }));
    for (at, record) in (0..).zip(&records) {
        image.apply(record, at).expect("the history is valid");
    }
    image
}

fn topic() -> Uuid {
    Uuid::from_u64_pair(2, 2)
}

/// A directory that a broker has run on, with these partitions of `t`.
fn dir(id: Option<Uuid>, partitions: &[i32]) -> DataDir {
    let folder = |partition: &i32| Folder {
        topic: "t".to_owned(),
        partition: *partition,
        owner: Owner::Topic(topic()),
    };
    let path = id.map_or_else(|| "unformatted".to_owned(), |id| id.to_string());
    let folders: Vec<Folder> = partitions.iter().map(folder).collect();
    let fresh_id = Uuid::from_u64_pair(FRESH, FRESH);
    DataDir { path, id, fresh_id, was_used: id.is_some(), folders, ..DataDir::default() }
}

/// Each partition's assigned directory after the layout's assignments are applied.
fn told(image: &Image, judged: &Judgement) -> Vec<Uuid> {
    let topic = image.topics.by_name("t").expect("the only topic");
    let mut said: Vec<Uuid> =
        topic.partitions().iter().map(|it| it.directory_of(NODE).expect("a replica")).collect();
    for assignment in &judged.assignments {
        said[assignment.partition as usize] = assignment.directory;
    }
    said
}

#[test]
fn a_partition_is_where_its_folder_lies_else_where_the_metadata_says() {
    let fresh = dir(None, &[]).fresh_id;
    type Ids<'a> = &'a [Uuid];
    type Case<'a> = (&'a str, Ids<'a>, Ids<'a>, &'a [DataDir], Ids<'a>, usize);
    #[rustfmt::skip]
    let cases: &[Case<'_>] = &[
        // scenario, registered, assigned before, found, assigned after, offline
        ("nothing", &[A, B], &[A, B], &[dir(Some(A), &[0]), dir(Some(B), &[1])], &[A, B], 0),
        ("named in another order", &[A, B], &[A, B], &[dir(Some(B), &[1]), dir(Some(A), &[0])], &[A, B], 0),
        ("a partition directory was moved", &[A, B], &[A, B], &[dir(Some(A), &[0, 1]), dir(Some(B), &[])], &[A, A], 0),
        ("a disk was added", &[A], &[A, A], &[dir(Some(A), &[0]), dir(None, &[])], &[A, A], 0),
        ("a disk was added first", &[A], &[A, A], &[dir(None, &[]), dir(Some(A), &[0])], &[A, A], 0),
        ("a directory was taken out", &[A, B], &[A, B, B], &[dir(Some(A), &[0])], &[A, B, B], 2),
        ("it is out since the last start", &[A], &[A, B, B], &[dir(Some(A), &[0])], &[A, B, B], 2),
        ("it is back", &[A], &[A, B, B], &[dir(Some(A), &[0]), dir(Some(B), &[1])], &[A, B, B], 0),
        ("another is in its place", &[A, B], &[A, B], &[dir(Some(A), &[0]), dir(Some(C), &[])], &[A, B], 1),
        ("one directory, no assignments", &[A], &[MIGRATING, UNASSIGNED], &[dir(Some(A), &[0])], &[MIGRATING, UNASSIGNED], 0),
        ("two directories, no assignments", &[A, B], &[UNASSIGNED; 3], &[dir(Some(A), &[2]), dir(Some(B), &[0])], &[B, A, A], 0),
        ("two directories, no assignments, one missing", &[A, B], &[UNASSIGNED; 2], &[dir(Some(A), &[0])], &[A, B], 1),
        ("three directories, no assignments, two missing", &[A, B, C], &[UNASSIGNED; 2], &[dir(Some(A), &[0])], &[A, LOST], 1),
        ("a lost one is found", &[A, B], &[A, LOST], &[dir(Some(A), &[0]), dir(Some(B), &[1])], &[A, B], 0),
        ("the metadata names none", &[], &[MIGRATING; 2], &[dir(Some(A), &[0]), dir(Some(B), &[1])], &[A, B], 0),
        ("a partition was rescued to a new disk", &[A, B], &[A, B, B], &[dir(Some(A), &[0]), dir(None, &[1])], &[A, fresh, B], 1),
    ];
    for (what, registered, said, dirs, expected, offline) in cases {
        let image = image(registered, said);
        let judged = judge(dirs, &image, NODE).unwrap_or_else(|why| panic!("{what}: {why}"));
        assert_eq!(told(&image, &judged), *expected, "{what}");
        assert_eq!(judged.offline, *offline, "{what}");
        for (dir, id) in dirs.iter().zip(&judged.ids) {
            assert_eq!(*id, dir.id.unwrap_or(dir.fresh_id), "{what}");
        }
    }
}

#[test]
fn a_new_disk_gets_what_others_have_in_sync_and_nothing_else() {
    let mut image = image(&[A], &[A]);
    for (partition_id, isr) in [(1, vec![2]), (2, vec![NODE, 2]), (3, vec![NODE])] {
        let record = MetadataRecord::Partition(PartitionRecord {
            partition_id,
            topic_id: topic(),
            replicas: vec![NODE, 2],
            leader: isr[0],
            isr,
            directories: vec![A, B],
            ..PartitionRecord::default()
        });
        image.apply(&record, 2 + i64::from(partition_id)).unwrap();
    }
    for (was_used, expected) in [(false, [A, C, C, A]), (true, [A; 4])] {
        let judged = judge(&[DataDir { was_used, ..dir(Some(C), &[]) }], &image, NODE).unwrap();
        assert_eq!(told(&image, &judged), expected);
    }
}

#[test]
fn what_may_be_an_empty_mount_point_is_refused_by_name() {
    let refused = |registered: &[Uuid], said: &[Uuid], dirs: &[DataDir]| {
        judge(dirs, &image(registered, said), NODE).expect_err("the start is refused")
    };
    let dirs = [dir(Some(A), &[0]), dir(None, &[])];
    let why = refused(&[A, B], &[A, B], &dirs);
    assert!(why.contains("unformatted is not formatted") && why.contains("Mount the disk"), "{why}");
    let command =
        format!("millstream format unformatted --cluster-id cluster --node-id 1 --directory-id {B}");
    assert!(why.ends_with(&command), "{why}");
    // The directory is no longer registered, but a partition is still assigned to it.
    refused(&[A], &[A, B], &dirs);
    // The directory was emptied, except for its dotfiles.
    let why = refused(&[A, B], &[A, A], &[dir(Some(A), &[0, 1]), dir(None, &[])]);
    let command =
        "if unformatted is a new one, format it: millstream format unformatted --cluster-id cluster \
         --node-id 1";
    assert!(why.ends_with(command), "{why}");
    // The metadata is too old to name directories, and a partition directory is missing.
    refused(&[], &[MIGRATING, MIGRATING], &dirs);
    judge(&[dir(Some(A), &[0, 1]), dir(None, &[])], &image(&[], &[MIGRATING, MIGRATING]), NODE)
        .expect("all partitions are present");
}

#[test]
fn partitions_without_a_history_are_no_new_cluster() {
    let new = Image::new("cluster");
    assert!(judge(&[dir(Some(A), &[0])], &new, NODE).expect_err("the metadata log was lost").contains("is empty, though"));
    judge(&[dir(Some(A), &[])], &new, NODE).expect("nothing is lost");
}

#[test]
fn a_directory_that_was_emptied_before_it_went_is_not_missed() {
    let missing = |said: &[Uuid], dirs: &[DataDir]| {
        judge(dirs, &image(&[A, B, C], said), NODE).expect("the layout is valid").missing
    };
    assert_eq!(missing(&[A, A], &[dir(Some(A), &[0, 1])]), []);
    assert_eq!(missing(&[A, B], &[dir(Some(A), &[0, 1])]), [], "its partition was moved by hand");
    assert_eq!(missing(&[A, C], &[dir(Some(A), &[0])]), [C]);
    assert_eq!(missing(&[A, UNASSIGNED], &[dir(Some(A), &[0])]), [B, C], "it may be in either");
}

#[test]
fn a_directory_that_only_lost_its_identity_gets_it_back() {
    let nameless = |partitions: &[i32]| DataDir { was_used: true, ..dir(None, partitions) };
    let judged = judge(&[dir(Some(A), &[0]), nameless(&[1])], &image(&[A, B], &[A, B, B]), NODE).unwrap();
    assert_eq!((&judged.ids[..], judged.offline), (&[A, B][..], 0));
    let holder = DataDir { has_metadata_log: true, ..dir(None, &[]) };
    let judged = judge(&[holder], &image(&[A], &[A]), NODE).unwrap();
    assert_eq!((&judged.ids[..], judged.offline), (&[A][..], 0));
}

#[test]
fn a_partition_in_two_directories_is_refused_by_name() {
    let image = image(&[A, B], &[A]);
    let why = judge(&[dir(Some(A), &[0]), dir(Some(B), &[0])], &image, NODE).expect_err("the partition exists twice");
    assert!(why.starts_with(&format!("partition t-0 is stored in two data directories, {A} and {B}.")), "{why}");
    for owner in [Owner::Unknown, Owner::Topic(Uuid::ONE)] {
        let mut other = dir(Some(B), &[0]);
        other.folders[0].owner = owner;
        let judged = judge(&[other, dir(Some(A), &[0])], &image, NODE).expect("only one is the partition's");
        assert_eq!((&judged.assignments[..], &judged.unowned[..]), (&[][..], &[(0, 0)][..]));
    }
}

#[test]
fn folders_are_looked_into_only_where_names_do_not_tell() {
    let dirs = [dir(Some(A), &[0, 1, 2]), dir(Some(B), &[2, 3, 4])];
    let image = image(&[A, B], &[A, B, A, UNASSIGNED]);
    // Partitions 0 to 4 are: in place, not where assigned, duplicated, unassigned, unknown.
    assert_eq!(unclear(&dirs, &image, NODE), [(0, 1), (0, 2), (1, 0), (1, 1), (1, 2)]);
}

#[test]
fn the_metadata_log_is_found_wherever_it_stands_in_the_list() {
    let holder = |id| DataDir { has_metadata_log: true, ..dir(Some(id), &[]) };
    let empty = || dir(None, &[]);
    assert_eq!(metadata_log(&[empty(), holder(B)], None), Ok(MetadataLog::Found(1)));
    assert_eq!(metadata_log(&[dir(Some(A), &[0]), holder(B)], Some(1)), Ok(MetadataLog::Found(1)));
    assert_eq!(metadata_log(&[empty(), empty()], None), Ok(MetadataLog::New(0)));
    assert_eq!(metadata_log(&[empty(), empty()], Some(1)), Ok(MetadataLog::New(1)));
    let formatted = DataDir { was_used: false, ..dir(Some(A), &[]) };
    assert_eq!(metadata_log(&[formatted, empty()], None), Ok(MetadataLog::New(0)));
    let refused = |dirs: &[DataDir], configured, part: &str| {
        let why = metadata_log(dirs, configured).expect_err(part);
        assert!(why.contains(part), "{why}");
    };
    refused(&[holder(A), holder(B)], None, "both hold a metadata log");
    refused(&[holder(A), dir(Some(B), &[])], Some(1), "metadata.log.dir is");
    refused(&[empty(), dir(Some(B), &[0])], None, "name its directory with metadata.log.dir");
    refused(&[dir(None, &[0])], None, "no metadata log");
    refused(&[empty(), dir(Some(B), &[])], None, "mount it");
    refused(&[holder(A), dir(Some(A), &[])], None, "one is a copy of the other");
}

/// Disks that are added, removed and reordered between starts of a broker, and the records acknowledged on
/// them.
struct Disks {
    image: Image,
    /// In the order of `log.dirs`. `None` is an empty mount point.
    named: Vec<Option<Disk>>,
    away: Vec<Disk>,
    acknowledged: Vec<u32>,
    ids: u64,
}

#[derive(Clone, Debug, Default)]
struct Disk {
    id: Option<Uuid>,
    has_metadata_log: bool,
    /// Record count by partition.
    folders: BTreeMap<i32, u32>,
}

impl Disks {
    fn found(&mut self) -> Vec<DataDir> {
        let mut found = Vec::new();
        for disk in &self.named {
            self.ids += 1;
            let disk = disk.clone().unwrap_or_default();
            let partitions: Vec<i32> = disk.folders.keys().copied().collect();
            let fresh_id = Uuid::from_u64_pair(FRESH, self.ids);
            found.push(DataDir {
                fresh_id,
                has_metadata_log: disk.has_metadata_log,
                ..dir(disk.id, &partitions)
            });
        }
        found
    }

    /// Makes a random change to the disks while the broker is stopped.
    fn disturb(&mut self, mut dice: impl FnMut(usize) -> usize) {
        let (one, other) = (dice(self.named.len()), dice(self.named.len()));
        match dice(6) {
            0 => self.named.insert(one, Some(Disk::default())),
            1 => self.named.swap(one, other),
            2 if !self.away.is_empty() => self.named.insert(one, self.away.pop()),
            3 | 4 if self.named[one].as_ref().is_some_and(|disk| !disk.has_metadata_log) => {
                self.away.extend(self.named[one].take());
                if dice(2) == 0 {
                    self.named.remove(one);
                }
            }
            _ => {
                let Some(moved) = self.named[one].as_mut().and_then(|disk| disk.folders.pop_first()) else {
                    return;
                };
                let to = if self.named[other].is_some() { other } else { one };
                self.named[to].get_or_insert_default().folders.insert(moved.0, moved.1);
            }
        }
    }

    /// Returns false if the start is refused. The operator then removes the empty mount points.
    fn start(&mut self, seed: u64) -> bool {
        let found = self.found();
        assert!(matches!(metadata_log(&found, None), Ok(MetadataLog::Found(_))), "seed {seed}");
        let Ok(judged) = judge(&found, &self.image, NODE) else {
            self.named.retain(|disk| disk.as_ref().is_some_and(|disk| disk.id.is_some()));
            return false;
        };
        for (disk, id) in self.named.iter_mut().zip(&judged.ids) {
            disk.get_or_insert_default().id = Some(*id);
        }
        let said = told(&self.image, &judged);
        self.image = image(&judged.ids, &said);
        for (partition, said) in (0..).zip(said) {
            let Some(at) = judged.ids.iter().position(|id| *id == said) else { continue };
            let disk = self.named[at].as_mut().expect("it has an id");
            let acknowledged = &mut self.acknowledged[partition as usize];
            let served = disk.folders.get(&partition).copied().unwrap_or(0);
            assert_eq!(
                served, *acknowledged,
                "seed {seed}: partition {partition} is served with the wrong records"
            );
            *acknowledged += 1;
            disk.folders.insert(partition, *acknowledged);
        }
        true
    }
}

#[test]
fn whatever_happens_to_disks_nothing_acknowledged_is_served_as_new() {
    const PARTITIONS: usize = 6;
    for seed in 0..2000_u64 {
        let mut state = seed;
        let mut dice = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        let first = Disk { id: Some(A), has_metadata_log: true, folders: BTreeMap::new() };
        let mut disks = Disks {
            image: image(&[A], &[if seed % 2 == 0 { UNASSIGNED } else { A }; PARTITIONS]),
            named: vec![Some(first)],
            away: Vec::new(),
            acknowledged: vec![0; PARTITIONS],
            ids: 0,
        };
        assert!(disks.start(seed));
        let mut started = 0;
        for _ in 0..30 {
            disks.disturb(&mut dice);
            started += usize::from(disks.start(seed));
        }
        assert!(started > 5, "seed {seed}: {started}");
    }
}

#[test]
fn a_copy_is_the_log_if_the_metadata_says_its_directory() {
    let with_copy =
        |id, partitions: &[i32]| DataDir { copies: dir(None, &[0]).folders, ..dir(Some(id), partitions) };
    let judged = |said, dirs: &[DataDir]| judge(dirs, &image(&[A, B], &[said]), NODE).expect("the layout is valid");
    // The move is complete and recorded. The old directory may or may not remain.
    let both = judged(B, &[dir(Some(A), &[0]), with_copy(B, &[])]);
    assert_eq!(
        (&both.arrived[..], &both.replaced[..], both.assignments.len()),
        (&[(1, 0)][..], &[(0, 0)][..], 0)
    );
    let alone = judged(B, &[dir(Some(A), &[]), with_copy(B, &[])]);
    assert_eq!((&alone.arrived[..], alone.replaced.len()), (&[(1, 0)][..], 0));
    // The move is in progress, or the future log is left over from an earlier move.
    for other in [
        judged(A, &[dir(Some(A), &[0]), with_copy(B, &[])]),
        judged(B, &[dir(Some(A), &[]), with_copy(B, &[0])]),
    ] {
        assert_eq!((other.arrived.len(), other.replaced.len(), other.assignments.len()), (0, 0, 0));
    }
}
