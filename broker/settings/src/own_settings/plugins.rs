//! The settings that Kafka passes to its plug-ins for tiered storage: Aiven's storage manager, and its own
//! metadata manager.

use super::{OwnSetting, node};
use crate::setting::Default::{self, Null, Text};
use crate::setting::Importance::Medium;
use crate::setting::Kind::{self, Boolean, Int, Long, Password, Short, String};
use crate::setting::SupportLevel::Honoured;
use crate::setting::Validator::{self, Any, AtLeast};
use crate::table::table;

table! {
    PLUGIN_SETTINGS: OwnSetting;
    plugin("rsm.config.storage.backend.class", String, Null, Any,
        "The class name of Aiven's `S3Storage` or `FileSystemStorage`. If it is not set, any `storage.s3.` \
         or `storage.aws.` setting selects S3.");
    plugin("rsm.config.storage.root", String, Null, Any,
        "The directory store's root, which must exist and be shared by all brokers. A single node outside \
         the container image defaults to its first data directory's name plus `-tier`, if that is on the same disk.")
        => RSM_CONFIG_STORAGE_ROOT: Option<String>;
    plugin("rsm.config.key.prefix", String, Null, Any,
        "Precedes every object's key, as in `prod/`. Each cluster in a bucket needs its own.");
    plugin("rsm.config.storage.s3.bucket.name", String, Null, Any,
        "The bucket, which must exist.");
    plugin("rsm.config.storage.s3.region", String, Null, Any,
        "The bucket's region; `us-east-1` if only an endpoint is set.");
    plugin("rsm.config.storage.s3.endpoint.url", String, Null, Any,
        "The URL of a store other than Amazon S3.");
    plugin("rsm.config.storage.s3.path.style.access.enabled", Boolean, Null, Any,
        "Whether the bucket is in a URL's path instead of its host; true if only an endpoint is set.");
    plugin("rsm.config.storage.s3.storage.class", String, Null, Any,
        "The storage class of new objects, such as `STANDARD_IA`.");
    plugin("rsm.config.storage.s3.sse.algorithm", String, Null, Any,
        "The server-side encryption of new objects: `AES256`, `aws:kms` or `aws:kms:dsse`. Aiven's plug-in \
         does not have it.");
    plugin("rsm.config.storage.s3.sse.kms.key.id", String, Null, Any,
        "The id, alias or ARN of the KMS key for new objects. It implies `aws:kms`.");
    plugin("rsm.config.storage.s3.multipart.upload.part.size", Int, Text("8388608"), AtLeast(5 << 20),
        "The size of the parts in which a segment is uploaded.");
    plugin("rsm.config.storage.s3.api.call.attempt.timeout", Long, Text("30000"), AtLeast(1),
        "The timeout of one request to the store, in milliseconds.");
    plugin("rsm.config.storage.s3.api.call.timeout", Long, Null, AtLeast(1),
        "The timeout of a request with its retries, in milliseconds; by default twice that of one attempt.");
    plugin("rsm.config.storage.s3.ca.file", String, Null, Any,
        "A PEM file with the certificates to trust instead of the system's. Aiven's plug-in does not have \
         it.");
    plugin("rsm.config.storage.aws.certificate.check.enabled", Boolean, Text("true"), Any,
        "Whether the store's certificate is verified.");
    plugin("rsm.config.storage.aws.access.key.id", Password, Null, Any,
        "The id of a static access key.");
    plugin("rsm.config.storage.aws.secret.access.key", Password, Null, Any,
        "The secret of a static access key.");
    plugin("rsm.config.storage.aws.session.token", Password, Null, Any,
        "The session token of a temporary access key.");
    plugin("rsm.config.storage.aws.credentials.file", String, Null, Any,
        "A file with the access key, which can be replaced while the broker runs.");
    plugin("rsm.config.storage.aws.credentials.provider.class", String, Null, Any,
        "Takes credentials from the environment, the instance's role, the container's or a web identity. \
         There is no default.");
    plugin("rsm.config.chunk.size", Int, Text("4194304"), AtLeast(1),
        "The size of the ranges in which segments are downloaded and cached.") => RSM_CONFIG_CHUNK_SIZE: usize;
    plugin("rsm.config.fetch.chunk.cache.class", String, Null, Any,
        "With `DiskChunkCache`, downloaded records are also cached on a disk. The cache's size then applies to \
         that, and the memory has the default size.") => RSM_CONFIG_FETCH_CHUNK_CACHE_CLASS: Option<String>;
    plugin("rsm.config.fetch.chunk.cache.path", String, Null, Any,
        "The directory of a `DiskChunkCache`, for this broker alone.") => RSM_CONFIG_FETCH_CHUNK_CACHE_PATH: Option<String>;
    plugin("rsm.config.fetch.chunk.cache.retention.ms", Long, Text("600000"), AtLeast(-1),
        "How long a `DiskChunkCache` keeps a chunk after its last use. -1 is no limit.")
        => RSM_CONFIG_FETCH_CHUNK_CACHE_RETENTION_MS: i64;
    plugin("rsm.config.fetch.chunk.cache.size", Long, Text("268435456"), AtLeast(-1),
        "Memory for downloaded records, divided among the cores. If not set or -1, at most an eighth of \
         `memory_bytes`.") => RSM_CONFIG_FETCH_CHUNK_CACHE_SIZE: i64;
    plugin("rsm.config.fetch.chunk.cache.prefetch.max.size", Int, Text("33554432"), AtLeast(0),
        "How many bytes are downloaded ahead of a reader.") => RSM_CONFIG_FETCH_CHUNK_CACHE_PREFETCH_MAX_SIZE: usize;
    plugin("rsm.config.fetch.indexes.cache.size", Long, Text("67108864"), AtLeast(-1),
        "Memory for the indexes of remote segments, divided among the cores. If not set or -1, at most a \
         sixteenth of `memory_bytes`.")
        => RSM_CONFIG_FETCH_INDEXES_CACHE_SIZE: i64;
    plugin("rsm.config.upload.rate.limit.bytes.per.second", Long, Null, AtLeast(1),
        "Like `remote.log.manager.copy.max.bytes.per.second`. The lower one applies.")
        => RSM_CONFIG_UPLOAD_RATE_LIMIT_BYTES_PER_SECOND: Option<i64>;
    plugin("rsm.config.compression.enabled", Boolean, Text("false"), Any,
        "Must be false. Batches keep their producer's compression.");
    plugin("rsm.config.encryption.enabled", Boolean, Text("false"), Any,
        "Must be false. Use the bucket's own encryption.");
    plugin("rsm.config.segment.format", String, Text("kafka"), Any,
        "Must be `kafka`.");
    plugin("rlmm.config.remote.log.metadata.topic.num.partitions", Int, Text("50"), AtLeast(1),
        "The partition count of `__remote_log_metadata`. It must not change once the topic exists.")
        => RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_NUM_PARTITIONS: i32;
    plugin("rlmm.config.remote.log.metadata.topic.replication.factor", Short, Text("3"), AtLeast(1),
        "Its replication factor. If it is not set, a smaller cluster uses less if its offsets topic does.")
        => RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR: i32;
    plugin("rlmm.config.remote.log.metadata.topic.min.isr", Short, Text("2"), AtLeast(1),
        "Its `min.insync.replicas`.") => RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_MIN_ISR: usize;
}

const fn plugin(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    doc: &'static str,
) -> OwnSetting {
    node(name, kind, default, valid, Medium, Honoured, doc)
}
