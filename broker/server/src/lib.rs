//! Everything that runs on a core. The binary and the simulator each supply a runtime, and start the cores
//! with [`startup::Launch`].

mod activity;
mod api;
mod auth;
mod auto_creation;
mod broker_connections;
mod connections;
mod context;
mod coordinator;
mod core_moves;
mod dynamic_config;
mod error;
mod fetch;
mod flight_recorder;
pub mod loggers;
mod mailbox;
mod maintenance;
pub mod metadata;
pub mod metrics;
mod net;
mod partition;
mod placement;
mod produce;
mod promise;
pub mod queries;
mod quota;
pub mod recovery;
mod replication;
mod request;
pub mod rest_consumers;
mod retries;
mod schemas;
mod shard;
mod share;
mod shutdown;
pub mod simulated;
pub mod startup;
mod telemetry;
pub mod tier;
mod topic_client;
mod vec_pool;

pub use auth::tls_keys::ssl_settings;
pub use error::ServerError;
pub use partition::set_aside::TRUNCATED_PREFIX;
pub use shutdown::stop;
