//! The transactional ids of a partition, taking commands as lines of text.
//!
//! ```text
//! CLIENT init ID [timeout=S] [as=PRODUCER/EPOCH]     CLIENT end ID PRODUCER/EPOCH commit|abort [v1]
//! CLIENT add ID PRODUCER/EPOCH TOPIC-P ... [v1]      CLIENT verify ID PRODUCER/EPOCH TOPIC-P ...
//! CLIENT describe ID                                 CLIENT list [state=S] [producer=P] [longer=S]
//! written [ID ...]  (the markers of these ids are written; without ids, all pending markers)
//! epoch ID EPOCH  (sets the producer epoch)          +N  (N seconds pass)
//! restart [SETTING=VALUE ...]                        counts
//! ```
//! A client's responses, immediate or later, are printed under its name. `v1` is a client that keeps its
//! epoch from one transaction to the next. Producer ids are allocated from 1000. A line that starts with `!`
//! shows markers to be written to partitions. Times are in seconds from 0; a line with only a time shows when
//! the following lines happened.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::machine::{Decision, Machine, Moment, ProducerEpoch, Ticket, Timestamp, Uptime};
use cluster::metadata::{Image, MetadataRecord};
use cluster::transactions::{
    AddPartitions, ClientVersion, Command, DecidedTransaction, EndTxn, InitProducerId, ListFilter, Markers,
    Partitions, Reply, TicketReply, Transaction, TransactionRecord, TransactionSettings, Transactions,
};
use protocol::error_code::ErrorCode;
use protocol::messages::{FeatureLevelRecord, TransactionLogValue};

pub(crate) struct TransactionsUnderTest {
    pub(crate) machine: Transactions,
    settings: TransactionSettings,
    image: Image,
    now_ms: i64,
    tickets: u64,
    /// The client of each request without a reply, and the command to repeat if it needs a new producer id.
    pending: BTreeMap<Ticket, (String, Option<Command>)>,
    producer_ids: i64,
    /// Markers passed to the writer and not written yet.
    pub(crate) markers: Vec<Markers>,
    /// Every record so far.
    pub(crate) history: Vec<TransactionRecord>,
}

/// The client name of the marker writer.
const WRITER: &str = "!";

impl TransactionsUnderTest {
    pub(crate) fn new() -> Self {
        let settings = TransactionSettings {
            max_timeout_ms: 900_000,
            abort_interval_ms: 10_000,
            id_expiration_ms: 604_800_000,
            expiry_interval_ms: 3_600_000,
        };
        let mut image = Image::new("c");
        let feature = FeatureLevelRecord { name: "transaction.version".to_owned(), feature_level: 2 };
        image.apply(&MetadataRecord::FeatureLevel(feature), 1).unwrap();
        let mut it = Self {
            machine: Transactions::new(Arc::new(settings)),
            settings,
            image,
            now_ms: 0,
            tickets: 0,
            pending: BTreeMap::new(),
            producer_ids: 1_000,
            markers: Vec::new(),
            history: Vec::new(),
        };
        it.restart(&[]);
        it
    }

    /// Runs a command and returns its output lines.
    pub(crate) fn command(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split(' ').collect();
        if let Some(seconds) = line.strip_prefix('+') {
            return self.advance((seconds.parse::<f64>().unwrap() * 1_000.0) as i64);
        }
        match words[0] {
            "restart" => self.restart(&words[1..]),
            "written" => self.written(&words[1..]),
            "epoch" => self.set_epoch(words[1], words[2].parse().unwrap()),
            "counts" => vec![format!("{:?}", self.machine.counts())],
            client => {
                let command = self.parse(client, words[1], &words[2..]);
                self.decide(command)
            }
        }
    }

    fn set_epoch(&mut self, id: &str, epoch: i16) -> Vec<String> {
        let last = self.history.iter().rfind(|record| record.id == id).unwrap().clone();
        let value = last.value.map(|value| TransactionLogValue { producer_epoch: epoch, ..value });
        let record = TransactionRecord { value, ..last };
        self.machine.apply(&record);
        self.history.push(record);
        Vec::new()
    }

    pub(crate) fn written(&mut self, ids: &[&str]) -> Vec<String> {
        let is_written = |it: &mut Markers| ids.is_empty() || ids.contains(&&*it.ended.id);
        let ended: Vec<DecidedTransaction> =
            self.markers.extract_if(.., is_written).map(|markers| markers.ended).collect();
        let ticket = self.ticket("", None);
        self.decide(Command::MarkersWritten(ticket, ended))
    }

