//! RenewDelegationToken and ExpireDelegationToken: change a token's expiry time or remove the token.

use protocol::error_code::ErrorCode;
use protocol::messages::{DelegationTokenRecord, RemoveDelegationTokenRecord};

use super::{ApiError, Controller, reject};
use crate::access::Principal;
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

#[derive(Clone, Debug)]
pub struct RenewDelegationToken {
    pub id: String,
    pub by: Principal,
    pub now_ms: i64,
    /// The new lifetime, counted from now. A negative value expires the token immediately.
    pub lifetime_ms: i64,
}

impl Controller {
    /// Replies with the token's new expiry time.
    pub(crate) fn renew_delegation_token(
        &self,
        it: &RenewDelegationToken,
    ) -> Decision<MetadataRecord, Result<i64, ApiError>> {
        let token = match self.live_token(it) {
            Ok(token) => token,
            Err(code) => return reject(ApiError::from_code(code)),
        };
        if it.lifetime_ms < 0 {
            let removal = RemoveDelegationTokenRecord { token_id: it.id.clone() };
            // Kafka: replies with the requested negative value.
            let records = vec![MetadataRecord::RemoveDelegationToken(removal)];
            return Decision { records, reply: Ok(it.lifetime_ms) };
        }
        let expiration_timestamp = token.max_timestamp.min(it.now_ms.saturating_add(it.lifetime_ms));
        let renewed = DelegationTokenRecord { expiration_timestamp, ..token.clone() };
        Decision { records: vec![MetadataRecord::DelegationToken(renewed)], reply: Ok(expiration_timestamp) }
    }

    fn live_token(&self, it: &RenewDelegationToken) -> Result<&DelegationTokenRecord, ErrorCode> {
        let token = self.image.security.tokens.get(&it.id).ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?;
        if token.max_timestamp.min(token.expiration_timestamp) < it.now_ms {
            return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
        }
        let by = it.by.to_string();
        let is_allowed = token.owner == by || token.renewers.contains(&by);
        if is_allowed { Ok(token) } else { Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH) }
    }

    /// Removes the tokens that expired before `now_ms`.
    pub(crate) fn remove_expired_tokens(&self, now_ms: i64) -> Decision<MetadataRecord, ()> {
        let tokens = self.image.security.tokens.values();
        let expired = tokens.filter(|it| it.max_timestamp.min(it.expiration_timestamp) < now_ms);
        let removal = |it: &DelegationTokenRecord| {
            let token_id = it.token_id.clone();
            MetadataRecord::RemoveDelegationToken(RemoveDelegationTokenRecord { token_id })
        };
        Decision { records: expired.map(removal).take(super::RECORDS_MAX).collect(), reply: () }
    }
}
