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
fn image(registered: &[Uuid], assigned: &[Uuid]) -> Image {
    let mut image = Image::new("cluster");
    let mut records = vec![MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: NODE,
        log_dirs: registered.to_vec(),
        ..RegisterBrokerRecord::default()
    })];
    records.push(MetadataRecord::Topic(TopicRecord { name: "t".to_owned(), topic_id: topic() }));
    records.extend((0..).zip(assigned).map(|(partition_id, assigned)| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id,
            topic_id: topic(),
            replicas: vec![NODE],
            isr: vec![NODE],
            leader: NODE,
            directories: vec![*assigned],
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
    let directory = |partition: &i32| PartitionDir {
        topic: "t".to_owned(),
        partition: *partition,
        owner: Owner::Topic(topic()),
    };
    let path = id.map_or_else(|| "unformatted".to_owned(), |id| id.to_string());
    let directories: Vec<PartitionDir> = partitions.iter().map(directory).collect();
    let fresh_id = Uuid::from_u64_pair(FRESH, FRESH);
    DataDir { path, id, fresh_id, was_used: id.is_some(), folders: directories, ..DataDir::default() }
}

/// Each partition's assigned directory after the layout's assignments are applied.
fn assigned_after(image: &Image, layout: &DirLayout) -> Vec<Uuid> {
    let topic = image.topics.by_name("t").expect("the only topic");
    let mut assigned: Vec<Uuid> =
        topic.partitions().iter().map(|it| it.directory_of(NODE).expect("a replica")).collect();
    for assignment in &layout.assignments {
        assigned[assignment.partition as usize] = assignment.directory;
    }
    assigned
}

#[test]
fn partition_is_where_it_is_found_or_else_where_it_is_assigned() {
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
    for (what, registered, assigned, dirs, expected, offline) in cases {
        let image = image(registered, assigned);
        let layout = validate(dirs, &image, NODE).unwrap_or_else(|why| panic!("{what}: {why}"));
        assert_eq!(assigned_after(&image, &layout), *expected, "{what}");
        assert_eq!(layout.offline, *offline, "{what}");
        for (dir, id) in dirs.iter().zip(&layout.ids) {
            assert_eq!(*id, dir.id.unwrap_or(dir.fresh_id), "{what}");
        }
    }
}

#[test]
fn new_disk_gets_only_partitions_with_another_isr_member() {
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
        let layout = validate(&[DataDir { was_used, ..dir(Some(C), &[]) }], &image, NODE).unwrap();
        assert_eq!(assigned_after(&image, &layout), expected);
    }
}

#[test]
fn possible_empty_mount_point_prevents_the_start() {
    let rejected = |registered: &[Uuid], assigned: &[Uuid], dirs: &[DataDir]| {
        validate(dirs, &image(registered, assigned), NODE).expect_err("the start is refused")
    };
    let dirs = [dir(Some(A), &[0]), dir(None, &[])];
    let why = rejected(&[A, B], &[A, B], &dirs);
    assert!(why.contains("unformatted is not formatted") && why.contains("Mount the disk"), "{why}");
    let command =
        format!("millstream format unformatted --cluster-id cluster --node-id 1 --directory-id {B}");
    assert!(why.ends_with(&command), "{why}");
    // The directory is no longer registered, but a partition is still assigned to it.
    rejected(&[A], &[A, B], &dirs);
    // The directory was emptied, except for its dotfiles.
    let why = rejected(&[A, B], &[A, A], &[dir(Some(A), &[0, 1]), dir(None, &[])]);
    let command = "if unformatted is a new one, format it: millstream format unformatted --cluster-id cluster \
         --node-id 1";
    assert!(why.ends_with(command), "{why}");
    // The metadata is too old to name directories, and a partition directory is missing.
    rejected(&[], &[MIGRATING, MIGRATING], &dirs);
    validate(&[dir(Some(A), &[0, 1]), dir(None, &[])], &image(&[], &[MIGRATING, MIGRATING]), NODE)
        .expect("all partitions are present");
}

#[test]
fn partitions_with_an_empty_metadata_log_prevent_the_start() {
    let new = Image::new("cluster");
    assert!(
        validate(&[dir(Some(A), &[0])], &new, NODE)
            .expect_err("the metadata log was lost")
            .contains("is empty, though")
    );
    validate(&[dir(Some(A), &[])], &new, NODE).expect("nothing is lost");
}

