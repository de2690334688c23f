//! Creates, lists, renews and expires delegation tokens.

use bytes::Bytes;
use cluster::access::Principal;
use protocol::messages::create_delegation_token_request::CreatableRenewers;
use protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use protocol::messages::*;

use super::Target;
use crate::Client;
use crate::error::ClientError;

impl Client {
    /// Creates a token for `owner`, or for the caller. A lifetime of -1 means the broker's maximum.
    pub fn create_token(
        &mut self,
        owner: Option<&Principal>,
        renewers: &[Principal],
        max_lifetime_ms: i64,
    ) -> Result<DescribedDelegationToken, ClientError> {
        let renewer = |it: &Principal| CreatableRenewers {
            principal_type: it.kind.to_string(),
            principal_name: it.name.to_string(),
        };
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some(owner.map(|it| it.kind.to_string()).unwrap_or_default()),
            owner_principal_name: Some(owner.map(|it| it.name.to_string()).unwrap_or_default()),
            renewers: renewers.iter().map(renewer).collect(),
            max_lifetime_ms,
        };
        let created: CreateDelegationTokenResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(created.error_code, None, || "cannot create a delegation token".to_owned())?;
        let renewers = request.renewers.into_iter().map(|it| DescribedDelegationTokenRenewer {
            principal_type: it.principal_type,
            principal_name: it.principal_name,
        });
        Ok(DescribedDelegationToken {
            principal_type: created.principal_type,
            principal_name: created.principal_name,
            token_requester_principal_type: created.token_requester_principal_type,
            token_requester_principal_name: created.token_requester_principal_name,
            issue_timestamp: created.issue_timestamp_ms,
            expiry_timestamp: created.expiry_timestamp_ms,
            max_timestamp: created.max_timestamp_ms,
            token_id: created.token_id,
            hmac: created.hmac,
            renewers: renewers.collect(),
        })
    }

    /// Returns the tokens that the caller may describe, oldest first.
    pub fn tokens(&mut self) -> Result<Vec<DescribedDelegationToken>, ClientError> {
        let request = DescribeDelegationTokenRequest { owners: None };
        let mut response: DescribeDelegationTokenResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cannot list the delegation tokens".to_owned())?;
        response.tokens.sort_by_key(|token| token.issue_timestamp);
        Ok(response.tokens)
    }

    /// Returns the new expiry time. A period of -1 means the broker's default.
    pub fn renew_token(&mut self, hmac: &Bytes, renew_period_ms: i64) -> Result<i64, ClientError> {
        let request = RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms };
        let response: RenewDelegationTokenResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cannot renew the delegation token".to_owned())?;
        Ok(response.expiry_timestamp_ms)
    }

    /// Returns the new expiry time. A period of -1 deletes the token immediately.
    pub fn expire_token(&mut self, hmac: &Bytes, expiry_time_period_ms: i64) -> Result<i64, ClientError> {
        let request = ExpireDelegationTokenRequest { hmac: hmac.clone(), expiry_time_period_ms };
        let response: ExpireDelegationTokenResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cannot expire the delegation token".to_owned())?;
        Ok(response.expiry_timestamp_ms)
    }
}
