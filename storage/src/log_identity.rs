//! The topic and partition of a log, which determine its directory.

use std::fmt;

use protocol::ids::Uuid;

use crate::data_dir::partition_dir_name;

/// Identifies the partition that a log belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    pub topic: String,
    pub partition: i32,
    /// Zero if unknown. `partition.metadata` is then neither written nor checked.
    pub topic_id: Uuid,
}

impl LogIdentity {
    /// The log's directory, `<topic>-<partition>`, relative to the data directory.
    pub fn directory(&self) -> String {
        partition_dir_name(&self.topic, self.partition)
    }
}

impl fmt::Display for LogIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.directory())
    }
}
