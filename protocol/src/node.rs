//! How nodes are addressed and numbered.

use std::fmt;

/// With `core_nodes`, the node IDs of a broker's cores start at the broker's ID times this.
pub const IDS_PER_BROKER: i32 = 10_000;

/// The address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}