    fn decide(&mut self, command: Command) -> Vec<String> {
        let decision = self.machine.decide(command, &self.image, self.moment());
        self.append(decision)
    }

    fn append(&mut self, decision: Decision<TransactionRecord, Vec<TicketReply>>) -> Vec<String> {
        let mut lines = Vec::new();
        for record in decision.records {
            let bytes = record.to_bytes().unwrap();
            let read = TransactionRecord::from_bytes(&bytes.key, bytes.value.as_deref()).unwrap();
            assert_eq!(read.as_ref(), Some(&record));
            self.machine.apply(&record);
            lines.push(format!("+ {}", format_record(&record)));
            self.history.push(record);
        }
        for TicketReply { ticket, reply } in decision.reply {
            let (client, retry) = self.pending.remove(&ticket).expect("each request gets exactly one reply");
            match reply {
                Reply::NeedsProducerId => lines.extend(self.with_producer_id(&client, retry.unwrap())),
                Reply::NextMarkers(markers) => {
                    lines.extend(markers.iter().map(|it| {
                        let producer = producer(it.ended.producer);
                        let end = if it.is_commit { "commit" } else { "abort" };
                        format!("{WRITER} {} {producer} {end}{}", it.ended.id, partitions(&it.partitions))
                    }));
                    self.markers.extend(markers);
                    lines.extend(self.wait_for_markers());
                }
                Reply::MarkersWritten => {}
                client_reply => lines
                    .extend(format_reply(client_reply).into_iter().map(|line| format!("{client} {line}"))),
            }
        }
        lines
    }

    fn wait_for_markers(&mut self) -> Vec<String> {
        let ticket = self.ticket(WRITER, None);
        self.decide(Command::NextMarkers(ticket))
    }

    fn with_producer_id(&mut self, client: &str, mut retry: Command) -> Vec<String> {
        let fresh = Some(self.producer_ids);
        self.producer_ids += 1;
        let ticket = self.ticket(client, None);
        match &mut retry {
            Command::InitProducerId(at, it) => (*at, it.fresh_producer_id) = (ticket, fresh),
            Command::EndTxn(at, it) => (*at, it.fresh_producer_id) = (ticket, fresh),
            other => panic!("{other:?} needs no producer id"),
        }
        self.decide(retry)
    }

    fn ticket(&mut self, client: &str, retry: Option<Command>) -> Ticket {
        self.tickets += 1;
        self.pending.insert(Ticket(self.tickets), (client.to_owned(), retry));
        Ticket(self.tickets)
    }

    fn moment(&self) -> Moment {
        Moment { wall: Timestamp(self.now_ms), uptime: Uptime(self.now_ms) }
    }

    fn advance(&mut self, ms: i64) -> Vec<String> {
        let until = self.now_ms + ms;
        let mut lines = Vec::new();
        while let Some(Uptime(at)) = self.machine.deadline().filter(|at| at.0 <= until) {
            self.now_ms = at.max(self.now_ms);
            let happened = self.decide(Command::Tick);
            if !happened.is_empty() {
                lines.push(format!("{}", self.now_ms as f64 / 1_000.0));
                lines.extend(happened);
            }
        }
        self.now_ms = until;
        lines
    }

    /// Simulates a restart, which loses parked requests and unwritten markers.
    pub(crate) fn restart(&mut self, settings: &[&str]) -> Vec<String> {
        for word in settings {
            let (name, value) = word.split_once('=').unwrap();
            let ms = value.parse::<i32>().unwrap() * 1_000;
            match name {
                "max-timeout" => self.settings.max_timeout_ms = ms,
                "expiration" => self.settings.id_expiration_ms = ms,
                unknown => panic!("no setting {unknown}"),
            }
        }
        self.pending.clear();
        self.markers.clear();
        self.machine = Transactions::new(Arc::new(self.settings));
        self.history.iter().for_each(|record| self.machine.apply(record));
        let loaded = self.machine.loaded(&self.image, self.moment());
        let mut lines = self.append(loaded);
        lines.extend(self.wait_for_markers());
        lines
    }

