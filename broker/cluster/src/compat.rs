//! Deprecated aliases for public items that were renamed. Nothing in this workspace uses them.
//!
//! The items of each module here are re-exported by the module of that name. Enums and tuple structs are
//! aliased by `pub use`, because variant imports and constructors do not work through a type alias; the
//! compiler does not warn about those.
#![allow(deprecated, unused_qualifications, clippy::use_self, reason = "forwarding code with full paths")]

pub(crate) mod access {
    #[deprecated(note = "use `RequestIdentity`")]
    pub type Asker<'a> = crate::access::RequestIdentity<'a>;
}

pub(crate) mod client_metrics {
    #[deprecated(note = "use `ClientSubscription`")]
    pub type Wanted = crate::client_metrics::ClientSubscription;

    #[deprecated(note = "use `subscription_for`")]
    pub fn wanted(
        subscriptions: &[crate::client_metrics::Subscription],
        client: &crate::client_metrics::Client,
    ) -> crate::client_metrics::ClientSubscription {
        crate::client_metrics::subscription_for(subscriptions, client)
    }
}

pub(crate) mod controller {
    #[deprecated(note = "use `ResourceChanges`")]
    pub type Altered = crate::controller::ResourceChanges;

    #[deprecated(note = "use `ApiError`")]
    pub type Refused = crate::controller::ApiError;
}

pub(crate) mod data_dirs {
    #[deprecated(note = "use `PartitionDir`")]
    pub type Folder = crate::data_dirs::PartitionDir;

    #[deprecated(note = "use `DirLayout`")]
    pub type Judgement = crate::data_dirs::DirLayout;

    #[deprecated(note = "use `ambiguous_dirs`")]
    pub fn unclear(
        dirs: &[crate::data_dirs::DataDir],
        image: &crate::metadata::Image,
        node_id: i32,
    ) -> Vec<(usize, usize)> {
        crate::data_dirs::ambiguous_dirs(dirs, image, node_id)
    }

    #[deprecated(note = "use `validate`")]
    pub fn judge(
        dirs: &[crate::data_dirs::DataDir],
        image: &crate::metadata::Image,
        node_id: i32,
    ) -> Result<crate::data_dirs::DirLayout, String> {
        crate::data_dirs::validate(dirs, image, node_id)
    }
}

pub(crate) mod group_settings {
    #[deprecated(note = "use `unsupported_value_error`")]
    pub fn is_refused(name: &str, text: &str) -> Option<crate::setting::InvalidValue> {
        crate::group_settings::unsupported_value_error(name, text)
    }
}

pub(crate) mod groups {
    #[deprecated(note = "use `TicketReply`")]
    pub type Answer = crate::groups::TicketReply;

    #[deprecated(note = "use `IncomingRequest`")]
    pub type Asked<Request> = crate::groups::IncomingRequest<Request>;

    #[deprecated(note = "use `KeyedRecord`")]
    pub type Said<Key, Value> = crate::groups::KeyedRecord<Key, Value>;
}

pub(crate) mod groups_subscription {
    #[deprecated(note = "use `InvalidPattern`")]
    pub use crate::groups::subscription::InvalidPattern as NotAPattern;
}

pub(crate) mod machine {
    #[deprecated(note = "use `TicketReply`")]
    pub type Answer<Reply> = crate::machine::TicketReply<Reply>;
}

pub(crate) mod metadata {
    #[deprecated(note = "use `DescribedConfig`")]
    pub type Described = crate::metadata::DescribedConfig;
}

pub(crate) mod metadata_configs {
    #[deprecated(note = "use `DescribedConfig`")]
    pub type Described = crate::metadata::configs::DescribedConfig;
}

pub(crate) mod metadata_control {
    #[deprecated(note = "use `log_header`")]
    pub fn head_of_log(
        leader: i32,
        quorum: &crate::metadata::control::Quorum,
    ) -> Vec<crate::metadata::control::ControlRecord> {
        crate::metadata::control::log_header(leader, quorum)
    }

    #[deprecated(note = "use `snapshot_header`")]
    pub fn head_of_snapshot(
        last_timestamp_ms: i64,
        quorum: &crate::metadata::control::Quorum,
    ) -> Vec<crate::metadata::control::ControlRecord> {
        crate::metadata::control::snapshot_header(last_timestamp_ms, quorum)
    }

