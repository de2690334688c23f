//! CreateDelegationToken: issues a token that a client can authenticate with instead of a password.

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::DelegationTokenRecord;

use super::{ApiError, Controller, reject};
use crate::access::Principal;
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

/// The request must already be authorized.
#[derive(Clone, Debug)]
pub struct CreateDelegationToken {
    pub owner: Principal,
    pub requester: Principal,
    pub renewers: Vec<Principal>,
    /// A new random token id.
    pub id: Uuid,
    pub now_ms: i64,
    /// The maximum lifetime with renewals. `lifetime_ms` is the lifetime without them.
    pub max_lifetime_ms: i64,
    pub lifetime_ms: i64,
}

/// The metadata version (Kafka 3.6) that introduced delegation token records.
const TOKENS_SINCE: i16 = 14;

impl Controller {
    pub(crate) fn create_delegation_token(
        &self,
        command: &CreateDelegationToken,
    ) -> Decision<MetadataRecord, Result<DelegationTokenRecord, ApiError>> {
        if self.image.metadata_version() < TOKENS_SINCE {
            return reject(ApiError::from_code(ErrorCode::UNSUPPORTED_VERSION));
        }
        if !command.renewers.iter().all(Principal::is_user) {
            return reject(ApiError::from_code(ErrorCode::INVALID_PRINCIPAL_TYPE));
        }
        let max_timestamp = command.now_ms.saturating_add(command.max_lifetime_ms);
        let token = DelegationTokenRecord {
            owner: command.owner.to_string(),
            requester: command.requester.to_string(),
            renewers: command.renewers.iter().map(ToString::to_string).collect(),
            issue_timestamp: command.now_ms,
            max_timestamp,
            expiration_timestamp: max_timestamp.min(command.now_ms.saturating_add(command.lifetime_ms)),
            token_id: command.id.to_string(),
        };
        Decision { records: vec![MetadataRecord::DelegationToken(token.clone())], reply: Ok(token) }
    }
}
