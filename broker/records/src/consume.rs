//! The loops of `consume`: a [`Consumer`] or a share group's [`Worker`] fetches, decodes and prints records.

pub use consumer::{Consumer, Settings};
pub use decoder::{Decoder, DecoderSettings};
pub use printer::OutputFormat;
pub use reader::{Reader, print_notice};
pub use subscription::Subscription;
pub use template::Template;
pub use worker::{Queue, Worker};

mod consumer;
mod decoder;
mod printer;
mod reader;
mod subscription;
mod template;
mod worker;
