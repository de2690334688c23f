//! Settings for creating and deleting topics.

use super::*;

#[rustfmt::skip]
pub(super) const SETTINGS: &[BrokerSetting] = &[
    row("num.partitions", Int, Text("1"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Default number of partitions of a new topic."),
    row("default.replication.factor", Int, Text("1"), Any, Medium, ReadOnly, Honoured,
        "Replication factor of topics that are created without one. A broker on which it is not set uses the \
         controllers' setting. Always 1 on a single node."),
    row("auto.create.topics.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether a topic is created automatically when a client first requests it."),
    row("delete.topic.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether topics can be deleted."),
    row("create.topic.policy.class.name", Class, Null, Any, Low, ReadOnly, NotYet,
        "Plug-in that may reject new topics."),
    row("alter.config.policy.class.name", Class, Null, Any, Low, ReadOnly, NotYet,
        "Plug-in that may reject configuration changes."),
];
