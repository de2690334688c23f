//! The commands that need a broker's configuration or files. Those that need only the network are in the
//! `cli` crate.

mod batch_file;
pub(crate) mod check_data_dir;
mod commit_logs;
pub(crate) mod config;
mod core;
pub(crate) mod doctor;
pub(crate) mod format;
pub(crate) mod log;
mod machine_setup;
mod plain_disk;
pub(crate) mod recover;
pub(crate) mod recover_quorum;
pub(crate) mod stored_nodes;
pub(crate) mod tier;
pub(crate) mod tune;
