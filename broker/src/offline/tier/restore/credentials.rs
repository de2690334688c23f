//! The SCRAM credentials of the restored cluster. A backup has them only if the old cluster had a key.

use cli::failure::Failure;
use config::Config;
use security::sasl::Mechanism;
use security::sasl::scram::Hash;
use server::tier::cluster_backup::ClusterBackup;

use super::plan::Plan;

/// Adds the encrypted credentials to the backup's image. Unless `may_lack_key`, that must succeed.
pub(super) fn decrypt(
    backup: &mut ClusterBackup,
    config: &Config,
    may_lack_key: bool,
) -> Result<(), Failure> {
    let key = config.tiering.as_ref().and_then(|it| it.backup_key.as_ref());
    let decrypted = key.map(|key| backup.decrypt_credentials(key)).transpose();
    let decrypted =
        decrypted.map_err(|why| Failure::failed(format!("cannot read the credentials: {why}")))?;
    let why = match decrypted {
        _ if may_lack_key || backup.header.scram.encrypted.is_none() => return Ok(()),
        Some(true) => return Ok(()),
        Some(false) => "`tier_backup_key` is not the key that encrypted the backup's credentials",
        None => "the backup's credentials are encrypted, and `tier_backup_key` is not set",
    };
    Err(Failure::failed(format!("nothing was restored, because {why}"))
        .hint("set the key that the old cluster had at that time, or give them up with --without-backup-key"))
}

/// Names the users that had a credential which the restored cluster lacks.
pub(super) fn missing(plan: &Plan) -> Option<String> {
    let old = plan.backup.iter().flat_map(|it| &it.header.scram.names);
    let describe = |(user, code): &(String, i8)| {
        let mechanism =
            if *code == Hash::Sha256.code() { Mechanism::ScramSha256 } else { Mechanism::ScramSha512 };
        format!("{user} ({})", mechanism.name())
    };
    let users = Vec::from_iter(old.filter(|it| !plan.image.security.scram.contains_key(it)).map(describe));
    (!users.is_empty())
        .then(|| format!("the credentials of these users; see --add-scram: {}", users.join(", ")))
}

/// Refuses a cluster in which nobody could log in to add the missing users.
pub(super) fn check_access(plan: &Plan, config: &Config) -> Result<(), Failure> {
    let is_scram = |it: &Mechanism| matches!(it, Mechanism::ScramSha256 | Mechanism::ScramSha512);
    let needs_scram = config.listeners.iter().filter(|it| !it.is_controller).all(|listener| {
        let sasl = config.sasl.get(&listener.name).filter(|_| listener.protocol.uses_sasl());
        sasl.is_some_and(|it| it.mechanisms.iter().all(is_scram))
    });
    if needs_scram && plan.image.security.scram.is_empty() && missing(plan).is_some() {
        return Err(Failure::failed("nothing was restored, because no user could log in").hint(
            "give an administrator a password with --add-scram 'SCRAM-SHA-512=[name=USER,password=PASSWORD]'",
        ));
    }
    Ok(())
}
