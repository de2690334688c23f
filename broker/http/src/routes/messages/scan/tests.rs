//! Scans logs in memory, which are served by the rules of Fetch.

use protocol::messages::fetch_response::PartitionData;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;

use super::super::cursor::tests::topic;
use super::super::model::Browse;
use super::*;

const LIMITS: Limits = Limits {
    messages: 7,
    value_bytes: 16,
    response_bytes: 1 << 20,
    scan_bytes: 64 << 20,
    isolation: Isolation::ReadUncommitted,
    decodes_headers: false,
};

#[derive(Default)]
struct MemoryLog {
    batches: Vec<Vec<u8>>,
    end: i64,
}

impl MemoryLog {
    /// Appends a batch of records with these timestamps, after `gap` offsets that compaction has removed.
    fn append(&mut self, gap: i64, codec: Codec, timestamps: &[i64], value: &[u8]) {
        let header = BatchHeader { base_offset: self.end + gap, codec, ..BatchHeader::default() };
        let mut builder = BatchBuilder::new(header);
        for timestamp in timestamps {
            builder.append(*timestamp, None, Some(value), &[]).unwrap();
        }
        self.batches.push(builder.build().unwrap());
        self.end += gap + timestamps.len() as i64;
    }
}

/// Only the first batch of a response may exceed the limits.
fn fetch(logs: &[MemoryLog], reads: &[(i32, Read)]) -> Vec<Fetched> {
    let (mut total, mut partitions) = (0, Vec::new());
    for (index, read) in reads {
        let (log, mut records) = (&logs[*index as usize], Vec::new());
        for batch in log.batches.iter().filter(|it| BatchView::parse(it).unwrap().next_offset() > read.offset)
        {
            let fits = records.len() + batch.len() <= read.bytes_max as usize
                && total + batch.len() <= FETCH_BYTES_MAX as usize;
            if !fits && total > 0 {
                break;
            }
            records.extend_from_slice(batch);
            total += batch.len();
        }
        partitions.push(PartitionData {
            records: Some(records.into()),
            high_watermark: log.end,
            ..Default::default()
        });
    }
    partitions.into_iter().map(|partition| Fetched { partition, is_exhausted: total == 0 }).collect()
}

/// Calls until the cursor ends. Returns each call's messages, and all warnings.
fn scan_all(
    logs: &[MemoryLog],
    direction: Direction,
    q: &str,
    limits: Limits,
) -> (Vec<Vec<Message>>, Vec<String>) {
    let filter = Browse { q: Some(q.to_owned()), ..Browse::default() }.filter().unwrap();
    let unread = (0..).zip(logs).map(|(index, log)| (index, 0..log.end)).collect();
    let mut cursor = Cursor::new(&topic(logs.len() as i32), direction, unread);
    let (mut calls, mut warnings) = (Vec::new(), Vec::new());
    while cursor.has_more() {
        let mut scan = Scan::new(&cursor, &filter, limits);
        let mut rounds = 0;
        while let reads @ [_, ..] = &scan.next_reads()[..] {
            rounds += 1;
            assert!(rounds < 2_000 && calls.len() < 1_000, "the scan does not end");
            for ((index, read), fetched) in reads.iter().zip(fetch(logs, reads)) {
                scan.accept(*index, *read, Some(&fetched), &mut |_, _| None);
            }
        }
        let (messages, unread) = scan.finish(|warning| warnings.push(warning));
        let scanned = cursor.scanned;
        cursor.advance(unread);
        assert!(cursor.scanned > scanned && messages.len() <= limits.messages);
        calls.push(messages);
    }
    assert_eq!(cursor.scanned, logs.iter().map(|log| log.end).sum::<i64>());
    (calls, warnings)
}

#[test]
fn partitions_are_merged_by_time_in_both_directions() {
    let mut logs: [MemoryLog; 3] = Default::default();
    // Uneven runs, so that one page may come from a single partition.
    let times: Vec<i64> = (0..200).collect();
    for (run, timestamps) in times.chunks(11).enumerate() {
        timestamps
            .chunks(1 + run % 5)
            .for_each(|it| logs[run * run % 5 % 3].append(0, Codec::None, it, b"v"));
    }
    logs[2].append(0, Codec::Gzip, &[200, 201], b"v");
    for direction in [Direction::Forward, Direction::Backward] {
        let (calls, _) = scan_all(&logs, direction, "", LIMITS);
        assert!(calls[..calls.len() - 1].iter().all(|page| page.len() == 7));
        let mut found: Vec<i64> = calls.iter().flatten().map(|it| it.timestamp_ms.unwrap()).collect();
        if direction == Direction::Backward {
            found.reverse();
        }
        assert_eq!(found, (0..202).collect::<Vec<i64>>());
    }
}

