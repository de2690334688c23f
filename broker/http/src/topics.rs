//! Finds the topic that a request names.

use client::Client;
use client::admin::{Topic, TopicOperations};
use client::error::ClientError;

use crate::error::ApiError;

const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Describes one topic, without creating it.
pub fn find_topic(client: &mut Client, name: &str) -> Result<(Topic, TopicOperations), ApiError> {
    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(ApiError::bad_request(format!("a topic name has at most {TOPIC_NAME_BYTES_MAX} bytes")));
    }
    let missing = || Err(ClientError::NoSuchTopic(name.to_owned()));
    Ok(client.retry(|client| client.topics_named([name])?.pop().unwrap_or_else(missing))?)
}
