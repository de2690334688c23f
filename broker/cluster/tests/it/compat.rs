//! Released public paths, fields, variants and methods still compile. Nothing here runs.
#![allow(deprecated, unused, clippy::all, clippy::too_many_lines, reason = "only names the released items")]

macro_rules! items {
    ($($parent:ident)::+: $($name:ident)*) => { use $($parent)::+::{$($name as _),*}; };
}

macro_rules! fields {
    ($type:ty: $($name:tt)*) => { let _ = |it: $type| { $(let _ = &it.$name;)* }; };
}

macro_rules! methods {
    ($type:ty: $($name:ident)*) => { $(let _ = <$type>::$name;)* };
}

#[rustfmt::skip]
fn names() {
    items! { cluster:
        access client_metrics controller data_dirs group_settings groups live_settings machine metadata
        quota replication setting topic_settings transactions
    }
    items! { cluster::access:
        ANY AclFilter Acls Asker Authorizer CLUSTER_NAME CertificateNames KerberosNames MATCH Network
        Operation PatternType PermissionType Principal Resource ResourceType Rule WILDCARD
    }
    methods!(cluster::access::AclFilter: has_known_entry has_known_pattern is_known takes);
    methods!(cluster::access::Acls: get is_empty iter len says);
    fields!(cluster::access::Asker<'_>: principal address);
    fields!(cluster::access::Authorizer: super_users allow_everyone_if_no_acl_found);
    methods!(cluster::access::Authorizer: allows_any decide super_users);
    methods!(cluster::access::CertificateNames: parse user);
    methods!(cluster::access::KerberosNames: parse user);
    methods!(cluster::access::Network: parse);
    items! { cluster::access::Operation:
        All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs
        IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit
    }
    methods!(cluster::access::Operation: ALL code from_code name);
    items!(cluster::access::PatternType: Literal Prefixed);
    methods!(cluster::access::PatternType: ALL code from_code name);
    items!(cluster::access::PermissionType: Deny Allow);
    methods!(cluster::access::PermissionType: ALL code from_code name);
    fields!(cluster::access::Principal: kind name);
    methods!(cluster::access::Principal: anonymous is_anonymous is_everybody is_user);
    fields!(cluster::access::Resource<'_>: kind name);
    methods!(cluster::access::Resource<'_>: CLUSTER group topic transactional_id);
    items!(cluster::access::ResourceType: Topic Group Cluster TransactionalId DelegationToken User);
    methods!(cluster::access::ResourceType: ALL code from_code name operations);
    items!(cluster::access::Rule: SuperUser Allowed Denied DefaultAllow DefaultDeny);
    methods!(cluster::access::Rule: allows describe);
    items! { cluster::client_metrics:
        CLIENT_METRICS_SETTINGS Client INTERVALS_MS Subscription Wanted find hash interval_ms wanted
    }
    fields! { cluster::client_metrics::Client:
        instance_id id software_name software_version source_address source_port
    }
    methods!(cluster::client_metrics::Subscription: of);
    fields!(cluster::client_metrics::Wanted: subscription_id metrics interval_ms);
    items! { cluster::controller:
        AllocateProducerIds AlterConfigs Altered Change Command Controller CreateAcls CreateDelegationToken
        CreatePartitions CreateTopics DeleteTopics Outcomes PRODUCER_IDS_PER_BLOCK RECORDS_MAX Refused
        RegisterBroker RenewDelegationToken Reply Settings StartLeaderEpoch TakeDirsOffline UnfenceBroker
        UpdateFeatures invalid_topic_name is_internal_topic operation
    }
    fields!(cluster::controller::AllocateProducerIds: broker_id broker_epoch);
    fields!(cluster::controller::AlterConfigs: resources validate_only);
    methods!(cluster::controller::AlterConfigs: screen);
    fields!(cluster::controller::Altered: kind name changes replaces_all);
    fields!(cluster::controller::Change: name operation value);
    items! { cluster::controller::Command:
        CreateTopics DeleteTopics CreatePartitions RegisterBroker UnfenceBroker StartLeaderEpoch
        TakeDirsOffline AllocateProducerIds AlterConfigs AssignReplicasToDirs AlterPartitionReassignments
        ElectLeaders UpdateFeatures UnregisterBroker UnregisterController AlterClientQuotas
        AlterUserScramCredentials CreateAcls DeleteAcls CreateDelegationToken RenewDelegationToken
        RemoveExpiredTokens
    }
    methods! { cluster::controller::Controller:
        allocate_producer_ids alter_client_quotas alter_configs alter_partition_reassignments
        alter_user_scram_credentials apply assign_replicas_to_dirs create_acls create_delegation_token
        create_partitions create_topics decide delete_acls delete_topics elect_leaders image into_image
        register_broker remove_expired_tokens renew_delegation_token replay start_leader_epoch
        take_dirs_offline unfence_broker unregister_broker unregister_controller update_features
    }
    fields!(cluster::controller::CreateAcls: request ids);
    fields! { cluster::controller::CreateDelegationToken:
        owner requester renewers id now_ms max_lifetime_ms lifetime_ms
    }
    fields!(cluster::controller::CreatePartitions: request random);
    fields!(cluster::controller::CreateTopics: request topic_ids random);
    methods!(cluster::controller::CreateTopics: with_defaults);
    fields!(cluster::controller::DeleteTopics: request version);
    fields!(cluster::controller::Refused: code message);
    fields!(cluster::controller::RegisterBroker: request epoch session_is_valid);
    fields!(cluster::controller::RenewDelegationToken: id by now_ms lifetime_ms);
    items! { cluster::controller::Reply:
        CreateTopics DeleteTopics CreatePartitions RegisterBroker UnfenceBroker StartLeaderEpoch
        TakeDirsOffline AllocateProducerIds AlterConfigs AssignReplicasToDirs AlterPartitionReassignments
        ElectLeaders UpdateFeatures UnregisterBroker UnregisterController AlterClientQuotas
        AlterUserScramCredentials CreateAcls DeleteAcls CreateDelegationToken RenewDelegationToken
        RemoveExpiredTokens
    }
    fields! { cluster::controller::Settings:
        node_id num_partitions default_replication_factor delete_topic_enable statics
    }
    fields!(cluster::controller::StartLeaderEpoch: broker_id broker_epoch topic_id partition);
    fields!(cluster::controller::TakeDirsOffline: broker_id broker_epoch log_dirs);
    fields!(cluster::controller::UnfenceBroker: broker_id broker_epoch new_leader_epochs);
    fields!(cluster::controller::UpdateFeatures: request kraft_version);
    items!(cluster::controller::operation: APPEND DELETE SET SUBTRACT);
    items! { cluster::data_dirs:
        Assignment DataDir Folder Judgement MetadataLog Owner judge metadata_log unclear
    }
    fields!(cluster::data_dirs::Assignment: topic_id partition directory);
    fields!(cluster::data_dirs::DataDir: path id fresh_id has_metadata_log was_used folders copies);
    fields!(cluster::data_dirs::Folder: topic partition owner);
    fields!(cluster::data_dirs::Judgement: ids missing assignments offline unowned arrived replaced);
    items!(cluster::data_dirs::MetadataLog: Found New);
    items!(cluster::data_dirs::Owner: Unread Unknown Topic);
    items!(cluster::group_settings: GROUP_SETTINGS GroupSetting bounds check check_default find is_refused);
    fields!(cluster::group_settings::GroupSetting: setting synonyms is_internal);
    items! { cluster::groups:
        Answer Asked Bounds Client Command CommittedOffset ConsumerTimes Counts FetchOffsets GroupRecord
        GroupSettings Groups MigrationPolicy RecordError Reply Said Tally TransactionalCommit assignment
        assignor consumer_protocol metadata_hash subscription
    }
    fields!(cluster::groups::Bounds: assignment_interval_ms heartbeat_interval_ms session_timeout_ms);
    fields!(cluster::groups::Client: id host principal);
    items! { cluster::groups::Command:
        JoinGroup SyncGroup Heartbeat LeaveGroup ConsumerGroupHeartbeat OffsetCommit TxnOffsetCommit
        OffsetFetch OffsetDelete ListGroups DescribeGroup DescribeConsumerGroup DeleteGroup TopicsDeleted
        Tick
    }
    fields!(cluster::groups::CommittedOffset<'_>: group topic partition offset);
    fields!(cluster::groups::ConsumerTimes: heartbeat_interval_ms session_timeout_ms);
    fields!(cluster::groups::Counts: groups members offsets tally);
    fields!(cluster::groups::FetchOffsets: group require_stable);
    items! { cluster::groups::GroupRecord:
        OffsetCommit GroupMetadata ConsumerGroupMetadata ConsumerGroupPartitionMetadata ConsumerGroupMember
        TargetAssignmentEpoch TargetAssignment CurrentAssignment RegularExpression
    }
    methods!(cluster::groups::GroupRecord: from_bytes to_bytes);
    fields! { cluster::groups::GroupSettings:
        node_id serves_consumer_protocol initial_rebalance_delay_ms min_session_timeout_ms
        max_session_timeout_ms max_size consumer_assignors consumer_assignment_interval_ms
        consumer_heartbeat_interval_ms consumer_session_timeout_ms consumer_max_size
        consumer_migration_policy consumer_regex_refresh_interval_ms offsets_retention_ms
        offsets_retention_check_interval_ms offset_metadata_max consumer_bounds authorizer
    }
    methods!(cluster::groups::GroupSettings: assignment_interval_ms consumer_times);
    methods!(cluster::groups::Groups: committed counts);
    items!(cluster::groups::MigrationPolicy: Disabled Upgrade Downgrade Bidirectional);
    methods!(cluster::groups::MigrationPolicy: allows_downgrade allows_upgrade);
    items!(cluster::groups::RecordError: Kind Message);
    items! { cluster::groups::Reply:
        JoinGroup SyncGroup Heartbeat LeaveGroup ConsumerGroupHeartbeat OffsetCommit TxnOffsetCommit
        OffsetFetch OffsetDelete ListGroups DescribeGroup DescribeConsumerGroup DeleteGroup
    }
    fields!(cluster::groups::Tally: classic_rebalances consumer_rebalances offsets_expired offsets_deleted);
    fields!(cluster::groups::TransactionalCommit: producer offsets);
    items!(cluster::groups::assignment: Assignment);
    methods!(cluster::groups::assignment::Assignment: contains is_empty iter of partition_count);
    items!(cluster::groups::assignor: Assignor Subscriber TopicSize);
    items!(cluster::groups::assignor::Assignor: Uniform Range);
    methods!(cluster::groups::assignor::Assignor: assign from_name name);
    fields!(cluster::groups::assignor::Subscriber<'_>: member_id instance_id topics has);
    items! { cluster::groups::consumer_protocol:
        PROTOCOL_TYPE assignment_bytes parse_assignment parse_subscription version_of
    }
    items!(cluster::groups::metadata_hash: of_hashes of_topic);
    items!(cluster::groups::subscription: NotAPattern TopicPattern);
    fields!(cluster::groups::subscription::NotAPattern: 0);
    let _ = cluster::groups::subscription::NotAPattern;
    methods!(cluster::groups::subscription::TopicPattern: matches parse topics);
    items! { cluster::live_settings:
        ASSIGNMENT_INTERVAL_MS DEDUPE_BUFFER_SIZE LISTENER_PREFIX LIVE_SETTINGS check find key_setting own
    }
    items!(cluster::machine: Answer Decision KeyValue Machine Moment ProducerEpoch Ticket Timestamp Uptime);
    fields!(cluster::machine::KeyValue: key value);
    fields!(cluster::machine::Moment: wall uptime);
    fields!(cluster::machine::ProducerEpoch: producer_id epoch);
    fields!(cluster::machine::Ticket: 0);
    let _ = cluster::machine::Ticket;
    fields!(cluster::machine::Timestamp: 0);
    let _ = cluster::machine::Timestamp;
    fields!(cluster::machine::Uptime: 0);
    let _ = cluster::machine::Uptime;
    items! { cluster::metadata:
        ApplyError Broker Brokers CompressionType Configs Described Endpoint Image Layers
        METADATA_VERSION_MAX METADATA_VERSION_MIN MetadataRecord NO_LEADER Overrides Partition RecordError
        ResourceKind Security SecurityProtocol Source TimestampType Topic TopicConfig Topics bootstrap
        brokers configs control features metadata_version record security topic_config topics
    }
    fields!(cluster::metadata::ApplyError: offset reason);
    fields! { cluster::metadata::Broker:
        id epoch incarnation_id endpoints features rack is_fenced is_in_controlled_shutdown log_dirs
        cordoned_log_dirs
    }
    methods! { cluster::metadata::Broker:
        endpoint has_online_dir has_replica has_uncordoned_dir is_active to_record
    }
    items!(cluster::metadata::Brokers: InPlace Heap);
    methods!(cluster::metadata::Brokers: IN_PLACE one);
    items!(cluster::metadata::CompressionType: Producer Uncompressed Gzip Snappy Lz4 Zstd);
    methods!(cluster::metadata::Configs: iter names of);
    fields!(cluster::metadata::Described: name value source kind is_sensitive is_read_only synonyms doc);
    fields!(cluster::metadata::Endpoint: listener host port protocol);
    fields! { cluster::metadata::Image:
        cluster_id offset features brokers controllers topics configs next_producer_id security
    }
    methods! { cluster::metadata::Image:
        apply changes_to feature group_layers is_in_transaction is_online metadata_version names_directories
        records topic_config topic_layers
    }
    fields!(cluster::metadata::Layers<'_>: own own_source broker all_brokers statics);
    methods! { cluster::metadata::Layers<'_>:
        describe_client_metrics describe_group describe_topic of_broker resolve resolve_group
    }
    items! { cluster::metadata::MetadataRecord:
        RegisterBroker UnregisterBroker Topic Partition Config PartitionChange FenceBroker UnfenceBroker
        RemoveTopic DelegationToken UserScramCredential FeatureLevel ClientQuota ProducerIds
        BrokerRegistrationChange AccessControlEntry RemoveAccessControlEntry NoOp ZkMigrationState
        RemoveUserScramCredential BeginTransaction EndTransaction AbortTransaction RemoveDelegationToken
        RegisterController ClearElr UnregisterController
    }
    methods!(cluster::metadata::MetadataRecord: from_bytes lower_to to_bytes to_bytes_of);
    methods!(cluster::metadata::Overrides: get is_empty iter len remove set);
    fields! { cluster::metadata::Partition:
        index leader leader_epoch partition_epoch recovery replicas isr directories
    }
    methods! { cluster::metadata::Partition:
        adding_replicas directory_of elr is_being_reassigned last_known_elr removing_replicas to_record
    }
    items!(cluster::metadata::RecordError: Frame Kind Message Garbage);
    items!(cluster::metadata::ResourceKind: Topic Broker BrokerLogger ClientMetrics Group);
    methods!(cluster::metadata::ResourceKind: ALL code from_code);
    fields!(cluster::metadata::Security: acls scram tokens quotas);
    items!(cluster::metadata::SecurityProtocol: Plaintext Ssl SaslPlaintext SaslSsl);
    methods!(cluster::metadata::SecurityProtocol: ALL code from_code from_name is_encrypted name wants_login);
    items! { cluster::metadata::Source:
        Topic DynamicBroker DynamicDefault Static Default BrokerLogger ClientMetrics Group
    }
    methods!(cluster::metadata::Source: code);
    items!(cluster::metadata::TimestampType: CreateTime LogAppendTime);
    fields!(cluster::metadata::Topic: name id);
    methods!(cluster::metadata::Topic: partition partitions);
    fields! { cluster::metadata::TopicConfig:
        segment_bytes segment_ms segment_jitter_ms segment_index_bytes flush_messages flush_ms
        retention_bytes retention_ms max_message_bytes max_decompressed_message_bytes index_interval_bytes
        delete_retention_ms min_compaction_lag_ms max_compaction_lag_ms file_delete_delay_ms
        min_cleanable_dirty_ratio cleanup_delete cleanup_compact unclean_leader_election_enable
        min_insync_replicas compression_type compression_gzip_level compression_lz4_level
        compression_zstd_level preallocate message_timestamp_type message_timestamp_before_max_ms
        message_timestamp_after_max_ms
    }
    methods!(cluster::metadata::TopicConfig: resolve);
    methods!(cluster::metadata::Topics: by_id by_name from is_empty iter len partition_count replicas_in);
    items!(cluster::metadata::bootstrap: of records register_controller);
    items!(cluster::metadata::brokers: Broker Endpoint SecurityProtocol);
    items! { cluster::metadata::configs:
        Configs Described DescribedSynonym Layers Overrides ResourceKind Source
    }
    fields!(cluster::metadata::configs::DescribedSynonym: name value source);
    items! { cluster::metadata::control:
        ControlRecord KRAFT_VERSION Quorum Voter foot_of_snapshot head_of_log head_of_snapshot leader_change
    }
    fields!(cluster::metadata::control::ControlRecord: key value);
    methods!(cluster::metadata::control::Quorum: level moved names_voters note of);
    fields!(cluster::metadata::control::Voter: id directory_id endpoints);
    items! { cluster::metadata::features:
        ELIGIBLE_LEADER_REPLICAS FEATURES Feature KRAFT_VERSION METADATA_VERSION level_record supported
    }
    fields!(cluster::metadata::features::Feature: name min max initial);
    items!(cluster::metadata::metadata_version: METADATA_VERSION_MAX METADATA_VERSION_MIN);
    items!(cluster::metadata::record: MetadataRecord RecordError);
    items!(cluster::metadata::security: QuotaEntity Security);
    items!(cluster::metadata::topic_config: CompressionType TimestampType TopicConfig);
    items! { cluster::metadata::topics:
        Brokers LeaderRecovery NO_LEADER NO_LEADER_CHANGE Partition Topic Topics directory
    }
    items!(cluster::metadata::topics::LeaderRecovery: Recovered Recovering);
    methods!(cluster::metadata::topics::LeaderRecovery: code);
    items!(cluster::metadata::topics::directory: LOST MIGRATING RESERVED UNASSIGNED in_repair is_reserved);
    items! { cluster::quota:
        CONNECTION_CREATION_RATE Holder Limit Mutations QuotaType Rate TokenBucket Window address_limit
        are_set find
    }
    fields!(cluster::quota::Holder: user client_id);
    fields!(cluster::quota::Limit: holder rate);
    methods!(cluster::quota::Mutations: into_bucket limited throttle_time_ms unlimited);
    items!(cluster::quota::QuotaType: Produce Fetch Request ControllerMutation);
    methods!(cluster::quota::QuotaType: ALL key name);
    methods!(cluster::quota::Rate: count is_idle take take_if_within);
    methods!(cluster::quota::TokenBucket: is_full_at new refill);
    fields!(cluster::quota::Window: samples sample_ms);
    methods!(cluster::quota::Window: volume);
    items!(cluster::replication: Fetched Leadership Limits Proposal Verdict);
    fields!(cluster::replication::Fetched: replica_id broker_epoch offset log_start_offset);
    fields!(cluster::replication::Leadership: leader_epoch partition_epoch);
    methods! { cluster::replication::Leadership:
        begin conclude epoch_start fetched follow has_at has_enough has_replica is_alone isr shrink
    }
    fields!(cluster::replication::Limits: isr_min lag_max_ms);
    fields!(cluster::replication::Proposal: leader_epoch partition_epoch isr);
    items!(cluster::replication::Verdict: Taken Refused Overtaken);
    methods!(cluster::replication::Verdict: of_error);
    items!(cluster::setting: Default Importance Invalid Kind Setting Standing Valid Value address_limits);
    items!(cluster::setting::Default: Text Null Required);
    items!(cluster::setting::Importance: High Medium Low);
    fields!(cluster::setting::Invalid: 0);
    let _ = cluster::setting::Invalid;
    items!(cluster::setting::Kind: Boolean String Int Short Long Double List Class Password);
    methods!(cluster::setting::Kind: code is_sensitive name);
    fields!(cluster::setting::Setting: name kind default valid importance standing doc);
    methods!(cluster::setting::Setting: default_text default_value parse);
    items!(cluster::setting::Standing: Honoured Accepted NotYet);
    items! { cluster::setting::Valid:
        Any AtLeast Between UpTo GzipLevel OneOf OneOfAnyCase NonEmptyString Elements RepeatedElements
        ElementsOneOf ThrottledReplicas AddressLimits OffsetReset
    }
    items!(cluster::setting::Value: Boolean Integer Double Text List);
    methods!(cluster::setting::Value: as_bool as_f64 as_i64 as_list as_text);
    items!(cluster::topic_settings: Synonym TOPIC_SETTINGS TopicSetting changeable_default find);
    fields!(cluster::topic_settings::Synonym: name factor default);
    fields!(cluster::topic_settings::TopicSetting: setting is_internal synonyms);
    items! { cluster::transactions:
        AddPartitions Answer ClientVersion Command Counts Described EndTxn Ended InitProducerId ListFilter
        Listed Markers Partitions Reply Tally Transaction TransactionRecord TransactionSettings
        TransactionState Transactions
    }
    fields!(cluster::transactions::AddPartitions: id producer partitions client_version);
    items!(cluster::transactions::ClientVersion: KeepsEpoch RaisesEpoch);
    items! { cluster::transactions::Command:
        InitProducerId AddPartitions VerifyPartitions EndTxn Describe List NextMarkers MarkersWritten Tick
    }
    fields!(cluster::transactions::Counts: ids open ending tally);
    fields!(cluster::transactions::EndTxn: id producer is_commit client_version fresh_producer_id);
    fields!(cluster::transactions::Ended: id producer);
    fields!(cluster::transactions::InitProducerId: id timeout_ms expected fresh_producer_id);
    fields!(cluster::transactions::ListFilter: states is_of_unknown_states producer_ids duration_ms);
    fields!(cluster::transactions::Listed: id producer_id state);
    fields!(cluster::transactions::Markers: ended is_commit client_version partitions);
    items! { cluster::transactions::Reply:
        NeedsProducerId InitProducerId AddPartitions VerifyPartitions EndTxn Describe List NextMarkers
        MarkersWritten
    }
    fields!(cluster::transactions::Tally: committed aborted timed_out);
    fields! { cluster::transactions::Transaction:
        producer_id previous_producer_id next_producer_id epoch timeout_ms state partitions started_ms
        updated_ms client_version
    }
    fields!(cluster::transactions::TransactionRecord: id version value);
    methods!(cluster::transactions::TransactionRecord: from_bytes to_bytes);
    fields! { cluster::transactions::TransactionSettings:
        max_timeout_ms abort_interval_ms id_expiration_ms expiry_interval_ms
    }
    items! { cluster::transactions::TransactionState:
        Empty Ongoing PrepareCommit PrepareAbort CompleteCommit CompleteAbort
    }
    methods!(cluster::transactions::TransactionState: is_name name);
    methods!(cluster::transactions::Transactions: counts);
}

/// The quorum, share partitions and settings, as of version 0.2.0.
#[rustfmt::skip]
fn later_names() {
    items! { cluster::client_metrics:
        CLIENT_METRICS_SETTINGS Client ClientSubscription INTERVALS_MS Subscription find hash interval_ms
        subscription_for
    }
    items! { cluster::group_settings:
        DeadLetterQueue GROUP_SETTINGS GroupDefaults GroupSetting OffsetReset ShareGroupConfig
        StreamsGroupConfig bounds check check_default find unsupported_value_error
    }
    fields!(cluster::group_settings::DeadLetterQueue: topic copies_records);
    fields! { cluster::group_settings::GroupDefaults:
        share_max_size share_max_sessions share_initialize_retry_interval_ms streams_max_size
        serves_streams_protocol
    }
    methods!(cluster::group_settings::GroupDefaults: new);
    fields!(cluster::group_settings::GroupSetting: setting synonyms is_internal);
    items!(cluster::group_settings::OffsetReset: Latest Earliest ByDuration);
    fields! { cluster::group_settings::ShareGroupConfig:
        session_timeout_ms heartbeat_interval_ms assignment_interval_ms record_lock_duration_ms
        delivery_count_limit max_record_locks offset_reset is_read_committed allows_renewal
        dead_letter_queue drops_dead_letters
    }
    methods!(cluster::group_settings::ShareGroupConfig: is_enabled of);
    fields! { cluster::group_settings::StreamsGroupConfig:
        session_timeout_ms heartbeat_interval_ms assignment_interval_ms initial_rebalance_delay_ms
        num_standby_replicas acceptable_recovery_lag task_offset_interval_ms rack_aware_assignment_tags
    }
    methods!(cluster::group_settings::StreamsGroupConfig: is_enabled of);
    items! { cluster::live_settings:
        ALL_LOG_DIRS ASSIGNMENT_INTERVAL_MS CORDONED CORDONED_LOG_DIRS DEAD_LETTER_AUTO_CREATE
        DEAD_LETTER_PREFIX DEDUPE_BUFFER_SIZE LISTENER_PREFIX LIVE_SETTINGS check find key_setting
        listener_limit own per_broker_only split_listener without_effect
    }
    items! { cluster::quorum:
        Address BatchId Channel Effect Election Input Lane Leadership LogIndex Now OTHER_HISTORY_ADVICE
        ProposeError Quorum RecentBatches RecordsRead Recovered ReplicaKey ReplicaStatus Request Response
        Role SendError Settings SnapshotId SnapshotRead Status Timeouts Token
    }
    fields!(cluster::quorum::Address: host port);
    fields!(cluster::quorum::BatchId: base_offset end_offset epoch previous_epoch crc);
    methods!(cluster::quorum::BatchId: of);
    fields!(cluster::quorum::Channel: address lane);
    items! { cluster::quorum::Effect:
        PersistElection Truncate Append WriteSnapshot Send Respond RespondWithRecords RespondWithSnapshot
        Proposed Commit LeadershipChanged Warn
    }
    fields!(cluster::quorum::Election: epoch leader_id voted);
    items! { cluster::quorum::Input:
        Tick Request Response Propose UpgradeVersion Appended SnapshotWritten SnapshotInstalled WriteFailed
        SnapshotTaken LogTrimmed Shutdown
    }
    items!(cluster::quorum::Lane: Election Fetch Membership);
    fields!(cluster::quorum::Leadership: role epoch leader_id);
    methods! { cluster::quorum::LogIndex:
        end_offset kraft_version last_epoch new push set_committed set_incomplete voters
    }
    fields!(cluster::quorum::Now: monotonic_ms wall_ms);
    items!(cluster::quorum::ProposeError: NotLeader OffsetTaken WriteFailed Invalid);
    methods! { cluster::quorum::Quorum:
        check_snapshot current_as_of_ms deadline_ms end_offset established_epoch has_handed_over
        high_watermark is_incomplete is_sole_voter kraft_version last_committed leader_address leadership
        new status step verified_leader_address voters
    }
    methods!(cluster::quorum::RecentBatches: commit compare last_committed push sample truncate);
    fields!(cluster::quorum::RecordsRead: offset bytes_max);
    methods!(cluster::quorum::RecordsRead: into_response);
    fields!(cluster::quorum::Recovered: election log takes_over);
    fields!(cluster::quorum::ReplicaKey: id directory_id);
    methods!(cluster::quorum::ReplicaKey: names);
    fields!(cluster::quorum::ReplicaStatus: key end_offset last_fetch_wall_ms last_caught_up_wall_ms);
    items! { cluster::quorum::Request:
        Vote BeginQuorumEpoch EndQuorumEpoch Fetch FetchSnapshot DescribeQuorum AddRaftVoter RemoveRaftVoter
        UpdateRaftVoter ApiVersions
    }
    items! { cluster::quorum::Response:
        Vote BeginQuorumEpoch EndQuorumEpoch Fetch FetchSnapshot DescribeQuorum AddRaftVoter RemoveRaftVoter
        UpdateRaftVoter ApiVersions
    }
    methods!(cluster::quorum::Response: for_version);
    items!(cluster::quorum::Role: Unattached Prospective Candidate Leader Follower Resigned);
    items!(cluster::quorum::SendError: Refused Unsupported Failed);
    fields! { cluster::quorum::Settings:
        cluster_id local listener endpoints static_voters bootstrap auto_join timeouts fetch_bytes_max seed
    }
    fields!(cluster::quorum::SnapshotId: end_offset epoch);
    fields!(cluster::quorum::SnapshotRead: id position bytes_max);
    methods!(cluster::quorum::SnapshotRead: into_response);
    fields! { cluster::quorum::Status:
        leadership is_voter voted end_offset last_epoch high_watermark kraft_version voters observers
        has_uncommitted_voter_change
    }
    fields! { cluster::quorum::Timeouts:
        fetch_ms election_ms election_backoff_max_ms request_ms retry_backoff_ms
    }
    items! { cluster::setting:
        Default Importance InvalidValue Kind Setting SupportLevel Validator Value address_limits
        has_reference
    }
    items! { cluster::share_partition:
        Acknowledgements AcquireLimits AcquireMode AcquiredRange Cause DeadLetterRange LogBatch PendingWrite
        SessionId SharePartition Tally Version
    }
    methods!(cluster::share_partition::Acknowledgements: is_empty);
    fields!(cluster::share_partition::AcquireLimits: mode records_max range_len);
    items!(cluster::share_partition::AcquireMode: BatchOptimized RecordLimit);
    methods!(cluster::share_partition::AcquireMode: from_code);
    fields!(cluster::share_partition::AcquiredRange: offsets delivery_count);
    items!(cluster::share_partition::Cause: Rejected DeliveryLimit);
    fields!(cluster::share_partition::DeadLetterRange: first_offset last_offset delivery_count cause);
    fields!(cluster::share_partition::LogBatch: offsets is_skipped);
    fields!(cluster::share_partition::SessionId: 0);
    methods! { cluster::share_partition::SharePartition:
        acknowledge acquire acquire_more complete_dead_letters complete_write continues dead_letters
        end_offset expire_locks in_flight is_last_delivery_next is_start_stored is_stored load needs_write
        next_expiry next_read next_write release_session request_write skip_deleted start_offset take_tally
    }
    fields! { cluster::share_partition::Tally:
        deliveries redeliveries accepted discarded expired_locks dead_letters dead_letter_failures deleted
    }
    methods!(cluster::share_partition::Tally: add);
    items!(cluster::tiering_settings: SYSTEM_ENABLE TOPIC_ENABLE TieringSettings check_defaults is_tiered);
    fields! { cluster::tiering_settings::TieringSettings:
        is_enabled is_copy_disabled deletes_on_disable local_retention_ms local_retention_bytes copy_lag_ms
        copy_lag_bytes
    }
    methods!(cluster::tiering_settings::TieringSettings: resolve);
    items! { cluster::topic_settings:
        ACCEPTS_DEAD_LETTERS CompressionType KEY_VALIDATION RECORD_NAME_STRATEGY Synonym TOPIC_NAME_STRATEGY
        TOPIC_RECORD_NAME_STRATEGY TimestampType TopicSetting VALUE_VALIDATION ValidationSettings
        WRITE_CACHING dynamic_default find
    }
    items!(cluster::units: Unit parse_byte_rate parse_bytes parse_duration to_plain_value to_plain_value_of);
    items!(cluster::units::Unit: Bytes BytesPerSecond Microseconds Milliseconds Seconds Minutes Hours);
    methods!(cluster::units::Unit: of);
}

// Generic methods cannot be named without their argument types.

fn principal_user(name: impl Into<Box<str>>) {
    let _ = <cluster::access::Principal>::user(name);
}

fn controller_new(cluster_id: impl Into<String>, settings: cluster::controller::Settings) {
    let _ = <cluster::controller::Controller>::new(cluster_id, settings);
}

fn refused_new(code: protocol::error_code::ErrorCode, message: impl Into<String>) {
    let _ = <cluster::controller::Refused>::new(code, message);
}

fn said_gone<Key, Value>(key: Key) {
    let _ = <cluster::groups::Said<Key, Value>>::gone(key);
}

fn said_now<Key, Value>(key: Key, value: Value) {
    let _ = <cluster::groups::Said<Key, Value>>::now(key, value);
}

fn decision_answer<Record, Reply>(reply: Reply) {
    let _ = <cluster::machine::Decision<Record, Reply>>::answer(reply);
}

fn decision_map<Record, Reply, To>(
    it: cluster::machine::Decision<Record, Reply>,
    reply: impl FnOnce(Reply) -> To,
) {
    let _ = <cluster::machine::Decision<Record, Reply>>::map::<To>(it, reply);
}

fn image_new(cluster_id: impl Into<String>) {
    let _ = <cluster::metadata::Image>::new(cluster_id);
}

fn leadership_expand(
    it: &mut cluster::replication::Leadership,
    replica_id: i32,
    high_watermark: i64,
    may_join: impl Fn(i32, i64) -> bool,
) {
    let _ = <cluster::replication::Leadership>::expand(it, replica_id, high_watermark, may_join);
}

fn leadership_high_watermark(
    it: &cluster::replication::Leadership,
    high_watermark: i64,
    leader_end: i64,
    limits: cluster::replication::Limits,
    now_ms: i64,
    may_join: impl Fn(i32, i64) -> bool,
) {
    let _ = <cluster::replication::Leadership>::high_watermark(
        it,
        high_watermark,
        leader_end,
        limits,
        now_ms,
        may_join,
    );
}

fn leadership_low_watermark(
    it: &cluster::replication::Leadership,
    leader_start: i64,
    is_there: impl Fn(i32) -> bool,
) {
    let _ = <cluster::replication::Leadership>::low_watermark(it, leader_start, is_there);
}

fn acknowledgements_parse(batches: Vec<(i64, i64, &[i8])>, may_renew: bool) {
    let _ = <cluster::share_partition::Acknowledgements>::parse(batches, may_renew);
}
