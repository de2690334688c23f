//! The declaration of every setting: its name, type, default, validation and description.
//!
//! - [`setting`] parses and validates one value, and [`units`] converts sizes, durations and rates.
//! - [`own_settings`] and [`broker_settings`] are Millstream's and Kafka's broker settings, which are read
//!   through [`keys`]. [`live_settings`] are those that can change at runtime.
//! - [`topic_settings`], [`group_settings`] and [`client_metrics`] are the configs of those resources, and
//!   [`layers`] resolves their effective values.
//!
//! The crate `config` reads a broker's files, variables and flags.

pub mod broker_settings;
pub mod choices;
pub mod client_metrics;
pub mod group_settings;
pub mod keys;
pub mod layers;
pub mod live_settings;
pub mod own_settings;
pub mod plausible;
pub mod setting;
mod table;
pub mod tiering_settings;
pub mod topic_settings;
pub mod units;
