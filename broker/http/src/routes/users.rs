//! The users that have SCRAM credentials.

use std::num::NonZeroU32;

use client::Client;
use schemars::JsonSchema;
use security::sasl::Mechanism;
use security::sasl::scram::{Hash, ITERATIONS_MIN};
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{Page, Paging};
use crate::route::{Empty, Route};

const MECHANISMS: [(Mechanism, Hash); 2] =
    [(Mechanism::ScramSha256, Hash::Sha256), (Mechanism::ScramSha512, Hash::Sha512)];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/users", "The users that have SCRAM credentials", list),
        Route::post(
            "/v1/users",
            "Create a user or change its password, for both SCRAM mechanisms",
            set_password,
        ),
        Route::delete("/v1/users", "Delete a user's credentials; its ACLs and quotas remain", delete),
    ]
}

#[derive(Serialize, JsonSchema)]
struct ScramUser {
    name: String,
    mechanisms: Vec<&'static str>,
}

fn list(caller: &mut Caller<'_>, paging: Paging) -> Result<Page<ScramUser>, ApiError> {
    let users =
        caller.client.retry(Client::users)?.into_iter().filter(|it| paging.matches(&it.user)).map(|it| {
            let has = |hash: Hash| it.credential_infos.iter().any(|info| info.mechanism == hash.code());
            let mechanisms =
                MECHANISMS.iter().filter(|(_, hash)| has(*hash)).map(|(it, _)| it.name()).collect();
            ScramUser { name: it.user, mechanisms }
        });
    let mut users: Vec<_> = users.collect();
    paging.sort(&mut users, &[("name", |a, b| a.name.cmp(&b.name))])?;
    paging.page(users)
}

#[derive(Deserialize, JsonSchema)]
struct NewPassword {
    name: String,
    password: String,
}

fn set_password(caller: &mut Caller<'_>, params: NewPassword) -> Result<Empty, ApiError> {
    let NewPassword { name, password } = params;
    if password.is_empty() {
        return Err(ApiError::bad_request("the password is empty"));
    }
    let iterations = NonZeroU32::new(ITERATIONS_MIN).expect("the minimum is positive");
    for (_, hash) in MECHANISMS {
        caller.client.retry(|client| client.set_password(&name, hash, &password, iterations))?;
    }
    Ok(Empty {})
}

#[derive(Deserialize, JsonSchema)]
struct UserName {
    name: String,
}

fn delete(caller: &mut Caller<'_>, UserName { name }: UserName) -> Result<Empty, ApiError> {
    for credential in caller.client.retry(|client| client.user(&name))?.credential_infos {
        caller.client.retry(|client| client.remove_password(&name, credential.mechanism))?;
    }
    Ok(Empty {})
}
