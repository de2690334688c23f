use std::cell::Cell;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::{poll_once, zip};
use reactor::{Kind, Load, host};
use storage::buffer::Buffer;
use storage::disk::{BLOCK_BYTES, Class, File, Mode, Sync, SyncTarget};
use test_support::prerequisites::has_direct_io;

use super::{check, disk, kinds, run, sleep_ms};

/// Returns blocks that are each filled with their own number.
fn numbered(first: u8, blocks: usize) -> Buffer {
    let mut buffer = disk().buffer(blocks * BLOCK_BYTES);
    for block in 0..blocks {
        buffer.extend(&[first.wrapping_add(block as u8); BLOCK_BYTES]);
    }
    buffer
}

async fn create(path: &str) -> Rc<dyn File> {
    disk().open(path, Mode::DirectCreate).await.unwrap()
}

#[test]
fn a_durable_write_reads_back_from_any_position() {
    check(1, || async {
        let file = create("log").await;
        file.allocate(0, 1 << 20).await.unwrap();
        assert_eq!(file.len().await.unwrap(), 1 << 20);
        for (at, sync) in [(0, Sync::Durable), (4, Sync::Later), (8, Sync::Durable)] {
            let data = numbered(at, 4).freeze();
            file.write_at(u64::from(at) * 4096, data, sync, Class::Append).await.unwrap();
        }
        file.sync().await.unwrap();
        let all = file.read_at(0, 12 * BLOCK_BYTES, Class::Read).await.unwrap();
        assert!((0..12).all(|block| all[block * BLOCK_BYTES..][..BLOCK_BYTES] == [block as u8; BLOCK_BYTES]));
        for (position, bytes) in [(0, 1), (4095, 2), (5000, 9000), (1, 4095), (8191, 1), (12_288, 4096)] {
            let read = file.read_at(position, bytes, Class::Read).await.unwrap();
            assert_eq!(read, all[position as usize..][..bytes], "{bytes} at {position}");
        }
        assert!(file.read_at(77, 0, Class::Read).await.unwrap().is_empty());
    });
}

#[test]
fn page_cache_writes_mix_with_direct_writes() {
    check(1, || async {
        let file = create("log").await;
        for round in 0..40_u8 {
            // Submit the writes together, before and after the file is renamed. The first is never awaited.
            let write = |at: u8, sync| {
                file.write_at(u64::from(at) * 4096, numbered(round + at, 1).freeze(), sync, Class::Append)
            };
            let (first, second) = (write(0, Sync::Kernel), write(1, Sync::Kernel));
            drop(first);
            second.await.unwrap();
            if round == 20 {
                disk().rename("log", "moved").await.unwrap();
            }
            write(2, Sync::Durable).await.unwrap();
            let read = file.read_at(0, 3 * BLOCK_BYTES, Class::Read).await.unwrap();
            let found = [read[0], read[BLOCK_BYTES], read[2 * BLOCK_BYTES]];
            assert_eq!(found, [round, round + 1, round + 2]);
            file.sync().await.unwrap();
        }
        assert_eq!(disk().list("").await.unwrap().iter().filter(|entry| entry.name == "log").count(), 0);
    });
}

#[test]
fn load_counts_queued_work() {
    for kind in kinds() {
        let main = move || async move {
            let file = create("log").await;
            let data = numbered(1, 1).freeze();
            let start_write = |at: u64| file.write_at(at * 4096, data.clone(), Sync::Durable, Class::Append);
            let mut in_flight = Vec::new();
            for mut write in (0..200).map(start_write) {
                if poll_once(&mut write).await.is_none() {
                    in_flight.push(write);
                }
            }
            // Only the ring's counts are deterministic: its completions wait for the core, while helper
            // threads run on their own.
            if kind == Kind::Ring {
                assert_eq!((host().load().transfers, host().load().transfers_waiting), (128, 72));
            }
            for write in in_flight {
                write.await.unwrap();
            }
            // A helper's wakeup may arrive after its result has been seen.
            sleep_ms(20).await;
            while host().load().transfers + host().load().mailbox > 0 {
                sleep_ms(1).await;
            }
            assert_eq!(host().load(), Load::default());
            for _ in 0..3 {
                host().send(0, Box::new(|| {}));
            }
            assert_eq!(host().load().mailbox, 3);
        };
        run(kind, 1, Arc::new(move || Box::pin(main()))).unwrap();
    }
}

