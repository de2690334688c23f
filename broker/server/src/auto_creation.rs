//! Automatic topic creation on first use. Most clients do not learn why such a creation failed, so the reason
//! is logged.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::controller::{ApiError, CreateTopics, is_internal_topic};
use cluster::share_state::SHARE_STATE_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use reactor::host;
use settings::keys::{DEFAULT_REPLICATION_FACTOR, NUM_PARTITIONS};
use storage::disk::{Class, LocalFuture};
use storage::wait::Notifier;
use tiering::metadata::METADATA_TOPIC;

use crate::context::CoreContext;
use crate::metadata::ControllerClient;
use crate::metadata::client::forward::ForwardedClient;
use crate::metadata::mutation_quota::MutationQuota;

/// Clients retry, so a request that could not be sent within this time is dropped.
const TIMEOUT_MS: i32 = 5_000;
/// The maximum number of topics that clients may have in creation at once on one core.
const PENDING_MAX: usize = 1024;
/// The maximum number of failures that one core remembers, and the length of each.
const FAILURES_MAX: usize = 1024;
const FAILURE_CHARS_MAX: usize = 500;

/// One core's automatic topic creations.
pub(crate) struct AutoCreation {
    context: Rc<CoreContext>,
    controller: Rc<ControllerClient>,
    /// The topics being created. Each is notified when its request completes.
    pending: RefCell<BTreeMap<String, Rc<Notifier>>>,
    /// Why the last creation of each topic failed.
    failures: RefCell<BTreeMap<String, String>>,
    recently_logged: RecentlyLogged,
}

/// A client that uses nonexistent topics and is authorized to create them.
pub(crate) struct Creator<'a> {
    pub(crate) client: ForwardedClient,
    pub(crate) client_id: &'a [u8],
    /// The client's controller mutation quota on a single node. A remote controller applies its own.
    pub(crate) mutation_quota: Option<MutationQuota>,
}

type Response = LocalFuture<'static, Result<CreateTopicsResponse, String>>;

/// The topics whose failures were logged recently. Clients retry many times a second.
#[derive(Default)]
struct RecentlyLogged(RefCell<(u64, BTreeSet<String>)>);

/// A topic is logged at most once in this period, and at most `LOGGED_TOPICS_MAX` topics are.
const LOG_SUPPRESSION_NS: u64 = 60_000_000_000;
const LOGGED_TOPICS_MAX: usize = 100;

impl RecentlyLogged {
    /// Whether a failure for this topic should be logged now.
    fn should_log(&self, name: &str) -> bool {
        let (since_ns, names) = &mut *self.0.borrow_mut();
        if host().now_ns().saturating_sub(*since_ns) >= LOG_SUPPRESSION_NS {
            *since_ns = host().now_ns();
            names.clear();
        }
        names.len() < LOGGED_TOPICS_MAX && names.insert(name.to_owned())
    }
}

/// Returns the settings of a topic created on first use. Kafka: values set in the broker's own configuration
/// take precedence over the controller's defaults. A single node is its own controller.
pub(crate) fn default_topic(context: &CoreContext, name: String) -> CreatableTopic {
    let registry = &context.config.schema_registry;
    if registry.is_configured && name == registry.topic.name {
        return registry.topic.clone();
    }
    if context.config.tiering.is_some() && name == METADATA_TOPIC {
        return context.config.remote_metadata_topic(context.image.borrow().brokers.len());
    }
    let configured = |setting| {
        let given = context.config.values.given(setting).filter(|_| context.is_cluster_member());
        given.and_then(|it| it.text.trim().parse::<i32>().ok()).unwrap_or(-1)
    };
    CreatableTopic {
        name,
        num_partitions: configured(NUM_PARTITIONS),
        replication_factor: i16::try_from(configured(DEFAULT_REPLICATION_FACTOR)).unwrap_or(i16::MAX),
        ..CreatableTopic::default()
    }
}

fn creation_request(context: &CoreContext, mut topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    // The definitions of the internal topics date from startup, when this may have been a single node.
    if context.is_cluster_member() {
        let brokers = context.image.borrow().brokers.len();
        // Without the registry, `_schemas` is a topic like any other, and those have no configs.
        for topic in topics.iter_mut().filter(|topic| !topic.configs.is_empty()) {
            if topic.name == SHARE_STATE_TOPIC {
                *topic = context.config.share_state_topic_in_cluster(brokers);
            }
            let factor = context.config.replication_factor_in_cluster(&topic.name, brokers);
            topic.replication_factor = factor.unwrap_or(topic.replication_factor);
        }
    }
    CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..CreateTopicsRequest::default() }
}

impl AutoCreation {
    pub(crate) fn new(context: Rc<CoreContext>, controller: Rc<ControllerClient>) -> Self {
        Self {
            context,
            controller,
            pending: RefCell::default(),
            failures: RefCell::default(),
            recently_logged: RecentlyLogged::default(),
        }
    }

