//! Describes and alters the SCRAM credentials of users.

use std::num::NonZeroU32;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::describe_user_scram_credentials_request::UserName;
use protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use rustix::rand::{GetRandomFlags, getrandom};
use security::sasl::scram::{Hash, salt, salted_password};

use super::Target;
use crate::Client;
use crate::error::ClientError;

impl Client {
    pub fn users(&mut self) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
        self.describe_users(None)
    }

    pub fn user(&mut self, name: &str) -> Result<DescribeUserScramCredentialsResult, ClientError> {
        let found = self.describe_users(Some(vec![UserName { name: name.to_owned() }]))?;
        let missing = || ClientError::Rejected {
            what: format!("user {name}"),
            code: ErrorCode::RESOURCE_NOT_FOUND,
            message: None,
        };
        found.into_iter().next().ok_or_else(missing)
    }

    fn describe_users(
        &mut self,
        users: Option<Vec<UserName>>,
    ) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users };
        let response: DescribeUserScramCredentialsResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, response.error_message.as_deref(), || "users".to_owned())?;
        for it in &response.results {
            let what = || format!("user {}", it.user);
            ClientError::check(it.error_code, it.error_message.as_deref(), what)?;
        }
        Ok(response.results)
    }

    /// Sets a user's SCRAM credential. Only the salted password is sent to the broker.
    pub fn set_password(
        &mut self,
        name: &str,
        hash: Hash,
        password: &str,
        iterations: NonZeroU32,
    ) -> Result<(), ClientError> {
        let mut random = [0; _];
        getrandom(&mut random, GetRandomFlags::empty())
            .expect("getrandom does not fail once Linux has booted");
        let salt = salt(random);
        let salted_password = salted_password(hash, password, &salt, iterations);
        let upsertion = ScramCredentialUpsertion {
            name: name.to_owned(),
            mechanism: hash.code(),
            iterations: iterations.get().cast_signed(),
            salt,
            salted_password: Bytes::from(salted_password),
        };
        let upsertions = vec![upsertion];
        self.alter_user(&AlterUserScramCredentialsRequest { upsertions, ..Default::default() })
    }

    pub fn remove_password(&mut self, name: &str, mechanism: i8) -> Result<(), ClientError> {
        let deletions = vec![ScramCredentialDeletion { name: name.to_owned(), mechanism }];
        self.alter_user(&AlterUserScramCredentialsRequest { deletions, ..Default::default() })
    }

    fn alter_user(&mut self, request: &AlterUserScramCredentialsRequest) -> Result<(), ClientError> {
        let response: AlterUserScramCredentialsResponse = self.request(Target::Any, request, i16::MAX)?;
        for it in &response.results {
            let what = || format!("user {}", it.user);
            ClientError::check(it.error_code, it.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
