//! AlterUserScramCredentials: adds and removes SCRAM credentials. Only the derived keys are stored, never the
//! password.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};
use sha2::{Digest, Sha256, Sha512};

use super::{ApiError, Controller, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;
const ITERATIONS_MIN: i32 = 4096;
const ITERATIONS_MAX: i32 = 16_384;

impl Controller {
    pub(crate) fn alter_user_scram_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Decision<MetadataRecord, AlterUserScramCredentialsResponse> {
        let mut outcomes: BTreeMap<&str, Result<MetadataRecord, ApiError>> = BTreeMap::new();
        let mut set_outcome = |user, outcome: Result<MetadataRecord, ApiError>| match outcomes.entry(user) {
            Entry::Vacant(place) => _ = place.insert(outcome),
            // Kafka: a user that was already rejected keeps its first error.
            Entry::Occupied(mut earlier) => {
                if earlier.get().is_ok() {
                    let message = "A user credential cannot be altered twice in the same request";
                    _ = earlier.insert(Err(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, message)));
                }
            }
        };
        for it in &request.deletions {
            set_outcome(&it.name, self.remove_credential(&it.name, it.mechanism));
        }
        for it in &request.upsertions {
            set_outcome(&it.name, credential(it));
        }
        let is_too_many = outcomes.len() > RECORDS_MAX;
        let (mut records, mut results) = (Vec::new(), Vec::new());
        for (user, mut outcome) in outcomes {
            if is_too_many {
                outcome = Err(ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS));
            }
            let rejected = outcome.map(|record| records.push(record)).err();
            let (code, error_message) = rejected.map_or((ErrorCode::NONE, None), |it| (it.code, it.message));
            let user = user.to_owned();
            results.push(AlterUserScramCredentialsResult { user, error_code: code.0, error_message });
        }
        Decision { records, reply: AlterUserScramCredentialsResponse { results, ..Default::default() } }
    }

    fn remove_credential(&self, name: &str, mechanism: i8) -> Result<MetadataRecord, ApiError> {
        check_user(name, mechanism)?;
        if !self.image.security.scram.contains_key(&(name.to_owned(), mechanism)) {
            let message = "Attempt to delete a user credential that does not exist";
            return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, message));
        }
        let record = RemoveUserScramCredentialRecord { name: name.to_owned(), mechanism };
        Ok(MetadataRecord::RemoveUserScramCredential(record))
    }
}

fn credential(it: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
    check_user(&it.name, it.mechanism)?;
    let unacceptable = |message: &str| Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, message));
    if it.iterations < ITERATIONS_MIN {
        return unacceptable("Too few iterations");
    }
    if it.iterations > ITERATIONS_MAX {
        return unacceptable("Too many iterations");
    }
    let (stored_key, server_key) = match it.mechanism {
        SHA_256 => keys::<Hmac<Sha256>, Sha256>(&it.salted_password),
        _ => keys::<Hmac<Sha512>, Sha512>(&it.salted_password),
    };
    Ok(MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: it.name.clone(),
        mechanism: it.mechanism,
        salt: it.salt.clone(),
        stored_key,
        server_key,
        iterations: it.iterations,
    }))
}

fn check_user(name: &str, mechanism: i8) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty"));
    }
    if !matches!(mechanism, SHA_256 | SHA_512) {
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism"));
    }
    Ok(())
}

/// RFC 5802, section 3: StoredKey and ServerKey of a salted password.
fn keys<M: Mac + KeyInit, D: Digest>(salted_password: &[u8]) -> (Bytes, Bytes) {
    let keyed = |message: &[u8]| {
        let mut mac =
            <M as KeyInit>::new_from_slice(salted_password).expect("HMAC accepts a key of any length");
        mac.update(message);
        mac.finalize().into_bytes()
    };
    let stored_key = D::digest(keyed(b"Client Key"));
    (Bytes::copy_from_slice(&stored_key), Bytes::copy_from_slice(&keyed(b"Server Key")))
}
