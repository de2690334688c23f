//! Conversion between syntax trees and `FileDescriptorProto`.

mod messages;
mod options;
pub(super) mod pool;
pub(super) mod reader;
pub(super) mod writer;
