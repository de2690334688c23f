//! Writes a new cluster's bootstrap metadata snapshot, with its first voters and with SCRAM users that can
//! authenticate from the first start.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and write plain files")]

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::num::NonZeroU32;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cli::failure::Failure;
use cluster::metadata::MetadataRecord;
use protocol::messages::UserScramCredentialRecord;
use rustix::rand::{GetRandomFlags, getrandom};
use security::sasl::scram::{Credential, Hash, ITERATIONS_MIN, salt};
use server::metadata::snapshot::BOOTSTRAP_SNAPSHOT;
use server::startup::initial_quorum::InitialQuorum;
use storage::format::METADATA_LOG;

use crate::process::data_dirs::OWNER_ONLY;

/// A user from `--add-scram`, such as `SCRAM-SHA-256=[name=alice,password=secret]`.
#[derive(Clone)]
pub(crate) struct User {
    name: String,
    hash: Hash,
    credential: Credential,
}

const ITERATIONS_MAX: u32 = 16_384;

/// Parses the values of `--add-scram`, instead of clap, whose error message would echo the password.
pub(crate) fn users(texts: &[String]) -> Result<Vec<User>, Failure> {
    texts.iter().map(|text| user(text).map_err(|why| Failure::usage(format!("--add-scram: {why}")))).collect()
}

fn user(text: &str) -> Result<User, String> {
    let mut random = [0; _];
    getrandom(&mut random, GetRandomFlags::empty()).map_err(|error| error.to_string())?;
    User::parse(text, salt(random))
}

impl User {
    /// `fresh_salt` is used if the text has no salt. Error messages never contain the password.
    fn parse(text: &str, fresh_salt: Bytes) -> Result<Self, String> {
        let form = "expected the form SCRAM-SHA-256=[name=alice,password=secret]";
        let (mechanism, fields) = text.split_once("=[").ok_or(form)?;
        let hash =
            Hash::from_name(mechanism).ok_or("the mechanism is neither SCRAM-SHA-256 nor SCRAM-SHA-512")?;
        let (mut name, mut password, mut salt, mut iterations) = (None, None, fresh_salt, ITERATIONS_MIN);
        for part in fields.strip_suffix(']').ok_or(form)?.split(',') {
            let (key, value) = part.split_once('=').ok_or(form)?;
            let value = value.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(value);
            match key.trim() {
                "name" => name = Some(value.to_owned()),
                "password" => password = Some(value.to_owned()),
                "salt" => salt = STANDARD.decode(value).map_err(|_| "the salt is not Base64")?.into(),
                "iterations" => iterations = value.parse().map_err(|_| "`iterations` is not a number")?,
                _ => return Err("unknown key; expected name, password, salt or iterations".to_owned()),
            }
        }
        let name = name.filter(|it| !it.is_empty()).ok_or("the user has no name")?;
        let password = password.filter(|it| !it.is_empty()).ok_or("the user has no password")?;
        let is_in_range = (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations);
        let iterations = NonZeroU32::new(iterations).filter(|_| is_in_range);
        let iterations = iterations.ok_or("`iterations` must be >= 4096 and <= 16384")?;
        Ok(Self { name, hash, credential: Credential::from_password(hash, &password, salt, iterations) })
    }

    pub(crate) fn record(&self) -> MetadataRecord {
        let Credential { salt, iterations, stored_key, server_key } = self.credential.clone();
        MetadataRecord::UserScramCredential(UserScramCredentialRecord {
            name: self.name.clone(),
            mechanism: self.hash.code(),
            salt,
            stored_key,
            server_key,
            iterations: iterations.cast_signed(),
        })
    }
}

/// Writes the snapshot durably.
pub(super) fn write(dir: &Path, quorum: &InitialQuorum, users: &[User]) -> Result<(), Failure> {
    let metadata_dir = dir.join(METADATA_LOG);
    let failed =
        |error: io::Error| Failure::failed(format!("cannot write {}: {error}", metadata_dir.display()));
    let now_ms =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |it| it.as_millis() as i64);
    let bytes = quorum.snapshot(&users.iter().map(User::record).collect::<Vec<_>>(), now_ms);
    let created = DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(dir);
    let written = created.and_then(|()| {
        std::fs::create_dir_all(&metadata_dir)?;
        let mut file = File::create(dir.join(BOOTSTRAP_SNAPSHOT.path()))?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        File::open(&metadata_dir)?.sync_all()
    });
    written.map_err(failed)
}