#[test]
fn directory_emptied_before_removal_is_not_missing() {
    let missing = |assigned: &[Uuid], dirs: &[DataDir]| {
        validate(dirs, &image(&[A, B, C], assigned), NODE).expect("the layout is valid").missing
    };
    assert_eq!(missing(&[A, A], &[dir(Some(A), &[0, 1])]), []);
    assert_eq!(missing(&[A, B], &[dir(Some(A), &[0, 1])]), [], "its partition was moved by hand");
    assert_eq!(missing(&[A, C], &[dir(Some(A), &[0])]), [C]);
    assert_eq!(missing(&[A, UNASSIGNED], &[dir(Some(A), &[0])]), [B, C], "it may be in either");
}

#[test]
fn a_directory_that_only_lost_its_identity_gets_it_back() {
    let nameless = |partitions: &[i32]| DataDir { was_used: true, ..dir(None, partitions) };
    let layout = validate(&[dir(Some(A), &[0]), nameless(&[1])], &image(&[A, B], &[A, B, B]), NODE).unwrap();
    assert_eq!((&layout.ids[..], layout.offline), (&[A, B][..], 0));
    let holder = DataDir { has_metadata_log: true, ..dir(None, &[]) };
    let layout = validate(&[holder], &image(&[A], &[A]), NODE).unwrap();
    assert_eq!((&layout.ids[..], layout.offline), (&[A][..], 0));
}

#[test]
fn partition_in_two_directories_prevents_the_start() {
    let image = image(&[A, B], &[A]);
    let why = validate(&[dir(Some(A), &[0]), dir(Some(B), &[0])], &image, NODE)
        .expect_err("the partition exists twice");
    assert!(
        why.starts_with(&format!("partition t-0 is stored in two data directories, {A} and {B}.")),
        "{why}"
    );
    for owner in [Owner::Unknown, Owner::Topic(Uuid::ONE)] {
        let mut other = dir(Some(B), &[0]);
        other.folders[0].owner = owner;
        let layout =
            validate(&[other, dir(Some(A), &[0])], &image, NODE).expect("only one is the partition's");
        assert_eq!((&layout.assignments[..], &layout.unowned[..]), (&[][..], &[(0, 0)][..]));
    }
}

#[test]
fn owner_is_read_only_for_ambiguous_directories() {
    let dirs = [dir(Some(A), &[0, 1, 2]), dir(Some(B), &[2, 3, 4])];
    let image = image(&[A, B], &[A, B, A, UNASSIGNED]);
    // Partitions 0 to 4 are: in place, not where assigned, duplicated, unassigned, unknown.
    assert_eq!(ambiguous_dirs(&dirs, &image, NODE), [(0, 1), (0, 2), (1, 0), (1, 1), (1, 2)]);
}

#[test]
fn metadata_log_is_found_in_any_directory() {
    let holder = |id| DataDir { has_metadata_log: true, ..dir(Some(id), &[]) };
    let empty = || dir(None, &[]);
    assert_eq!(metadata_log(&[empty(), holder(B)], None), Ok(MetadataLog::Found(1)));
    assert_eq!(metadata_log(&[dir(Some(A), &[0]), holder(B)], Some(1)), Ok(MetadataLog::Found(1)));
    assert_eq!(metadata_log(&[empty(), empty()], None), Ok(MetadataLog::New(0)));
    assert_eq!(metadata_log(&[empty(), empty()], Some(1)), Ok(MetadataLog::New(1)));
    let formatted = DataDir { was_used: false, ..dir(Some(A), &[]) };
    assert_eq!(metadata_log(&[formatted, empty()], None), Ok(MetadataLog::New(0)));
    let rejected = |dirs: &[DataDir], configured, part: &str| {
        let why = metadata_log(dirs, configured).expect_err(part);
        assert!(why.contains(part), "{why}");
    };
    rejected(&[holder(A), holder(B)], None, "both hold a metadata log");
    rejected(&[holder(A), dir(Some(B), &[])], Some(1), "metadata.log.dir is");
    rejected(&[empty(), dir(Some(B), &[0])], None, "name its directory with metadata.log.dir");
    rejected(&[dir(None, &[0])], None, "no metadata log");
    rejected(&[empty(), dir(Some(B), &[])], None, "mount it");
    rejected(&[holder(A), dir(Some(A), &[])], None, "one is a copy of the other");
}

/// Disks that are added, removed and reordered between starts of a broker, and the records acknowledged on
/// them.
struct Disks {
    image: Image,
    /// In the order of `log.dirs`. `None` is an empty mount point.
    configured: Vec<Option<Disk>>,
    detached: Vec<Disk>,
    acknowledged: Vec<u32>,
    ids: u64,
}

#[derive(Clone, Debug, Default)]
struct Disk {
    id: Option<Uuid>,
    has_metadata_log: bool,
    /// Record count by partition.
    directories: BTreeMap<i32, u32>,
}

