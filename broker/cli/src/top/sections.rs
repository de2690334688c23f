//! The tables of each view, as text.

use client::admin::core_events::RecordedEvent;
use client::admin::slow_requests::SlowRequest;
use indicatif::{HumanBytes, HumanCount};

use super::snapshot::{ClientRow, CoreRow, GroupRow, PartitionRow, Rows, Snapshot, TopicRow};
use crate::output::{Table, cell};
use crate::time::now_ms;

/// One table. Its columns are ordered by importance, because a narrow terminal drops the last ones.
pub(super) struct Section {
    pub(super) header: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
}

impl Section {
    fn new<R>(header: &'static [&'static str], rows: &[R], cells: impl Fn(&R) -> Vec<String>) -> Self {
        Self { header, rows: rows.iter().map(cells).collect() }
    }

    fn reordered(&self, header: &'static [&'static str]) -> Self {
        let column = |title| self.header.iter().position(|it| it == title).expect("the same columns");
        Self::new(header, &self.rows, |row| header.iter().map(|title| row[column(title)].clone()).collect())
    }

    pub(super) fn table(&self) -> Table {
        let mut table = Table::new(self.header);
        self.rows.iter().for_each(|row| table.row(row.clone()));
        table
    }
}

const CORE_HEADER: &[&str] = &[
    "BROKER",
    "CORE",
    "LOAD",
    "REQUESTS",
    "IN",
    "OUT",
    "P99",
    "QUEUE",
    "HOP",
    "FSYNC",
    "REPLICATION",
    "CONNECTIONS",
];
const PARTITION_HEADER: &[&str] =
    &["PARTITION", "BROKER", "CORE", "LOAD", "RECORDS", "IN", "OUT", "ROLE", "PLACEMENT"];
const CLIENT_HEADER: &[&str] =
    &["CLIENT", "BROKER", "CORE", "LOAD", "REQUESTS", "IN", "OUT", "HOST", "PRINCIPAL"];
const TOPIC_HEADER: &[&str] = &["TOPIC", "RECORDS", "IN", "OUT", "SIZE"];
const GROUP_HEADER: &[&str] = &["GROUP", "LAG", "STATE", "MEMBERS", "TOPICS"];
const SLOW_HEADER: &[&str] =
    &["AGE", "TIME", "API", "BROKER", "CORE", "PARTITION", "CAUSE", "CLIENT", "STAGES"];
/// Scripts rely on this order.
const PIPED_SLOW_HEADER: &[&str] =
    &["AGE", "TIME", "API", "CAUSE", "BROKER", "CORE", "PARTITION", "CLIENT", "STAGES"];
const EVENT_HEADER: &[&str] = &["AGE", "TIME", "BROKER", "CORE", "KIND", "EVENT"];
/// These may take the rest of a line.
pub(super) const SENTENCE_COLUMNS: [&str; 2] = ["CAUSE", "EVENT"];

pub(super) fn of(snapshot: &Snapshot, is_terminal: bool) -> Vec<Section> {
    match &snapshot.rows {
        Rows::Cores { cores, partitions, clients } => vec![
            core_section(cores, is_terminal),
            Section::new(PARTITION_HEADER, partitions, partition_cells),
            Section::new(CLIENT_HEADER, clients, client_cells),
        ],
        Rows::Topics { topics } => vec![Section::new(TOPIC_HEADER, topics, topic_cells)],
        Rows::Groups { groups } => {
            vec![Section::new(GROUP_HEADER, groups, |it| group_cells(it, is_terminal))]
        }
        Rows::Slow(slowest) => {
            let section = Section::new(SLOW_HEADER, &slowest.requests, slow_cells);
            vec![if is_terminal { section } else { section.reordered(PIPED_SLOW_HEADER) }]
        }
        Rows::Events { events } => vec![Section::new(EVENT_HEADER, events, event_cells)],
    }
}

