//! Translates the share coordinator's five APIs to and from its operations, for both ends of a connection.

use std::collections::BTreeMap;

use cluster::controller::ApiError;
use cluster::share_state::{Operation, Outcome, Reply, StateSummary, StateUpdate, StoredState};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{self, Message};

use crate::placement::PartitionId;

/// A request that applies one kind of operation to partitions of one group.
pub(crate) trait StateRequest: Message + 'static {
    type Response: Message;

    /// # Panics
    /// If an operation belongs to another API.
    fn of<'a>(group: &str, operations: impl Iterator<Item = (PartitionId, &'a Operation)>) -> Self;

    fn group(&self) -> &str;

    fn has_empty_topic(&self) -> bool;

    fn operations(&self) -> Vec<(PartitionId, Operation)>;

    fn response(replies: BTreeMap<PartitionId, Reply>) -> Self::Response;

    fn results(response: Self::Response) -> BTreeMap<PartitionId, Result<Outcome, ErrorCode>>;
}

/// The APIs differ only in their type names and in the fields of a partition. For the request and then the
/// response, a row names the module, the message and its topic, and converts a partition in both directions.
macro_rules! state_requests {
    ($(
        $in:ident::{$request:ident, $topic:ident} {
            $operation:pat => { $($field:ident: $value:expr),* },
            |$data:ident| $to_operation:expr,
        }
        $out:ident::{$response:ident, $topic_result:ident} {
            $outcome:pat => { $($result_field:ident: $result_value:expr),* },
            |$result:ident| $to_outcome:expr,
        }
    )*) => {$(
        impl StateRequest for messages::$request {
            type Response = messages::$response;

            fn of<'a>(group: &str, operations: impl Iterator<Item = (PartitionId, &'a Operation)>) -> Self {
                let topics = by_topic(operations, |partition, operation| match operation {
                    $operation => messages::$in::PartitionData { partition, $($field: $value),* },
                    other => unreachable!("{other:?} in {}", Self::NAME),
                });
                let topics = topics.map(|(topic_id, partitions)| messages::$in::$topic { topic_id, partitions });
                Self { group_id: group.to_owned(), topics: topics.collect() }
            }

            fn group(&self) -> &str {
                &self.group_id
            }

            fn has_empty_topic(&self) -> bool {
                self.topics.iter().any(|topic| topic.partitions.is_empty())
            }

            fn operations(&self) -> Vec<(PartitionId, Operation)> {
                let mut operations = Vec::new();
                for topic in &self.topics {
                    let id = |index| PartitionId { topic: topic.topic_id, index };
                    operations.extend(topic.partitions.iter().map(|$data| (id($data.partition), $to_operation)));
                }
                operations
            }

            fn response(replies: BTreeMap<PartitionId, Reply>) -> Self::Response {
                let topics = by_topic(replies.into_iter(), |partition, reply| {
                    let mut result = messages::$out::PartitionResult { partition, ..Default::default() };
                    match reply {
                        Ok($outcome) => { $(result.$result_field = $result_value;)* }
                        Ok(other) => unreachable!("{other:?} for {}", Self::NAME),
                        Err(ApiError { code, message }) => {
                            (result.error_code, result.error_message) = (code.0, message);
                        }
                    }
                    result
                });
                let topic = |(topic_id, partitions)| messages::$out::$topic_result { topic_id, partitions };
                messages::$response { results: topics.map(topic).collect() }
            }

            fn results(response: Self::Response) -> BTreeMap<PartitionId, Result<Outcome, ErrorCode>> {
                let mut results = BTreeMap::new();
                for topic in response.results {
                    for $result in topic.partitions {
                        let id = PartitionId { topic: topic.topic_id, index: $result.partition };
                        let error = ErrorCode($result.error_code);
                        results.insert(id, if error.is_none() { Ok($to_outcome) } else { Err(error) });
                    }
                }
                results
            }
        }
    )*};
}

state_requests! {
    initialize_share_group_state_request::{InitializeShareGroupStateRequest, InitializeStateData} {
        Operation::Initialize { state_epoch, start_offset } => {
            state_epoch: *state_epoch,
            start_offset: *start_offset
        },
        |it| Operation::Initialize { state_epoch: it.state_epoch, start_offset: it.start_offset },
    }
    initialize_share_group_state_response::{InitializeShareGroupStateResponse, InitializeStateResult} {
        Outcome::Done => {},
        |it| Outcome::Done,
    }

    read_share_group_state_request::{ReadShareGroupStateRequest, ReadStateData} {
        Operation::Read { leader_epoch } => { leader_epoch: *leader_epoch },
        |it| Operation::Read { leader_epoch: it.leader_epoch },
    }
    read_share_group_state_response::{ReadShareGroupStateResponse, ReadStateResult} {
        Outcome::State(it) => {
            state_epoch: it.state_epoch,
            start_offset: it.start_offset,
            state_batches: it.batches.iter().map(Into::into).collect()
        },
        |it| Outcome::State(StoredState {
            state_epoch: it.state_epoch,
            start_offset: it.start_offset,
            batches: it.state_batches.iter().map(Into::into).collect(),
        }),
    }

    write_share_group_state_request::{WriteShareGroupStateRequest, WriteStateData} {
        Operation::Write(it) => {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
            delivery_complete_count: it.delivery_complete_count,
            state_batches: it.batches.iter().map(Into::into).collect()
        },
        |it| Operation::Write(StateUpdate {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
            delivery_complete_count: it.delivery_complete_count,
            batches: it.state_batches.iter().map(Into::into).collect(),
        }),
    }
    write_share_group_state_response::{WriteShareGroupStateResponse, WriteStateResult} {
        Outcome::Done => {},
        |it| Outcome::Done,
    }

    delete_share_group_state_request::{DeleteShareGroupStateRequest, DeleteStateData} {
        Operation::Delete => {},
        |it| Operation::Delete,
    }
    delete_share_group_state_response::{DeleteShareGroupStateResponse, DeleteStateResult} {
        Outcome::Done => {},
        |it| Outcome::Done,
    }

    read_share_group_state_summary_request::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData} {
        // Kafka: a summary's leader epoch is ignored.
        Operation::ReadSummary => { leader_epoch: 0 },
        |it| Operation::ReadSummary,
    }
    read_share_group_state_summary_response::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult} {
        Outcome::Summary(it) => {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
            delivery_complete_count: it.delivery_complete_count
        },
        |it| Outcome::Summary(StateSummary {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
            delivery_complete_count: it.delivery_complete_count,
        }),
    }
}

fn by_topic<T, P>(
    items: impl Iterator<Item = (PartitionId, T)>,
    partition: impl Fn(i32, T) -> P,
) -> impl Iterator<Item = (Uuid, Vec<P>)> {
    let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
    for (id, item) in items {
        topics.entry(id.topic).or_default().push(partition(id.index, item));
    }
    topics.into_iter()
}