    /// Starts creating those topics that are not being created already. Kafka: the request is forwarded under
    /// the client's principal, so the broker needs no permission to create them.
    pub(crate) fn create_topics(self: &Rc<Self>, mut topics: Vec<CreatableTopic>, creator: Creator<'_>) {
        {
            let pending = self.pending.borrow();
            topics.retain(|topic| !pending.contains_key(&topic.name));
            topics.truncate(PENDING_MAX.saturating_sub(pending.len()));
        }
        if topics.is_empty() {
            return;
        }
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let request = creation_request(&self.context, topics);
        let response: Response = if self.context.is_cluster_member() {
            let forwarded = self.controller.forward_creation(&request, &creator.client, creator.client_id);
            Box::pin(async move { forwarded.await.map_err(|code| code.to_string()) })
        } else {
            self.decide_creation(request, creator.mutation_quota)
        };
        self.track_creation(names, response);
    }

    /// Creates an internal topic under the broker's own principal. Resolves when the controller has responded
    /// or the request has failed.
    pub(crate) fn create_internal_topic(self: &Rc<Self>, topic: &CreatableTopic) -> LocalFuture<'static, ()> {
        let pending = self.pending.borrow().get(&topic.name).cloned();
        let completed = pending.unwrap_or_else(|| {
            let response = self.decide_creation(creation_request(&self.context, vec![topic.clone()]), None);
            self.track_creation(vec![topic.name.clone()], response)
        });
        Box::pin(completed.notified())
    }

    /// Like [`Self::create_internal_topic`], for a caller that can report a failure to its client.
    pub(crate) async fn try_create_topic(self: &Rc<Self>, topic: &CreatableTopic) -> Result<(), ApiError> {
        let response = self.decide_creation(creation_request(&self.context, vec![topic.clone()]), None).await;
        let mut response = response.map_err(|why| ApiError::new(ErrorCode::REQUEST_TIMED_OUT, why))?;
        let result = response.topics.pop().unwrap_or_default();
        self.log_topic_result(&result);
        match ErrorCode(result.error_code) {
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
            code => Err(ApiError { code, message: result.error_message }),
        }
    }

    /// Why this core's last attempt to create the topic failed, if it did.
    pub(crate) fn last_failure(&self, topic: &str) -> Option<String> {
        self.failures.borrow().get(topic).cloned()
    }

    fn decide_creation(
        self: &Rc<Self>,
        request: CreateTopicsRequest,
        mutation_quota: Option<MutationQuota>,
    ) -> Response {
        let random_id = |_| Uuid::from_random(Uuid::from_u64_pair(host().random(), host().random()).0);
        let topic_ids = request.topics.iter().map(random_id).collect();
        let command = CreateTopics { request, topic_ids, random: host().random() };
        if self.context.is_cluster_member() {
            let sending = self.controller.send(command);
            return Box::pin(async move { sending.await.map_err(|error| error.to_string()) });
        }
        let deciding = self.controller.send_with_quota(command, mutation_quota);
        Box::pin(async move { deciding.await.map_err(|error| error.to_string()) })
    }

    /// Marks the topics as pending until the response arrives, and logs failures.
    fn track_creation(self: &Rc<Self>, names: Vec<String>, response: Response) -> Rc<Notifier> {
        let completed = Rc::new(Notifier::default());
        let entries = names.iter().map(|name| (name.clone(), completed.clone()));
        self.pending.borrow_mut().extend(entries);
        let (auto_creation, completion) = (self.clone(), completed.clone());
        let tracking = async move {
            match response.await {
                Ok(response) => {
                    response.topics.iter().for_each(|topic| auto_creation.log_topic_result(topic))
                }
                Err(why) => auto_creation.log_creation_failure(&names[0], &why),
            }
            for name in &names {
                auto_creation.pending.borrow_mut().remove(name);
            }
            completion.notify_all();
        };
        host().spawn(Class::Append, Box::pin(tracking));
        completed
    }

    fn log_topic_result(&self, topic: &CreatableTopicResult) {
        let code = ErrorCode(topic.error_code);
        // TOPIC_ALREADY_EXISTS means that another request created the topic first.
        if code.is_none() || code == ErrorCode::TOPIC_ALREADY_EXISTS {
            self.failures.borrow_mut().remove(&topic.name);
            return;
        }
        let mut why = topic.error_message.clone().unwrap_or_else(|| code.name().to_owned());
        if code == ErrorCode::TOPIC_AUTHORIZATION_FAILED && is_internal_topic(&topic.name) {
            why.push_str(" Allow this broker CREATE on the topic.");
        }
        self.log_creation_failure(&topic.name, &why);
    }

    pub(crate) fn log_creation_failure(&self, topic: &str, why: &str) {
        let mut failures = self.failures.borrow_mut();
        if failures.len() >= FAILURES_MAX {
            failures.clear();
        }
        failures.insert(topic.to_owned(), why.chars().take(FAILURE_CHARS_MAX).collect());
        if self.recently_logged.should_log(topic) {
            tracing::warn!(topic, "a topic that a client requested cannot be created: {why}");
        }
    }
}