    #[deprecated(note = "use `snapshot_footer`")]
    pub fn foot_of_snapshot() -> crate::metadata::control::ControlRecord {
        crate::metadata::control::snapshot_footer()
    }
}

pub(crate) mod replication {
    #[deprecated(note = "use `FollowerFetch`")]
    pub type Fetched = crate::replication::FollowerFetch;

    #[deprecated(note = "use `IsrProposal`")]
    pub type Proposal = crate::replication::IsrProposal;

    #[deprecated(note = "use `ProposalOutcome`")]
    pub use crate::replication::ProposalOutcome as Verdict;
}

pub(crate) mod transactions {
    #[deprecated(note = "use `TicketReply`")]
    pub type Answer = crate::transactions::TicketReply;

    #[deprecated(note = "use `DescribedTransaction`")]
    pub type Described = crate::transactions::DescribedTransaction;

    #[deprecated(note = "use `ListedTransaction`")]
    pub type Listed = crate::transactions::ListedTransaction;

    #[deprecated(note = "use `DecidedTransaction`")]
    pub type Ended = crate::transactions::DecidedTransaction;
}

impl crate::access::Acls {
    #[deprecated(note = "use `contains_equivalent`")]
    pub fn says(&self, record: &protocol::messages::AccessControlEntryRecord) -> bool {
        Self::contains_equivalent(self, record)
    }
}

impl crate::access::AclFilter {
    #[deprecated(note = "use `matches`")]
    pub fn takes(&self, acl: &protocol::messages::AccessControlEntryRecord) -> bool {
        Self::matches(self, acl)
    }
}

impl crate::access::Principal {
    #[deprecated(note = "use `is_wildcard`")]
    pub fn is_everybody(&self) -> bool {
        Self::is_wildcard(self)
    }
}

impl crate::controller::AlterConfigs {
    #[deprecated(note = "use `prevalidate`")]
    pub fn screen(
        &self,
        image: &crate::metadata::Image,
        node_id: i32,
        statics: &crate::metadata::Overrides,
    ) -> crate::controller::Outcomes {
        Self::prevalidate(self, image, node_id, statics)
    }
}

impl<Key, Value> crate::groups::KeyedRecord<Key, Value> {
    #[deprecated(note = "use `put`")]
    pub fn now(key: Key, value: Value) -> Self {
        Self::put(key, value)
    }

    #[deprecated(note = "use `tombstone`")]
    pub fn gone(key: Key) -> Self {
        Self::tombstone(key)
    }
}

impl<Record, Reply> crate::machine::Decision<Record, Reply> {
    #[deprecated(note = "use `reply_only`")]
    pub fn answer(reply: Reply) -> Self {
        Self::reply_only(reply)
    }
}

impl crate::metadata::SecurityProtocol {
    #[deprecated(note = "use `uses_sasl`")]
    pub const fn wants_login(self) -> bool {
        Self::uses_sasl(self)
    }
}

impl crate::metadata::control::Quorum {
    #[deprecated(note = "use `apply`")]
    pub fn note(&mut self, key: &[u8], value: &[u8]) {
        Self::apply(self, key, value);
    }
}

impl crate::replication::Leadership {
    #[deprecated(note = "use `new`")]
    pub fn begin(partition: &crate::metadata::Partition, node_id: i32, end_offset: i64, now_ms: i64) -> Self {
        Self::new(partition, node_id, end_offset, now_ms)
    }

    #[deprecated(note = "use `apply_metadata`")]
    pub fn follow(&mut self, partition: &crate::metadata::Partition, now_ms: i64) {
        Self::apply_metadata(self, partition, now_ms);
    }

    #[deprecated(note = "use `isr_member_has_reached`")]
    pub fn has_at(&self, id: i32, offset: i64) -> bool {
        Self::isr_member_has_reached(self, id, offset)
    }

    #[deprecated(note = "use `has_min_isr`")]
    pub fn has_enough(&self, limits: crate::replication::Limits) -> bool {
        Self::has_min_isr(self, limits)
    }

    #[deprecated(note = "use `complete_proposal`")]
    pub fn conclude(
        &mut self,
        proposal: &crate::replication::IsrProposal,
        outcome: crate::replication::ProposalOutcome,
    ) {
        Self::complete_proposal(self, proposal, outcome);
    }
}

impl crate::replication::ProposalOutcome {
    #[deprecated(note = "use `from_error`")]
    pub fn of_error(error: protocol::error_code::ErrorCode) -> Option<Self> {
        Self::from_error(error)
    }
}