#[test]
fn a_read_is_short_only_at_the_end_of_the_file() {
    check(1, || async {
        let file = create("log").await;
        file.write_at(0, numbered(1, 3).freeze(), Sync::Later, Class::Append).await.unwrap();
        file.truncate(10_000).await.unwrap();
        assert_eq!(file.len().await.unwrap(), 10_000);
        assert_eq!(file.read_at(8000, 50_000, Class::Read).await.unwrap().len(), 2000);
        assert_eq!(file.read_at(0, 10_000, Class::Read).await.unwrap().len(), 10_000);
        assert_eq!(file.read_at(9_990, 20, Class::Read).await.unwrap(), [3_u8; 10][..]);
        assert!(file.read_at(10_000, 1, Class::Read).await.unwrap().is_empty());
        assert!(file.read_at(90_000, 10, Class::Read).await.unwrap().is_empty());
    });
}

#[test]
fn large_transfers_are_intact_in_every_class() {
    check(1, || async {
        let file = create("log").await;
        for (class, megabytes) in [(Class::Append, 3), (Class::Background, 5), (Class::Read, 9)] {
            let data = numbered(megabytes, usize::from(megabytes) << 8).freeze();
            file.write_at(0, data.clone(), Sync::Later, class).await.unwrap();
            let read = file.read_at(0, data.len(), class).await.unwrap();
            assert!(read == data, "{class:?}");
        }
    });
}

#[test]
fn background_writes_beside_commits_are_intact() {
    check(1, || async {
        let segment = create("segment").await;
        let log = create("log").await;
        let mut slot = log.clone().write_slot();
        let data = numbered(7, 1000).freeze();
        let positions = [0, data.len() as u64, 2 * data.len() as u64];
        let is_written = Cell::new(false);
        let write_segment = async {
            let write = |at| segment.write_at(at, data.clone(), Sync::Later, Class::Background);
            for write in positions.map(write) {
                write.await.unwrap();
            }
            is_written.set(true);
        };
        let commit = async {
            let mut commits = 0_u8;
            while !is_written.get() {
                commits = commits.wrapping_add(1);
                slot.start(0, numbered(commits, 1), Sync::Durable);
                poll_fn(|context| slot.poll(context)).await.unwrap();
            }
            commits
        };
        let (commits, ()) = zip(commit, write_segment).await;
        assert_eq!(log.read_at(0, BLOCK_BYTES, Class::Read).await.unwrap(), [commits; BLOCK_BYTES][..]);
        for at in positions {
            assert!(segment.read_at(at, data.len(), Class::Read).await.unwrap() == data, "at {at}");
        }
    });
}

#[test]
fn a_small_write_overtakes_a_paced_one() {
    let main = || async {
        let header = create("header").await;
        let segment = create("segment").await;
        header.write_at(0, numbered(1, 1).freeze(), Sync::Durable, Class::Append).await.unwrap();
        let mut large = segment.write_at(0, numbered(2, 4096).freeze(), Sync::Later, Class::Background);
        assert!(poll_once(&mut large).await.is_none());
        header.write_at(0, numbered(3, 1).freeze(), Sync::Later, Class::Background).await.unwrap();
        assert!(poll_once(&mut large).await.is_none());
    };
    if kinds().contains(&Kind::Ring) {
        run(Kind::Ring, 1, Arc::new(move || Box::pin(main()))).unwrap();
    }
}