    fn parse(&mut self, client: &str, verb: &str, words: &[&str]) -> Command {
        let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        let id = || words[0].to_owned();
        let client_version =
            if words.contains(&"v1") { ClientVersion::KeepsEpoch } else { ClientVersion::RaisesEpoch };
        let ticket = Ticket(self.tickets + 1);
        let command = match verb {
            "init" => Command::InitProducerId(
                ticket,
                InitProducerId {
                    id: id(),
                    timeout_ms: option("timeout")
                        .map_or(60_000, |seconds| (seconds.parse::<f64>().unwrap() * 1e3) as i32),
                    expected: option("as").map(parse_producer),
                    fresh_producer_id: None,
                },
            ),
            "end" => Command::EndTxn(
                ticket,
                EndTxn {
                    id: id(),
                    producer: parse_producer(words[1]),
                    is_commit: words[2] == "commit",
                    client_version,
                    fresh_producer_id: None,
                },
            ),
            "add" | "verify" => {
                let partition = |word: &&&str| {
                    let (topic, index) = word.rsplit_once('-')?;
                    Some((topic.to_owned(), index.parse().unwrap()))
                };
                let request = AddPartitions {
                    id: id(),
                    producer: parse_producer(words[1]),
                    partitions: words[2..].iter().filter_map(|word| partition(&word)).collect(),
                    client_version,
                };
                if verb == "add" {
                    Command::AddPartitions(ticket, request)
                } else {
                    Command::VerifyPartitions(ticket, request)
                }
            }
            "describe" => Command::Describe(ticket, id()),
            "list" => Command::List(
                ticket,
                ListFilter {
                    states: option("state").into_iter().map(str::to_owned).collect(),
                    is_of_unknown_states: false,
                    producer_ids: option("producer").into_iter().map(|id| id.parse().unwrap()).collect(),
                    duration_ms: option("longer")
                        .map_or(-1, |seconds| seconds.parse::<i64>().unwrap() * 1_000),
                },
            ),
            unknown => panic!("no command {unknown}"),
        };
        assert_eq!(self.ticket(client, Some(command.clone())), ticket);
        command
    }
}

fn parse_producer(word: &str) -> ProducerEpoch {
    let (producer_id, epoch) = word.split_once('/').unwrap();
    ProducerEpoch { producer_id: producer_id.parse().unwrap(), epoch: epoch.parse().unwrap() }
}

fn producer(it: ProducerEpoch) -> String {
    format!("{}/{}", it.producer_id, it.epoch)
}

fn partitions(of: &Partitions) -> String {
    of.iter()
        .flat_map(|(topic, indexes)| indexes.iter().map(move |index| format!(" {topic}-{index}")))
        .collect()
}

fn format_record(record: &TransactionRecord) -> String {
    match &record.value {
        None => format!("{} is gone", record.id),
        Some(value) => format!("{} {}", record.id, state(&Transaction::from(value))),
    }
}

fn state(it: &Transaction) -> String {
    let whose = producer(ProducerEpoch { producer_id: it.producer_id, epoch: it.epoch });
    let mut line = format!("{whose} {}{}", it.state.name(), partitions(&it.partitions));
    if it.started_ms >= 0 {
        line += &format!(" since {}", it.started_ms as f64 / 1_000.0);
    }
    for (name, producer_id) in [("before", it.previous_producer_id), ("next", it.next_producer_id)] {
        if producer_id >= 0 {
            line += &format!(" {name}={producer_id}");
        }
    }
    line
}

fn format_reply(reply: Reply) -> Vec<String> {
    let outcome = |outcome: Result<ProducerEpoch, ErrorCode>| match outcome {
        Ok(it) => producer(it),
        Err(error) => error.name().to_owned(),
    };
    match reply {
        Reply::InitProducerId(it) => vec![format!("is {}", outcome(it))],
        Reply::EndTxn(it) => vec![format!("ended: {}", outcome(it))],
        Reply::AddPartitions(error) => vec![format!("added: {}", error.name())],
        Reply::VerifyPartitions(errors) => {
            let names: Vec<&str> = errors.iter().map(|error| error.name()).collect();
            vec![format!("verified: {}", names.join(", "))]
        }
        Reply::Describe(None) => vec!["describes nothing".to_owned()],
        Reply::Describe(Some(it)) => vec![format!("describes {}", state(&it))],
        Reply::List(ids) if ids.is_empty() => vec!["lists nothing".to_owned()],
        Reply::List(ids) => {
            ids.iter().map(|it| format!("lists {} {} {}", it.id, it.producer_id, it.state)).collect()
        }
        other => panic!("{other:?} is not a reply to a client"),
    }
}
