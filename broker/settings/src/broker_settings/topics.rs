//! Settings for creating and deleting topics.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("num.partitions", Int, Text("1"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Default number of partitions of a new topic.") => NUM_PARTITIONS: i32, num_partitions;
    row("default.replication.factor", Int, Text("1"), Any, Medium, ReadOnly, Honoured,
        "Replication factor of topics that are created without one. A broker on which it is not set uses the \
         controllers' setting. Without it, a single node that has gained voters uses up to 3.") => DEFAULT_REPLICATION_FACTOR: i32;
    row("auto.create.topics.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether a topic is created automatically when a client first requests it.")
        => AUTO_CREATE_TOPICS_ENABLE: bool, auto_create_topics_enable;
    row("delete.topic.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether topics can be deleted.") => DELETE_TOPIC_ENABLE: bool, delete_topic_enable;
    row("create.topic.policy.class.name", Class, Null, Any, Low, ReadOnly, NotYet,
        "Plug-in that may reject new topics.") => CREATE_TOPIC_POLICY_CLASS_NAME: Option<String>;
    row("alter.config.policy.class.name", Class, Null, Any, Low, ReadOnly, NotYet,
        "Plug-in that may reject configuration changes.") => ALTER_CONFIG_POLICY_CLASS_NAME: Option<String>;
}