impl Disks {
    fn found(&mut self) -> Vec<DataDir> {
        let mut found = Vec::new();
        for disk in &self.configured {
            self.ids += 1;
            let disk = disk.clone().unwrap_or_default();
            let partitions: Vec<i32> = disk.directories.keys().copied().collect();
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
    fn disturb(&mut self, mut rng: impl FnMut(usize) -> usize) {
        let (one, other) = (rng(self.configured.len()), rng(self.configured.len()));
        match rng(6) {
            0 => self.configured.insert(one, Some(Disk::default())),
            1 => self.configured.swap(one, other),
            2 if !self.detached.is_empty() => self.configured.insert(one, self.detached.pop()),
            3 | 4 if self.configured[one].as_ref().is_some_and(|disk| !disk.has_metadata_log) => {
                self.detached.extend(self.configured[one].take());
                if rng(2) == 0 {
                    self.configured.remove(one);
                }
            }
            _ => {
                let Some(moved) = self.configured[one].as_mut().and_then(|disk| disk.directories.pop_first())
                else {
                    return;
                };
                let to = if self.configured[other].is_some() { other } else { one };
                self.configured[to].get_or_insert_default().directories.insert(moved.0, moved.1);
            }
        }
    }

    /// Returns false if the start is refused. The operator then removes the empty mount points.
    fn start(&mut self, seed: u64) -> bool {
        let found = self.found();
        assert!(matches!(metadata_log(&found, None), Ok(MetadataLog::Found(_))), "seed {seed}");
        let Ok(layout) = validate(&found, &self.image, NODE) else {
            self.configured.retain(|disk| disk.as_ref().is_some_and(|disk| disk.id.is_some()));
            return false;
        };
        for (disk, id) in self.configured.iter_mut().zip(&layout.ids) {
            disk.get_or_insert_default().id = Some(*id);
        }
        let assigned = assigned_after(&self.image, &layout);
        self.image = image(&layout.ids, &assigned);
        for (partition, assigned) in (0..).zip(assigned) {
            let Some(at) = layout.ids.iter().position(|id| *id == assigned) else { continue };
            let disk = self.configured[at].as_mut().expect("it has an id");
            let acknowledged = &mut self.acknowledged[partition as usize];
            let served = disk.directories.get(&partition).copied().unwrap_or(0);
            assert_eq!(
                served, *acknowledged,
                "seed {seed}: partition {partition} is served with the wrong records"
            );
            *acknowledged += 1;
            disk.directories.insert(partition, *acknowledged);
        }
        true
    }
}

#[test]
#[ignore = "slow"]
fn disk_changes_never_serve_a_used_partition_as_new() {
    const PARTITIONS: usize = 6;
    for seed in 0..2000_u64 {
        let mut source = fastrand::Rng::with_seed(seed);
        let mut rng = |bound: usize| source.usize(..bound);
        let first = Disk { id: Some(A), has_metadata_log: true, directories: BTreeMap::new() };
        let mut disks = Disks {
            image: image(&[A], &[if seed % 2 == 0 { UNASSIGNED } else { A }; PARTITIONS]),
            configured: vec![Some(first)],
            detached: Vec::new(),
            acknowledged: vec![0; PARTITIONS],
            ids: 0,
        };
        assert!(disks.start(seed));
        let mut started = 0;
        for _ in 0..30 {
            disks.disturb(&mut rng);
            started += usize::from(disks.start(seed));
        }
        assert!(started > 5, "seed {seed}: {started}");
    }
}

#[test]
fn future_log_becomes_current_if_assigned_to_its_directory() {
    let with_copy =
        |id, partitions: &[i32]| DataDir { copies: dir(None, &[0]).folders, ..dir(Some(id), partitions) };
    let layout = |assigned, dirs: &[DataDir]| {
        validate(dirs, &image(&[A, B], &[assigned]), NODE).expect("the layout is valid")
    };
    // The move is complete and recorded. The old directory may or may not remain.
    let both = layout(B, &[dir(Some(A), &[0]), with_copy(B, &[])]);
    assert_eq!(
        (&both.arrived[..], &both.replaced[..], both.assignments.len()),
        (&[(1, 0)][..], &[(0, 0)][..], 0)
    );
    let alone = layout(B, &[dir(Some(A), &[]), with_copy(B, &[])]);
    assert_eq!((&alone.arrived[..], alone.replaced.len()), (&[(1, 0)][..], 0));
    // The move is in progress, or the future log is left over from an earlier move.
    for other in [
        layout(A, &[dir(Some(A), &[0]), with_copy(B, &[])]),
        layout(B, &[dir(Some(A), &[]), with_copy(B, &[0])]),
    ] {
        assert_eq!((other.arrived.len(), other.replaced.len(), other.assignments.len()), (0, 0, 0));
    }
}
