//! Topics that are created because somebody uses them, not because somebody said so. No client hears why one cannot be
//! created, hence the log does.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::controller::{Command, CreateTopics, Reply};
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_response::CreatableTopicResult;
use reactor::host;
use storage::disk::LocalFuture;

use super::Shard;
use super::quotas::Mutator;

/// What was told of late: clients ask again many times a second.
#[derive(Default)]
pub(crate) struct Told(RefCell<(u64, BTreeSet<String>)>);

/// How long nothing is told twice, and how much at all.
const TOLD_FOR_NS: u64 = 60_000_000_000;
const TOLD_MAX: usize = 100;

impl Told {
    /// Whether this is worth a line now.
    fn is_news(&self, name: &str) -> bool {
        let (since_ns, names) = &mut *self.0.borrow_mut();
        if host().now_ns().saturating_sub(*since_ns) >= TOLD_FOR_NS {
            *since_ns = host().now_ns();
            names.clear();
        }
        names.len() < TOLD_MAX && names.insert(name.to_owned())
    }
}

impl Shard {
    /// Ready when the topics are there, or cannot be.
    pub(crate) fn create_in_passing(
        self: &Rc<Self>,
        command: CreateTopics,
        mutator: Option<Mutator>,
    ) -> LocalFuture<'static, ()> {
        let shard = self.clone();
        let deciding = self.decide_within(Command::CreateTopics(command), mutator);
        Box::pin(async move {
            match deciding.await {
                Ok(Reply::CreateTopics(answer)) => answer.topics.iter().for_each(|it| shard.tell_refused(it)),
                Ok(other) => unreachable!("topics were to be created, the answer is {other:?}"),
                Err(error) => tracing::error!(%error, "topics cannot be created"),
            }
        })
    }

    fn tell_refused(&self, topic: &CreatableTopicResult) {
        let code = ErrorCode(topic.error_code);
        // Somebody else was faster.
        if code.is_none() || code == ErrorCode::TOPIC_ALREADY_EXISTS {
            return;
        }
        let why = topic.error_message.clone().unwrap_or_else(|| code.name().to_owned());
        self.tell_uncreated(&topic.name, &why);
    }

    pub(crate) fn tell_uncreated(&self, topic: &str, why: &str) {
        if self.uncreated.is_news(topic) {
            tracing::warn!(topic, "a client asks for a topic that cannot be created: {why}");
        }
    }
}