/// A terminal has room for only some cores, so it gets the stuck ones first, and then the busiest.
fn core_section(cores: &[CoreRow], is_terminal: bool) -> Section {
    let mut cores = Vec::from_iter(cores);
    if is_terminal {
        let load = |core: &CoreRow| core.load.unwrap_or(f64::INFINITY);
        cores.sort_by(|a, b| load(b).total_cmp(&load(a)));
    }
    Section::new(CORE_HEADER, &cores, |it| core_cells(it))
}

fn core_cells(core: &CoreRow) -> Vec<String> {
    let mut cells = vec![core.broker.to_string(), core.core.to_string()];
    cells.extend([cell(core.load.map(percent), "stuck"), rate(core.request_rate)]);
    cells.extend([core.bytes_in_rate, core.bytes_out_rate].map(byte_rate));
    let times = [core.produce_p99_us, core.queue_us, core.hop_us, core.fsync_us, core.replication_us];
    cells.extend(times.map(|time_us| cell(time_us.map(duration), "-")));
    cells.push(core.connections.to_string());
    cells
}

fn partition_cells(partition: &PartitionRow) -> Vec<String> {
    vec![
        format!("{}-{}", partition.topic, partition.partition),
        partition.broker.to_string(),
        partition.core.to_string(),
        percent(partition.load),
        rate(partition.records_in_rate),
        byte_rate(partition.bytes_in_rate),
        byte_rate(partition.bytes_out_rate),
        if partition.is_leader { "leader" } else { "follower" }.to_owned(),
        partition.placement.to_owned(),
    ]
}

fn client_cells(client: &ClientRow) -> Vec<String> {
    vec![
        client.client_id.clone(),
        client.broker.to_string(),
        client.core.to_string(),
        percent(client.load),
        rate(client.request_rate),
        byte_rate(client.bytes_in_rate),
        byte_rate(client.bytes_out_rate),
        client.host.clone(),
        client.principal.clone(),
    ]
}

fn topic_cells(topic: &TopicRow) -> Vec<String> {
    vec![
        topic.name.clone(),
        rate(topic.records_in_rate),
        byte_rate(topic.bytes_in_rate),
        byte_rate(topic.bytes_out_rate),
        HumanBytes(topic.size_bytes.max(0).unsigned_abs()).to_string(),
    ]
}

fn group_cells(group: &GroupRow, is_terminal: bool) -> Vec<String> {
    vec![
        group.name.clone(),
        if is_terminal {
            group.lag.format(|lag| HumanCount(lag.unsigned_abs()).to_string())
        } else {
            group.lag.plain()
        },
        group.state.clone(),
        cell(group.members, "?"),
        group.topics.join(","),
    ]
}

fn slow_cells(request: &SlowRequest) -> Vec<String> {
    let notable = request.stages.iter().filter(|it| it.duration_us * 20 >= request.duration_us);
    let partition = request.topic.as_ref().zip(request.partition);
    vec![
        age(request.timestamp_ms),
        duration(request.duration_us),
        request.api.clone(),
        request.broker.to_string(),
        request.core.to_string(),
        cell(partition.map(|(topic, index)| format!("{topic}-{index}")), "-"),
        request.cause.clone(),
        request.client_id.clone(),
        notable.map(|it| format!("{} {}", it.name, duration(it.duration_us))).collect::<Vec<_>>().join(", "),
    ]
}

fn event_cells(recorded: &RecordedEvent) -> Vec<String> {
    vec![
        age(recorded.timestamp_ms),
        duration(recorded.event.duration_us),
        recorded.broker.to_string(),
        recorded.event.core.to_string(),
        recorded.event.kind.clone(),
        recorded.event.description.clone(),
    ]
}

fn age(timestamp_ms: i64) -> String {
    format!("{} s", (now_ms() - timestamp_ms).max(0) / 1000)
}

fn percent(load: f64) -> String {
    format!("{:.1}%", load * 100.0)
}

fn rate(per_second: f64) -> String {
    format!("{}/s", HumanCount(per_second.round() as u64))
}

fn byte_rate(per_second: f64) -> String {
    format!("{}/s", HumanBytes(per_second.round() as u64))
}

fn duration(time_us: i64) -> String {
    if time_us < 1_000 { format!("{time_us} us") } else { format!("{:.1} ms", time_us as f64 / 1_000.0) }
}
