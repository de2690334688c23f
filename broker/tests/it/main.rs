//! Integration tests of the `millstream` binary, built as one test binary.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests use real processes, files, sockets and time"
)]

mod activity;
mod admin_commands;
mod authentication;
mod authorization;
mod cli;
mod config_check;
mod config_explain;
mod connecting;
mod connection_migration;
mod console;
mod consume;
mod controller_listener;
mod controllers;
mod core_usage;
mod data_dirs;
mod destructive_commands;
mod doctor;
mod dynamic_config;
mod effective_settings;
mod fetch_waits;
mod flight_recorder;
mod founding;
mod gateways;
mod groups;
mod growth;
mod hostile;
mod huge_pages;
mod late_offset_commits;
mod log_cleaning;
mod log_dir_moves;
mod metadata;
mod metrics;
mod operators;
mod pinning;
mod placement;
mod privacy;
mod produce;
mod queue_commands;
mod quotas;
mod reassignment;
mod resource_limits;
mod responses;
mod rest_proxy;
mod restart;
mod schema_commands;
mod schema_registry;
mod schema_validation;
mod scrub;
mod share_delivery;
mod share_state;
mod sizing;
mod startup;
mod status_outputs;
mod stored_data;
mod systemd;
mod telemetry;
mod text_files;
mod tier_restore;
mod tiered_reads;
mod tls;
mod top;
mod transaction_costs;
mod transactions;
mod tune;
mod write_caching;