#[test]
fn concurrent_writes_reach_their_positions() {
    check(1, || async {
        let file = create("log").await;
        let blocks = 500;
        file.allocate(0, blocks as u64 * 4096).await.unwrap();
        let done = Rc::new(tokio::sync::Semaphore::new(0));
        for block in 0..blocks {
            let (file, done) = (file.clone(), done.clone());
            let class = [Class::Append, Class::Read, Class::Background][block % 3];
            let task = async move {
                let data = numbered(block as u8, 1).freeze();
                let sync = if block % 50 == 0 { Sync::Durable } else { Sync::Later };
                file.write_at(block as u64 * 4096, data, sync, class).await.unwrap();
                done.add_permits(1);
            };
            host().spawn(class, Box::pin(task));
        }
        done.acquire_many(blocks as u32).await.unwrap().forget();
        let read = file.read_at(0, blocks * BLOCK_BYTES, Class::Read).await.unwrap();
        assert!(
            (0..blocks).all(|block| read[block * BLOCK_BYTES..][..BLOCK_BYTES] == [block as u8; BLOCK_BYTES])
        );
    });
}

#[test]
fn write_continues_after_its_future_is_dropped() {
    check(1, || async {
        let file = create("log").await;
        for round in 0..50 {
            let data = numbered(round, 16).freeze();
            let mut writing = file.write_at(u64::from(round) * 65_536, data, Sync::Durable, Class::Append);
            poll_once(&mut writing).await;
            drop(writing);
        }
        // These would reuse the memory immediately if the runtime did not keep buffers that the kernel is
        // still reading.
        let _others: Vec<Buffer> = (0..50).map(|_| numbered(255, 16)).collect();
        let mut waited = 0;
        for round in 0..50_u8 {
            let expected = numbered(round, 16).freeze();
            while file.read_at(u64::from(round) * 65_536, 65_536, Class::Read).await.unwrap() != expected {
                sleep_ms(5).await;
                waited += 1;
                assert!(waited < 1000, "round {round} was lost");
            }
        }
    });
}

#[test]
fn dropped_read_does_not_corrupt_other_buffers() {
    check(1, || async {
        let file = create("log").await;
        file.write_at(0, numbered(9, 64).freeze(), Sync::Durable, Class::Append).await.unwrap();
        for _ in 0..50 {
            let mut reading = file.read_at(0, 64 * BLOCK_BYTES, Class::Read);
            poll_once(&mut reading).await;
            drop(reading);
            let mut mine = disk().buffer(64 * BLOCK_BYTES);
            mine.as_mut_capacity().fill(1);
            host().sleep(Duration::from_micros(200)).await;
            assert!(mine.as_mut_capacity().iter().all(|byte| *byte == 1));
        }
    });
}

#[test]
fn a_file_keeps_its_length_and_content_when_it_is_renamed_or_removed() {
    check(1, || async {
        let disk = disk();
        disk.create_dir("t-0").await.unwrap();
        disk.create_dir("t-0").await.unwrap();
        let file = create("t-0/1.log").await;
        file.write_at(0, numbered(5, 2).freeze(), Sync::Later, Class::Append).await.unwrap();
        disk.sync_dir("t-0").await.unwrap();
        disk.rename("t-0/1.log", "t-0/1.log.deleted").await.unwrap();
        assert_eq!(file.len().await.unwrap(), 8192);
        // A new file under the old name is a different file.
        let other = create("t-0/1.log").await;
        assert_eq!((file.len().await.unwrap(), other.len().await.unwrap()), (8192, 0));
        let entries = disk.list("t-0").await.unwrap();
        let names: Vec<_> = entries.iter().map(|entry| (entry.name.as_str(), entry.bytes)).collect();
        assert_eq!(names, [("1.log", 0), ("1.log.deleted", 8192)]);
        disk.remove("t-0/1.log.deleted").await.unwrap();
        assert_eq!(file.len().await.unwrap(), 8192);
        assert_eq!(file.read_at(4096, 10, Class::Read).await.unwrap(), [6_u8; 10][..]);
        assert_eq!(disk.remove("t-0").await.unwrap_err().kind(), ErrorKind::DirectoryNotEmpty);
        disk.remove("t-0/1.log").await.unwrap();
        disk.remove("t-0").await.unwrap();
        assert!(disk.list("").await.unwrap().is_empty());
    });
}

