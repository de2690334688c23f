//! Creates the topics of `start --topic`.

use config::InitialTopic;
use protocol::messages::create_topics_request::CreatableTopic;

use crate::ServerError;
use crate::auto_creation::default_topic;
use crate::shard::Shard;

pub(super) async fn create(shard: &Shard) -> Result<(), ServerError> {
    for topic in &shard.context.config.initial_topics {
        let created = create_one(shard, topic).await;
        created.map_err(|why| ServerError::InitialTopic { name: topic.name.clone(), why })?;
    }
    Ok(())
}

async fn create_one(shard: &Shard, InitialTopic { name, partitions }: &InitialTopic) -> Result<(), String> {
    if shard.context.is_cluster_member() {
        return Err("this node is part of a cluster; use `millstream topic create`".to_owned());
    }
    let existing = shard.context.image.borrow().topics.by_name(name).map(|it| it.partitions().len());
    match existing {
        Some(count) if count < *partitions as usize => {
            Err(format!("it exists with fewer partitions: {count}, not {partitions}"))
        }
        Some(_) => Ok(()),
        None => {
            let topic =
                CreatableTopic { num_partitions: *partitions, ..default_topic(&shard.context, name.clone()) };
            let created = shard.auto_creation.try_create_topic(&topic).await;
            created.map_err(|error| error.message.unwrap_or_else(|| error.code.to_string()))
        }
    }
}
