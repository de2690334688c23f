//! Every public path, field, variant and method of version 0.1.0 still compiles. Nothing here runs.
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
    items! { protocol:
        api_key crc32c error_code fetch frame ids leader_hint message messages partitioner primitives
        produce records throttle_time topic_key
    }
    items!(protocol::api_key: ApiKey);
    items! { protocol::api_key::ApiKey:
        Produce Fetch ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat
        LeaveGroup SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions CreateTopics DeleteTopics
        DeleteRecords InitProducerId OffsetForLeaderEpoch AddPartitionsToTxn AddOffsetsToTxn EndTxn
        WriteTxnMarkers TxnOffsetCommit DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs
        AlterReplicaLogDirs DescribeLogDirs SaslAuthenticate CreatePartitions CreateDelegationToken
        RenewDelegationToken ExpireDelegationToken DescribeDelegationToken DeleteGroups ElectLeaders
        IncrementalAlterConfigs AlterPartitionReassignments ListPartitionReassignments OffsetDelete
        DescribeClientQuotas AlterClientQuotas DescribeUserScramCredentials AlterUserScramCredentials Vote
        BeginQuorumEpoch EndQuorumEpoch DescribeQuorum AlterPartition UpdateFeatures Envelope FetchSnapshot
        DescribeCluster DescribeProducers BrokerRegistration BrokerHeartbeat UnregisterBroker
        DescribeTransactions ListTransactions AllocateProducerIds ConsumerGroupHeartbeat
        ConsumerGroupDescribe ControllerRegistration GetTelemetrySubscriptions PushTelemetry
        AssignReplicasToDirs ListConfigResources DescribeTopicPartitions ShareGroupHeartbeat
        ShareGroupDescribe ShareFetch ShareAcknowledge AddRaftVoter RemoveRaftVoter UpdateRaftVoter
        InitializeShareGroupState ReadShareGroupState WriteShareGroupState DeleteShareGroupState
        ReadShareGroupStateSummary StreamsGroupHeartbeat StreamsGroupDescribe DescribeShareGroupOffsets
        AlterShareGroupOffsets DeleteShareGroupOffsets StreamsGroupTopologyDescriptionUpdate
        UnregisterController
    }
    methods! { protocol::api_key::ApiKey:
        advertised_versions all as_i16 flexible_from from_i16 is_flexible is_for_broker is_for_controller
        name request_header_version response_header_version supports versions
    }
    items!(protocol::crc32c: crc32c);
    items!(protocol::error_code: ErrorCode);
    fields!(protocol::error_code::ErrorCode: 0);
    let _ = protocol::error_code::ErrorCode;
    methods! { protocol::error_code::ErrorCode:
        BROKER_ID_NOT_REGISTERED BROKER_NOT_AVAILABLE CLUSTER_AUTHORIZATION_FAILED CONCURRENT_TRANSACTIONS
        CONTROLLER_ID_NOT_REGISTERED COORDINATOR_LOAD_IN_PROGRESS COORDINATOR_NOT_AVAILABLE CORRUPT_MESSAGE
        DELEGATION_TOKEN_AUTHORIZATION_FAILED DELEGATION_TOKEN_AUTH_DISABLED DELEGATION_TOKEN_EXPIRED
        DELEGATION_TOKEN_NOT_FOUND DELEGATION_TOKEN_OWNER_MISMATCH DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
        DUPLICATE_BROKER_REGISTRATION DUPLICATE_RESOURCE DUPLICATE_SEQUENCE_NUMBER DUPLICATE_VOTER
        ELECTION_NOT_NEEDED ELIGIBLE_LEADERS_NOT_AVAILABLE FEATURE_UPDATE_FAILED FENCED_INSTANCE_ID
        FENCED_LEADER_EPOCH FENCED_MEMBER_EPOCH FENCED_STATE_EPOCH FETCH_SESSION_ID_NOT_FOUND
        FETCH_SESSION_TOPIC_ID_ERROR GROUP_AUTHORIZATION_FAILED GROUP_DELETION_FAILED GROUP_ID_NOT_FOUND
        GROUP_MAX_SIZE_REACHED GROUP_SUBSCRIBED_TO_TOPIC ILLEGAL_GENERATION ILLEGAL_SASL_STATE
        INCONSISTENT_CLUSTER_ID INCONSISTENT_GROUP_PROTOCOL INCONSISTENT_TOPIC_ID INCONSISTENT_VOTER_SET
        INELIGIBLE_REPLICA INVALID_COMMIT_OFFSET_SIZE INVALID_CONFIG INVALID_FETCH_SESSION_EPOCH
        INVALID_FETCH_SIZE INVALID_GROUP_ID INVALID_PARTITIONS INVALID_PRINCIPAL_TYPE INVALID_PRODUCER_EPOCH
        INVALID_PRODUCER_ID_MAPPING INVALID_RECORD INVALID_RECORD_STATE INVALID_REGISTRATION
        INVALID_REGULAR_EXPRESSION INVALID_REPLICATION_FACTOR INVALID_REPLICA_ASSIGNMENT INVALID_REQUEST
        INVALID_REQUIRED_ACKS INVALID_SESSION_TIMEOUT INVALID_SHARE_SESSION_EPOCH INVALID_TIMESTAMP
        INVALID_TOPIC_EXCEPTION INVALID_TRANSACTION_TIMEOUT INVALID_TXN_STATE INVALID_UPDATE_VERSION
        INVALID_VOTER_KEY KAFKA_STORAGE_ERROR LEADER_NOT_AVAILABLE LISTENER_NOT_FOUND LOG_DIR_NOT_FOUND
        MEMBER_ID_REQUIRED MESSAGE_TOO_LARGE MISMATCHED_ENDPOINT_TYPE NETWORK_EXCEPTION NEW_LEADER_ELECTED
        NONE NON_EMPTY_GROUP NOT_CONTROLLER NOT_COORDINATOR NOT_ENOUGH_REPLICAS
        NOT_ENOUGH_REPLICAS_AFTER_APPEND NOT_LEADER_OR_FOLLOWER NO_REASSIGNMENT_IN_PROGRESS
        OFFSET_METADATA_TOO_LARGE OFFSET_MOVED_TO_TIERED_STORAGE OFFSET_NOT_AVAILABLE OFFSET_OUT_OF_RANGE
        OPERATION_NOT_ATTEMPTED OUT_OF_ORDER_SEQUENCE_NUMBER POLICY_VIOLATION POSITION_OUT_OF_RANGE
        PREFERRED_LEADER_NOT_AVAILABLE PRINCIPAL_DESERIALIZATION_FAILURE PRODUCER_FENCED
        REASSIGNMENT_IN_PROGRESS REBALANCE_IN_PROGRESS REBOOTSTRAP_REQUIRED RECORD_LIST_TOO_LARGE
        REPLICA_NOT_AVAILABLE REQUEST_TIMED_OUT RESOURCE_NOT_FOUND SASL_AUTHENTICATION_FAILED
        SECURITY_DISABLED SHARE_SESSION_LIMIT_REACHED SHARE_SESSION_NOT_FOUND SNAPSHOT_NOT_FOUND
        STALE_BROKER_EPOCH STALE_CONTROLLER_EPOCH STALE_MEMBER_EPOCH STREAMS_INVALID_TOPOLOGY
        STREAMS_INVALID_TOPOLOGY_EPOCH STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED STREAMS_TOPOLOGY_FENCED
        TELEMETRY_TOO_LARGE THROTTLING_QUOTA_EXCEEDED TOPIC_ALREADY_EXISTS TOPIC_AUTHORIZATION_FAILED
        TOPIC_DELETION_DISABLED TRANSACTIONAL_ID_AUTHORIZATION_FAILED TRANSACTIONAL_ID_NOT_FOUND
        TRANSACTION_ABORTABLE TRANSACTION_COORDINATOR_FENCED UNACCEPTABLE_CREDENTIAL UNKNOWN_CONTROLLER_ID
        UNKNOWN_LEADER_EPOCH UNKNOWN_MEMBER_ID UNKNOWN_PRODUCER_ID UNKNOWN_SERVER_ERROR
        UNKNOWN_SUBSCRIPTION_ID UNKNOWN_TOPIC_ID UNKNOWN_TOPIC_OR_PARTITION UNRELEASED_INSTANCE_ID
        UNSTABLE_OFFSET_COMMIT UNSUPPORTED_ASSIGNOR UNSUPPORTED_COMPRESSION_TYPE UNSUPPORTED_ENDPOINT_TYPE
        UNSUPPORTED_FOR_MESSAGE_FORMAT UNSUPPORTED_SASL_MECHANISM UNSUPPORTED_VERSION VOTER_NOT_FOUND is_err
        is_none is_retriable known_name name
    }
    items! { protocol::fetch:
        AbortedTransaction AbortedTransactions EpochEndOffset FetchAnswer FetchPartition FetchPartitions
        FetchRequestView FetchResponseView FetchResponseWriter FetchTopic FetchTopics FetchedPartition
        FetchedPartitions FetchedTopic FetchedTopics ForgottenPartitions ForgottenTopic ForgottenTopics
        SnapshotId VERSIONS
    }
    fields!(protocol::fetch::AbortedTransaction: producer_id first_offset);
    fields!(protocol::fetch::EpochEndOffset: epoch end_offset);
    fields! { protocol::fetch::FetchAnswer<'_>:
        index error_code high_watermark last_stable_offset log_start_offset aborted_transactions
        preferred_read_replica diverging_epoch current_leader snapshot_id
    }
    methods!(protocol::fetch::FetchAnswer<'_>: error);
    fields! { protocol::fetch::FetchPartition:
        index current_leader_epoch fetch_offset last_fetched_epoch log_start_offset max_bytes
        replica_directory_id high_watermark
    }
    fields! { protocol::fetch::FetchRequestView<'_>:
        cluster_id replica_id replica_epoch max_wait_ms min_bytes max_bytes isolation_level session_id
        session_epoch rack_id partition_count forgotten_partition_count
    }
    methods!(protocol::fetch::FetchRequestView<'_>: forgotten_topics parse topics);
    fields! { protocol::fetch::FetchResponseView<'_>:
        throttle_time_ms error_code session_id partition_count records_bytes node_endpoints
    }
    methods!(protocol::fetch::FetchResponseView<'_>: parse topics);
    methods!(protocol::fetch::FetchResponseWriter: begin finish new records_bytes topic);
    fields!(protocol::fetch::FetchTopic<'_>: key partitions);
    fields! { protocol::fetch::FetchedPartition<'_>:
        index error_code high_watermark last_stable_offset log_start_offset aborted_transactions
        preferred_read_replica records records_at diverging_epoch current_leader snapshot_id
    }
    methods!(protocol::fetch::FetchedPartition<'_>: slice_of);
    fields!(protocol::fetch::FetchedTopic<'_>: key partitions);
    fields!(protocol::fetch::ForgottenTopic<'_>: key partitions);
    fields!(protocol::fetch::SnapshotId: end_offset epoch);
    items! { protocol::frame:
        FrameError FrameStart HeadError LENGTH_BYTES RequestHead begin_frame decode_response_head
        encode_response_head end_frame frame_len response_frame
    }
    items!(protocol::frame::FrameError: Negative TooLarge);
    items!(protocol::frame::HeadError: UnknownApi Malformed);
    fields!(protocol::frame::RequestHead<'_>: key version correlation_id client_id);
    methods!(protocol::frame::RequestHead<'_>: decode encode);
    items!(protocol::ids: NotAUuid Uuid);
    let _ = protocol::ids::NotAUuid;
    fields!(protocol::ids::Uuid: 0);
    let _ = protocol::ids::Uuid;
    methods!(protocol::ids::Uuid: ONE ZERO from_random from_u64_pair is_zero);
    items!(protocol::leader_hint: CurrentLeader NodeEndpoint);
    fields!(protocol::leader_hint::CurrentLeader: leader_id leader_epoch);
    fields!(protocol::leader_hint::NodeEndpoint<'_>: node_id host port rack);
    items!(protocol::message: Message);
    items! { protocol::messages:
        AbortTransactionRecord AbortedTxn AccessControlEntryRecord AddOffsetsToTxnRequest
        AddOffsetsToTxnResponse AddPartitionsToTxnRequest AddPartitionsToTxnResponse AddRaftVoterRequest
        AddRaftVoterResponse AllocateProducerIdsRequest AllocateProducerIdsResponse AlterClientQuotasRequest
        AlterClientQuotasResponse AlterConfigsRequest AlterConfigsResponse
        AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse AlterPartitionRequest
        AlterPartitionResponse AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse
        AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse AlterUserScramCredentialsRequest
        AlterUserScramCredentialsResponse ApiVersionsRequest ApiVersionsResponse AssignReplicasToDirsRequest
        AssignReplicasToDirsResponse BeginQuorumEpochRequest BeginQuorumEpochResponse BeginTransactionRecord
        BrokerHeartbeatRequest BrokerHeartbeatResponse BrokerRegistrationChangeRecord
        BrokerRegistrationRequest BrokerRegistrationResponse ClearElrRecord ClientQuotaRecord ConfigRecord
        ConsumerGroupCurrentMemberAssignmentKey ConsumerGroupCurrentMemberAssignmentValue
        ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse ConsumerGroupHeartbeatRequest
        ConsumerGroupHeartbeatResponse ConsumerGroupMemberMetadataKey ConsumerGroupMemberMetadataValue
        ConsumerGroupMetadataKey ConsumerGroupMetadataValue ConsumerGroupPartitionMetadataKey
        ConsumerGroupPartitionMetadataValue ConsumerGroupRegularExpressionKey
        ConsumerGroupRegularExpressionValue ConsumerGroupTargetAssignmentMemberKey
        ConsumerGroupTargetAssignmentMemberValue ConsumerGroupTargetAssignmentMetadataKey
        ConsumerGroupTargetAssignmentMetadataValue ConsumerProtocolAssignment ConsumerProtocolSubscription
        ControlRecordTypeSchema ControllerRegistrationRequest ControllerRegistrationResponse
        CreateAclsRequest CreateAclsResponse CreateDelegationTokenRequest CreateDelegationTokenResponse
        CreatePartitionsRequest CreatePartitionsResponse CreateTopicsRequest CreateTopicsResponse
        DefaultPrincipalData DelegationTokenRecord DeleteAclsRequest DeleteAclsResponse DeleteGroupsRequest
        DeleteGroupsResponse DeleteRecordsRequest DeleteRecordsResponse DeleteShareGroupOffsetsRequest
        DeleteShareGroupOffsetsResponse DeleteShareGroupStateRequest DeleteShareGroupStateResponse
        DeleteTopicsRequest DeleteTopicsResponse DescribeAclsRequest DescribeAclsResponse
        DescribeClientQuotasRequest DescribeClientQuotasResponse DescribeClusterRequest
        DescribeClusterResponse DescribeConfigsRequest DescribeConfigsResponse
        DescribeDelegationTokenRequest DescribeDelegationTokenResponse DescribeGroupsRequest
        DescribeGroupsResponse DescribeLogDirsRequest DescribeLogDirsResponse DescribeProducersRequest
        DescribeProducersResponse DescribeQuorumRequest DescribeQuorumResponse
        DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse DescribeTopicPartitionsRequest
        DescribeTopicPartitionsResponse DescribeTransactionsRequest DescribeTransactionsResponse
        DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse ElectLeadersRequest
        ElectLeadersResponse EndQuorumEpochRequest EndQuorumEpochResponse EndTransactionRecord EndTxnMarker
        EndTxnRequest EndTxnResponse EnvelopeRequest EnvelopeResponse ExpireDelegationTokenRequest
        ExpireDelegationTokenResponse FeatureLevelRecord FenceBrokerRecord FetchRequest FetchResponse
        FetchSnapshotRequest FetchSnapshotResponse FindCoordinatorRequest FindCoordinatorResponse
        GetTelemetrySubscriptionsRequest GetTelemetrySubscriptionsResponse GroupMetadataKey
        GroupMetadataValue HeartbeatRequest HeartbeatResponse IncrementalAlterConfigsRequest
        IncrementalAlterConfigsResponse InitProducerIdRequest InitProducerIdResponse
        InitializeShareGroupStateRequest InitializeShareGroupStateResponse JoinGroupRequest
        JoinGroupResponse KRaftVersionRecord LeaderChangeMessage LeaveGroupRequest LeaveGroupResponse
        LegacyOffsetCommitKey LegacyOffsetCommitValue ListConfigResourcesRequest ListConfigResourcesResponse
        ListGroupsRequest ListGroupsResponse ListOffsetsRequest ListOffsetsResponse
        ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse ListTransactionsRequest
        ListTransactionsResponse Message MetadataRequest MetadataResponse NoOpRecord OffsetCommitKey
        OffsetCommitRequest OffsetCommitResponse OffsetCommitValue OffsetDeleteRequest OffsetDeleteResponse
        OffsetFetchRequest OffsetFetchResponse OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse
        PartitionChangeRecord PartitionRecord ProduceRequest ProduceResponse ProducerIdsRecord
        ProducerSnapshot PushTelemetryRequest PushTelemetryResponse QuorumStateData
        ReadShareGroupStateRequest ReadShareGroupStateResponse ReadShareGroupStateSummaryRequest
        ReadShareGroupStateSummaryResponse RegisterBrokerRecord RegisterControllerRecord
        RemoteLogSegmentMetadataRecord RemoteLogSegmentMetadataSnapshotRecord
        RemoteLogSegmentMetadataUpdateRecord RemotePartitionDeleteMetadataRecord
        RemoveAccessControlEntryRecord RemoveDelegationTokenRecord RemoveRaftVoterRequest
        RemoveRaftVoterResponse RemoveTopicRecord RemoveUserScramCredentialRecord
        RenewDelegationTokenRequest RenewDelegationTokenResponse RequestHeader ResponseHeader
        SaslAuthenticateRequest SaslAuthenticateResponse SaslHandshakeRequest SaslHandshakeResponse
        ShareAcknowledgeRequest ShareAcknowledgeResponse ShareFetchRequest ShareFetchResponse
        ShareGroupCurrentMemberAssignmentKey ShareGroupCurrentMemberAssignmentValue
        ShareGroupDescribeRequest ShareGroupDescribeResponse ShareGroupHeartbeatRequest
        ShareGroupHeartbeatResponse ShareGroupMemberMetadataKey ShareGroupMemberMetadataValue
        ShareGroupMetadataKey ShareGroupMetadataValue ShareGroupStatePartitionMetadataKey
        ShareGroupStatePartitionMetadataValue ShareGroupTargetAssignmentMemberKey
        ShareGroupTargetAssignmentMemberValue ShareGroupTargetAssignmentMetadataKey
        ShareGroupTargetAssignmentMetadataValue ShareSnapshotKey ShareSnapshotValue ShareUpdateKey
        ShareUpdateValue SnapshotFooterRecord SnapshotHeaderRecord StreamsGroupCurrentMemberAssignmentKey
        StreamsGroupCurrentMemberAssignmentValue StreamsGroupDescribeRequest StreamsGroupDescribeResponse
        StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse StreamsGroupMemberMetadataKey
        StreamsGroupMemberMetadataValue StreamsGroupMetadataKey StreamsGroupMetadataValue
        StreamsGroupTargetAssignmentMemberKey StreamsGroupTargetAssignmentMemberValue
        StreamsGroupTargetAssignmentMetadataKey StreamsGroupTargetAssignmentMetadataValue
        StreamsGroupTopologyDescriptionUpdateRequest StreamsGroupTopologyDescriptionUpdateResponse
        StreamsGroupTopologyKey StreamsGroupTopologyValue SyncGroupRequest SyncGroupResponse TopicRecord
        TransactionLogKey TransactionLogValue TxnOffsetCommitRequest TxnOffsetCommitResponse
        UnfenceBrokerRecord UnregisterBrokerRecord UnregisterBrokerRequest UnregisterBrokerResponse
        UnregisterControllerRecord UnregisterControllerRequest UnregisterControllerResponse
        UpdateFeaturesRequest UpdateFeaturesResponse UpdateRaftVoterRequest UpdateRaftVoterResponse
        UserScramCredentialRecord VoteRequest VoteResponse VotersRecord WriteShareGroupStateRequest
        WriteShareGroupStateResponse WriteTxnMarkersRequest WriteTxnMarkersResponse ZkMigrationStateRecord
        abort_transaction_record aborted_txn access_control_entry_record add_offsets_to_txn_request
        add_offsets_to_txn_response add_partitions_to_txn_request add_partitions_to_txn_response
        add_raft_voter_request add_raft_voter_response allocate_producer_ids_request
        allocate_producer_ids_response alter_client_quotas_request alter_client_quotas_response
        alter_configs_request alter_configs_response alter_partition_reassignments_request
        alter_partition_reassignments_response alter_partition_request alter_partition_response
        alter_replica_log_dirs_request alter_replica_log_dirs_response alter_share_group_offsets_request
        alter_share_group_offsets_response alter_user_scram_credentials_request
        alter_user_scram_credentials_response api_versions_request api_versions_response
        assign_replicas_to_dirs_request assign_replicas_to_dirs_response begin_quorum_epoch_request
        begin_quorum_epoch_response begin_transaction_record broker_heartbeat_request
        broker_heartbeat_response broker_registration_change_record broker_registration_request
        broker_registration_response clear_elr_record client_quota_record config_record
        consumer_group_current_member_assignment_key consumer_group_current_member_assignment_value
        consumer_group_describe_request consumer_group_describe_response consumer_group_heartbeat_request
        consumer_group_heartbeat_response consumer_group_member_metadata_key
        consumer_group_member_metadata_value consumer_group_metadata_key consumer_group_metadata_value
        consumer_group_partition_metadata_key consumer_group_partition_metadata_value
        consumer_group_regular_expression_key consumer_group_regular_expression_value
        consumer_group_target_assignment_member_key consumer_group_target_assignment_member_value
        consumer_group_target_assignment_metadata_key consumer_group_target_assignment_metadata_value
        consumer_protocol_assignment consumer_protocol_subscription control_record_type_schema
        controller_registration_request controller_registration_response create_acls_request
        create_acls_response create_delegation_token_request create_delegation_token_response
        create_partitions_request create_partitions_response create_topics_request create_topics_response
        default_principal_data delegation_token_record delete_acls_request delete_acls_response
        delete_groups_request delete_groups_response delete_records_request delete_records_response
        delete_share_group_offsets_request delete_share_group_offsets_response
        delete_share_group_state_request delete_share_group_state_response delete_topics_request
        delete_topics_response describe_acls_request describe_acls_response describe_client_quotas_request
        describe_client_quotas_response describe_cluster_request describe_cluster_response
        describe_configs_request describe_configs_response describe_delegation_token_request
        describe_delegation_token_response describe_groups_request describe_groups_response
        describe_log_dirs_request describe_log_dirs_response describe_producers_request
        describe_producers_response describe_quorum_request describe_quorum_response
        describe_share_group_offsets_request describe_share_group_offsets_response
        describe_topic_partitions_request describe_topic_partitions_response describe_transactions_request
        describe_transactions_response describe_user_scram_credentials_request
        describe_user_scram_credentials_response elect_leaders_request elect_leaders_response
        end_quorum_epoch_request end_quorum_epoch_response end_transaction_record end_txn_marker
        end_txn_request end_txn_response envelope_request envelope_response expire_delegation_token_request
        expire_delegation_token_response feature_level_record fence_broker_record fetch_request
        fetch_response fetch_snapshot_request fetch_snapshot_response find_coordinator_request
        find_coordinator_response get_telemetry_subscriptions_request get_telemetry_subscriptions_response
        group_metadata_key group_metadata_value heartbeat_request heartbeat_response
        incremental_alter_configs_request incremental_alter_configs_response init_producer_id_request
        init_producer_id_response initialize_share_group_state_request initialize_share_group_state_response
        join_group_request join_group_response kraft_version_record leader_change_message
        leave_group_request leave_group_response legacy_offset_commit_key legacy_offset_commit_value
        list_config_resources_request list_config_resources_response list_groups_request
        list_groups_response list_offsets_request list_offsets_response list_partition_reassignments_request
        list_partition_reassignments_response list_transactions_request list_transactions_response
        metadata_request metadata_response no_op_record offset_commit_key offset_commit_request
        offset_commit_response offset_commit_value offset_delete_request offset_delete_response
        offset_fetch_request offset_fetch_response offset_for_leader_epoch_request
        offset_for_leader_epoch_response partition_change_record partition_record produce_request
        produce_response producer_ids_record producer_snapshot push_telemetry_request
        push_telemetry_response quorum_state_data read_share_group_state_request
        read_share_group_state_response read_share_group_state_summary_request
        read_share_group_state_summary_response register_broker_record register_controller_record
        remote_log_segment_metadata_record remote_log_segment_metadata_snapshot_record
        remote_log_segment_metadata_update_record remote_partition_delete_metadata_record
        remove_access_control_entry_record remove_delegation_token_record remove_raft_voter_request
        remove_raft_voter_response remove_topic_record remove_user_scram_credential_record
        renew_delegation_token_request renew_delegation_token_response request_header response_header
        sasl_authenticate_request sasl_authenticate_response sasl_handshake_request sasl_handshake_response
        share_acknowledge_request share_acknowledge_response share_fetch_request share_fetch_response
        share_group_current_member_assignment_key share_group_current_member_assignment_value
        share_group_describe_request share_group_describe_response share_group_heartbeat_request
        share_group_heartbeat_response share_group_member_metadata_key share_group_member_metadata_value
        share_group_metadata_key share_group_metadata_value share_group_state_partition_metadata_key
        share_group_state_partition_metadata_value share_group_target_assignment_member_key
        share_group_target_assignment_member_value share_group_target_assignment_metadata_key
        share_group_target_assignment_metadata_value share_snapshot_key share_snapshot_value
        share_update_key share_update_value snapshot_footer_record snapshot_header_record
        streams_group_current_member_assignment_key streams_group_current_member_assignment_value
        streams_group_describe_request streams_group_describe_response streams_group_heartbeat_request
        streams_group_heartbeat_response streams_group_member_metadata_key
        streams_group_member_metadata_value streams_group_metadata_key streams_group_metadata_value
        streams_group_target_assignment_member_key streams_group_target_assignment_member_value
        streams_group_target_assignment_metadata_key streams_group_target_assignment_metadata_value
        streams_group_topology_description_update_request streams_group_topology_description_update_response
        streams_group_topology_key streams_group_topology_value sync_group_request sync_group_response
        topic_record transaction_log_key transaction_log_value txn_offset_commit_request
        txn_offset_commit_response unfence_broker_record unregister_broker_record unregister_broker_request
        unregister_broker_response unregister_controller_record unregister_controller_request
        unregister_controller_response update_features_request update_features_response
        update_raft_voter_request update_raft_voter_response user_scram_credential_record vote_request
        vote_response voters_record write_share_group_state_request write_share_group_state_response
        write_txn_markers_request write_txn_markers_response zk_migration_state_record
    }
    items!(protocol::partitioner: java_hash murmur2 partition_of_coordinator partition_of_key);
    items!(protocol::primitives: DecodeError EncodeError Reader STRING_BYTES_MAX Writer);
    items!(protocol::primitives::DecodeError: Short Varint Null TooLong TooHeavy Version);
    items!(protocol::primitives::EncodeError: NoSuchField Null TooLong Version);
    methods! { protocol::primitives::Reader<'_>:
        array_len bool budget_left bytes bytes_in_place charge f64 i16 i32 i64 i8 is_present
        is_present_tagged new nullable_bytes nullable_string remaining rest skip skip_tags string
        string_bytes tag tag_count take u16 u32 u8 unsigned_varint unsigned_varlong uuid varint varlong
        with_budget
    }
    methods! { protocol::primitives::Writer:
        append_to array_len begin_tag bool bytes clear end_tag f64 i16 i32 i64 i8 into_bytes into_vec
        is_empty len new no_tags nullable_bytes nullable_string presence presence_tagged raw string u16 u32
        u8 unsigned_varint unsigned_varlong uuid varint varlong with_capacity written written_mut
    }
    items! { protocol::produce:
        ProduceAnswer ProducePartition ProducePartitions ProduceRequestView ProduceResponseWriter
        ProduceTopic ProduceTopics RecordErrorAnswer VERSIONS
    }
    fields! { protocol::produce::ProduceAnswer<'_>:
        index error_code base_offset log_append_time_ms log_start_offset record_errors error_message
        current_leader
    }
    methods!(protocol::produce::ProduceAnswer<'_>: error);
    fields!(protocol::produce::ProducePartition<'_>: index records records_at);
    methods!(protocol::produce::ProducePartition<'_>: slice_of);
    fields! { protocol::produce::ProduceRequestView<'_>:
        transactional_id acks timeout_ms partition_count records_bytes
    }
    methods!(protocol::produce::ProduceRequestView<'_>: parse topics);
    methods!(protocol::produce::ProduceResponseWriter<'_>: begin finish partition topic);
    fields!(protocol::produce::ProduceTopic<'_>: key partitions);
    fields!(protocol::produce::RecordErrorAnswer<'_>: batch_index message);
    items!(protocol::records: aborted batch builder compression control old outline produced record);
    items!(protocol::records::aborted: Aborted);
    methods!(protocol::records::aborted::Aborted: drops new);
    items! { protocol::records::batch:
        BatchError BatchHeader BatchView Batches HEADER_BYTES LENGTH_OVERHEAD_BYTES MAGIC NO_PRODUCER_EPOCH
        NO_PRODUCER_ID NO_SEQUENCE NO_TIMESTAMP batches crc next_len sequence_after set_max_timestamp stamp
    }
    items!(protocol::records::batch::BatchError: TooShort BadLength BadMagic BadMessage BadCrc);
    fields! { protocol::records::batch::BatchHeader:
        base_offset leader_epoch codec log_append_time transactional control delete_horizon
        last_offset_delta base_timestamp max_timestamp producer_id producer_epoch base_sequence count
    }
    methods!(protocol::records::batch::BatchHeader: of write);
    methods! { protocol::records::batch::BatchView<'_>:
        attributes base_offset base_sequence base_timestamp batch_len bytes codec count crc
        delete_horizon_ms has_delete_horizon has_log_append_time has_producer_id is_control is_transactional
        last_offset last_offset_delta last_sequence leader_epoch magic max_timestamp next_offset offset_of
        outlines parse producer_epoch producer_id records records_bytes timestamp_of verify_crc
    }
    methods!(protocol::records::batch::Batches<'_>: rest);
    items!(protocol::records::builder: BatchBuilder BatchFull);
    methods! { protocol::records::builder::BatchBuilder:
        append append_record build count is_empty new uncompressed_bytes with_level
    }
    let _ = protocol::records::builder::BatchFull;
    items!(protocol::records::compression: Codec DecompressError Decompressor compress decompress);
    items!(protocol::records::compression::Codec: None Gzip Snappy Lz4 Zstd);
    methods!(protocol::records::compression::Codec: ALL from_attributes from_name name);
    items!(protocol::records::compression::DecompressError: Corrupt TooLarge WindowTooLarge);
    methods!(protocol::records::compression::Decompressor: decompress new);
    items!(protocol::records::control: ControlRecord control_batch end_transaction only_record);
    items! { protocol::records::control::ControlRecord:
        Abort Commit LeaderChange SnapshotHeader SnapshotFooter KRaftVersion KRaftVoters Unknown
    }
    methods!(protocol::records::control::ControlRecord: decode key kind value);
    items!(protocol::records::old: Entry entries entry_len);
    methods!(protocol::records::old::Entry<'_>: batch codec_bits crc magic parse stored);
    items!(protocol::records::outline: Outlines);
    items!(protocol::records::produced: RecordFault RecordRefusal Refusal Rules accept only_batch);
    items!(protocol::records::produced::RecordFault: NoKey Timestamp LogAppendTime);
    fields!(protocol::records::produced::RecordRefusal: index reason);
    items! { protocol::records::produced::Refusal:
        Batch MoreThanOneBatch ZstdTooEarly UnknownCodec BaseOffset TooLarge Count Control Sequence
        Malformed Records
    }
    methods!(protocol::records::produced::Refusal: error_code records);
    fields! { protocol::records::produced::Rules:
        log_append_time compacted message_bytes_max timestamp_before_max_ms timestamp_after_max_ms codec
        level record_bytes_max unpacked_bytes_max
    }
    items!(protocol::records::record: Header Headers Record RecordError Records records);
    fields!(protocol::records::record::Header<'_>: key value);
    methods!(protocol::records::record::Header<'_>: key_text);
    fields!(protocol::records::record::Record<'_>: attributes timestamp_delta offset_delta key value);
    methods!(protocol::records::record::Record<'_>: headers len);
    items! { protocol::records::record::RecordError:
        BadCodec Decompress BadCount TooShort BadVarint BadLength BadHeader Trailing TooLong
    }
    items!(protocol::throttle_time: read write);
    items!(protocol::topic_key: TopicKey);
    items!(protocol::topic_key::TopicKey: Name Id);
    methods!(protocol::topic_key::TopicKey<'_>: id name);
}

// Generic methods cannot be named without their argument types.

fn fetch_response_writer_partition(
    it: &mut protocol::fetch::FetchResponseWriter,
    answer: &protocol::fetch::FetchAnswer<'_>,
    records: impl IntoIterator<Item = bytes::Bytes>,
) {
    let _ = <protocol::fetch::FetchResponseWriter>::partition(it, answer, records);
}

fn request_head_frame<'a, M: protocol::messages::Message>(
    it: &protocol::frame::RequestHead<'a>,
    request: &M,
) {
    let _ = <protocol::frame::RequestHead<'a>>::frame::<M>(it, request);
}

fn reader_array<'a, T>(
    it: &mut protocol::primitives::Reader<'a>,
    flexible: bool,
    element_bytes_min: usize,
    element: impl FnMut(&mut protocol::primitives::Reader<'a>) -> Result<T, protocol::primitives::DecodeError>,
) {
    let _ = <protocol::primitives::Reader<'a>>::array::<T>(it, flexible, element_bytes_min, element);
}

fn reader_nullable_array<'a, T>(
    it: &mut protocol::primitives::Reader<'a>,
    flexible: bool,
    element_bytes_min: usize,
    element: impl FnMut(&mut protocol::primitives::Reader<'a>) -> Result<T, protocol::primitives::DecodeError>,
) {
    let _ = <protocol::primitives::Reader<'a>>::nullable_array::<T>(it, flexible, element_bytes_min, element);
}

fn reader_vec<'a, T>(it: &mut protocol::primitives::Reader<'a>, len: usize) {
    let _ = <protocol::primitives::Reader<'a>>::vec::<T>(it, len);
}

fn batch_builder_append_at<'h>(
    it: &mut protocol::records::builder::BatchBuilder,
    offset_delta: i32,
    timestamp: i64,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl ExactSizeIterator<Item = protocol::records::record::Header<'h>> + Clone,
) {
    let _ = <protocol::records::builder::BatchBuilder>::append_at(
        it,
        offset_delta,
        timestamp,
        key,
        value,
        headers,
    );
}