#[test]
fn opening_a_missing_or_outside_path_fails() {
    check(1, || async {
        for mode in [Mode::Direct, Mode::Buffered] {
            assert_eq!(disk().open("none", mode).await.err().unwrap().kind(), ErrorKind::NotFound);
        }
        assert_eq!(disk().list("none").await.err().unwrap().kind(), ErrorKind::NotFound);
        let outside = disk().open("../escape", Mode::DirectCreate).await.err().unwrap();
        assert_eq!(outside.kind(), ErrorKind::InvalidInput);
    });
}

#[test]
fn buffered_files_accept_any_position_and_length() {
    check(1, || async {
        let file = disk().open("index", Mode::BufferedCreate).await.unwrap();
        file.write_at(3, Bytes::from_static(b"abcdef"), Sync::Durable, Class::Append).await.unwrap();
        assert_eq!(file.read_at(2, 100, Class::Read).await.unwrap(), b"\0abcdef"[..]);
        let again = disk().open("index", Mode::Buffered).await.unwrap();
        assert_eq!(again.read_at(4, 2, Class::Read).await.unwrap(), b"bc"[..]);
        let empty = disk().open("index", Mode::BufferedCreate).await.unwrap();
        assert_eq!(empty.len().await.unwrap(), 0);
    });
}

#[test]
fn unaligned_direct_write_is_rejected_without_effect() {
    if !has_direct_io() {
        return;
    }
    check(1, || async {
        let file = create("log").await;
        file.write_at(0, numbered(1, 1).freeze(), Sync::Durable, Class::Append).await.unwrap();
        for (position, data) in [(1, numbered(2, 1).freeze()), (0, numbered(2, 1).freeze().slice(..100))] {
            let error = file.write_at(position, data, Sync::Durable, Class::Append).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput);
        }
        assert_eq!(file.read_at(0, 4096, Class::Read).await.unwrap(), [1_u8; 4096][..]);
    });
}

#[test]
fn any_thread_can_release_buffers() {
    check(1, || async {
        let disk = disk();
        for round in 0..200 {
            let mut buffers: Vec<Buffer> = (0..8).map(|step| disk.buffer(4096 << step)).collect();
            for (step, buffer) in buffers.iter_mut().enumerate() {
                assert!(buffer.capacity() >= 4096 << step);
                assert_eq!(buffer.as_mut_capacity().as_ptr() as usize % BLOCK_BYTES, 0);
                buffer.as_mut_capacity().fill(step as u8);
            }
            for (step, buffer) in buffers.iter_mut().enumerate() {
                let filled = vec![step as u8; buffer.capacity()];
                assert!(*buffer.as_mut_capacity() == *filled, "two buffers overlap");
            }
            if round % 2 == 0 {
                let frozen: Vec<Bytes> = buffers.into_iter().map(Buffer::freeze).collect();
                thread::spawn(move || drop(frozen)).join().unwrap();
            }
        }
    });
}

#[test]
fn space_is_that_of_the_filesystem() {
    check(1, || async {
        let space = disk().space().unwrap();
        assert!(space.free_bytes > 0 && space.free_bytes <= space.total_bytes);
    });
}

#[test]
fn syncing_many_targets_reports_the_result_of_each() {
    check(1, || async {
        let _file = create("meta.properties").await;
        for count in [0, 1, 2, 70] {
            let target = |at: usize| match at {
                0 => SyncTarget::Directory(String::new()),
                1 | 66 => SyncTarget::File("missing".into()),
                _ => SyncTarget::File("meta.properties".into()),
            };
            let results = disk().sync_all((0..count).map(target).collect()).await;
            let errors: Vec<_> = results.into_iter().map(|it| it.err().map(|error| error.kind())).collect();
            let expected = (0..count).map(|at| matches!(at, 1 | 66).then_some(ErrorKind::NotFound));
            assert_eq!(errors, Vec::from_iter(expected));
        }
    });
}