#[test]
fn every_match_is_returned_once_and_in_offset_order_whatever_the_log_and_the_limits() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut random = |below: i64| rng.i64(0..below);
    let (mut logs, mut matching): ([MemoryLog; 4], [Vec<i64>; 4]) = Default::default();
    for _ in 0..120 {
        let at = random(4) as usize;
        let gap = [0, 0, 0, 3, 1 << 40][random(5) as usize];
        // Unordered, and sometimes absent.
        let timestamps: Vec<i64> = (0..=random(12)).map(|_| random(50) - 1).collect();
        let mut value = vec![b'.'; if random(30) == 0 { 150_000 } else { 10 }];
        if random(2) == 0 {
            value.extend(b"Needle");
            matching[at].extend((logs[at].end + gap..).take(timestamps.len()));
        }
        logs[at].append(gap, Codec::None, &timestamps, &value);
    }
    logs[1].end += 5_000;
    for direction in [Direction::Forward, Direction::Backward] {
        for (messages, response_bytes, scan_bytes) in
            [(40, 1 << 20, 64 << 20), (1_000, 9_000, 64 << 20), (25, 1 << 20, 1)]
        {
            let (calls, warnings) = scan_all(
                &logs,
                direction,
                "needle",
                Limits { messages, response_bytes, scan_bytes, ..LIMITS },
            );
            assert_eq!(warnings, [""; 0]);
            assert!(
                calls.iter().all(|page| page.iter().map(Message::bytes).sum::<usize>() <= response_bytes)
            );
            for (index, expected) in (0..).zip(&matching) {
                let found = calls.iter().flatten().filter(|it| it.partition == index);
                let mut offsets: Vec<i64> = found.map(|it| it.offset).collect();
                if direction == Direction::Backward {
                    offsets.reverse();
                }
                assert_eq!(&offsets, expected, "{direction:?}, {messages} messages");
            }
        }
    }
}

#[test]
fn a_batch_that_expands_too_far_is_skipped_with_a_warning_and_uses_up_the_budget() {
    let mut log = MemoryLog::default();
    log.append(0, Codec::Zstd, &[1], &vec![0; DECOMPRESSED_BYTES_MAX + 1]);
    log.append(0, Codec::Zstd, &[-1], b"after");
    let (calls, warnings) =
        scan_all(&[log], Direction::Forward, "", Limits { scan_bytes: 1 << 20, ..LIMITS });
    assert!(
        warnings.len() == 1 && warnings[0].starts_with("skipped offsets 0 to 0 of partition 0"),
        "{warnings:?}"
    );
    assert_eq!(calls.iter().map(Vec::len).collect::<Vec<_>>(), [0, 1]);
    assert_eq!((calls[1][0].offset, calls[1][0].timestamp_ms), (1, None));
}

#[test]
fn a_backward_search_ends_although_a_quota_allows_one_fetch_in_each_call() {
    let mut logs = [MemoryLog::default()];
    (0..6).for_each(|_| logs[0].append(0, Codec::None, &[1; 60], &[b'.'; 10_000]));
    let filter = Browse { key: Some("absent".to_owned()), ..Browse::default() }.filter().unwrap();
    let mut cursor = Cursor::new(&topic(1), Direction::Backward, [(0, 0..logs[0].end)].into());
    for _ in 0..20 {
        let mut scan = Scan::new(&cursor, &filter, LIMITS);
        let reads = scan.next_reads();
        for ((index, read), fetched) in reads.iter().zip(fetch(&logs, &reads)) {
            scan.accept(*index, *read, Some(&fetched), &mut |_, _| None);
        }
        cursor.span = scan.span();
        cursor.advance(scan.finish(drop).1);
    }
    assert!(!cursor.has_more());
}

#[test]
fn a_search_ignores_case_in_parts_of_words_and_between_binary_bytes() {
    let mut logs = [MemoryLog::default()];
    for value in ["ΟΔΟΣΑ".as_bytes(), "οδος".as_bytes(), b"\xffOrder\xfe", b"or\xffder"] {
        logs[0].append(0, Codec::None, &[1], value);
    }
    for (q, expected) in [("ΟΔΟΣ", &[0, 1][..]), ("ORDER", &[2])] {
        let (calls, _) = scan_all(&logs, Direction::Forward, q, LIMITS);
        assert_eq!(calls[0].iter().map(|it| it.offset).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_large_batch_is_read_in_turn_and_a_small_one_at_once() {
    let log_of = |bytes| {
        let mut log = MemoryLog::default();
        log.append(0, Codec::Zstd, &[1], &vec![0; bytes]);
        [log]
    };
    let size_in = |logs: &[MemoryLog]| {
        scan_all(logs, Direction::Forward, "", LIMITS).0[0][0].value.as_ref().unwrap().size
    };
    let (small, large) = (log_of(1 << 20), log_of(CONCURRENT_DECOMPRESSED_BYTES_MAX + 1));
    let turn = LARGE_BATCH_TURN.lock().unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| size_in(&large));
        // Ten times the work of the other thread.
        assert!((0..40).all(|_| size_in(&small) == 1 << 20));
        let has_waited = !waiting.is_finished();
        drop(turn);
        assert_eq!((has_waited, waiting.join().unwrap()), (true, CONCURRENT_DECOMPRESSED_BYTES_MAX + 1));
    });
}
