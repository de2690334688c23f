//! The quorum that a controller is formatted for, and the bootstrap snapshot that records it. The snapshot is
//! the one that Apache Kafka 4.4's `kafka-storage format` writes.

use bytes::Bytes;
use cluster::metadata::control::{ControlRecord, Quorum, Voter, snapshot_footer, snapshot_header};
use cluster::metadata::features::{FEATURES, METADATA_VERSION, level_record};
use cluster::metadata::topics::directory;
use cluster::metadata::{Endpoint, MetadataRecord, SecurityProtocol};
use config::listeners::controller_names;
use config::{Config, quorum};
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;

const BATCH_RECORDS_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq)]
pub enum InitialQuorum {
    /// The voters come from the configuration.
    Static,
    /// The first voters of a dynamic quorum, in the order of their ids.
    Voters(Vec<Voter>),
    /// The node joins a dynamic quorum that exists already.
    Existing,
}

impl InitialQuorum {
    /// Parses the value of `--initial-controllers`.
    pub fn parse(text: &str, config: &Config) -> Result<Self, String> {
        let listener = controller_names(&config.values).into_iter().next().unwrap_or_default();
        let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        let mut voters = entries.map(|it| parse_voter(it, &listener)).collect::<Result<Vec<_>, _>>()?;
        voters.sort_by_key(|voter| voter.id);
        match voters.windows(2).find(|pair| pair[0].id == pair[1].id) {
            Some(pair) => Err(format!("the controller {} is listed twice", pair[0].id)),
            None if voters.is_empty() => Err("the list is empty".to_owned()),
            None => Ok(Self::Voters(voters)),
        }
    }

    /// A quorum whose only voter is the configured node.
    pub fn standalone(config: &Config, directory_id: Uuid) -> Self {
        // A single node without a controller listener records a client listener, as when it formats itself.
        let listener = config.listeners.iter().find(|it| it.is_controller).or(config.listeners.first());
        let endpoint = listener.map(|it| Endpoint {
            listener: it.name.clone(),
            host: it.advertised_host.clone(),
            port: it.advertised_port,
            protocol: it.protocol,
        });
        Self::Voters(vec![Voter {
            id: config.node_id,
            directory_id,
            endpoints: endpoint.into_iter().collect(),
        }])
    }

    /// The id that a voter's metadata directory must get.
    pub fn directory_of(&self, node_id: i32) -> Option<Uuid> {
        let Self::Voters(voters) = self else { return None };
        voters.iter().find(|voter| voter.id == node_id).map(|voter| voter.directory_id)
    }

    /// Returns the bootstrap snapshot, with the default feature levels and then `records`.
    pub fn snapshot(&self, records: &[MetadataRecord], now_ms: i64) -> Vec<u8> {
        let present = FEATURES.iter().filter(|feature| feature.initial > 0);
        let version = FEATURES.iter().find(|it| it.name == METADATA_VERSION).map_or(0, |it| it.initial);
        let levels = present.map(|feature| level_record(feature.name, feature.initial));
        self.snapshot_of(levels.chain(records.iter().cloned()), version, 0, now_ms)
    }

    /// Returns a snapshot with exactly these records.
    pub fn snapshot_of(
        &self,
        records: impl Iterator<Item = MetadataRecord>,
        metadata_version: i16,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Vec<u8> {
        let quorum = match self {
            Self::Static => Quorum::default(),
            Self::Voters(voters) => Quorum::dynamic(voters),
            Self::Existing => Quorum::dynamic(&[]),
        };
        let values: Vec<_> = records.map(|record| (None, record.to_bytes_of(metadata_version))).collect();
        let control = |records: Vec<ControlRecord>| -> Vec<(Option<Bytes>, Bytes)> {
            records.into_iter().map(|it| (Some(it.key), it.value)).collect()
        };
        let mut batches = vec![(true, control(snapshot_header(now_ms, &quorum)))];
        batches.extend(values.chunks(BATCH_RECORDS_MAX).map(|chunk| (false, chunk.to_vec())));
        batches.push((true, control(vec![snapshot_footer()])));
        let (mut bytes, mut base_offset) = (Vec::new(), 0);
        for (control, records) in batches {
            let mut batch = BatchBuilder::new(BatchHeader {
                base_offset,
                control,
                leader_epoch,
                ..BatchHeader::default()
            });
            for (key, value) in &records {
                batch
                    .append(now_ms, key.as_deref(), Some(value), &[])
                    .expect("a few records fit in one batch");
            }
            base_offset += i64::from(batch.count());
            bytes.extend(batch.build().expect("a few records fit in one batch"));
        }
        bytes
    }
}

fn parse_voter(text: &str, listener: &str) -> Result<Voter, String> {
    let parse = || {
        let (id, rest) = text.split_once('@')?;
        let (address, directory_id) = rest.rsplit_once(':')?;
        let address = quorum::address(address)?;
        let endpoint = Endpoint {
            listener: listener.to_owned(),
            host: address.host,
            port: address.port,
            // A voters record has no protocol.
            protocol: SecurityProtocol::Plaintext,
        };
        Some(Voter {
            id: id.parse().ok().filter(|id| *id >= 0)?,
            directory_id: directory_id.parse().ok().filter(|id| !directory::is_reserved(*id))?,
            endpoints: vec![endpoint],
        })
    };
    parse().ok_or_else(|| format!("`{text}` is not ID@HOST:PORT:DIRECTORY_ID"))
}
