//! When run as root, recovery switches to the broker's user, because the broker could not write to files that
//! root creates.
#![allow(clippy::disallowed_methods, reason = "before the core starts there is no reactor")]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cli::failure::Failure;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

/// Switches to the owner of `files`, which the broker created. Call it before any thread starts: credentials
/// are per thread, and only later threads inherit them.
pub(super) fn become_owner_of(files: &[&Path]) -> Result<(), Failure> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let (mut owners, mut groups) = (Vec::new(), BTreeSet::new());
    for file in files {
        let failed = |error| Failure::failed(format!("cannot read {}: {error}", file.display()));
        let metadata = fs::symlink_metadata(file).map_err(failed)?;
        owners.push((metadata.uid(), metadata.gid()));
        // A volume may be writable for the broker only through a supplementary group.
        groups.insert(fs::metadata(file.parent().unwrap_or(file)).map_err(failed)?.gid());
    }
    let Some(&(user, group)) = owners.first() else { return Ok(()) };
    if let Some((other, _)) = owners.iter().find(|(other, _)| *other != user) {
        let text = format!("the commit logs belong to different users, {user} and {other}");
        return Err(Failure::failed(text)
            .hint("make the broker's user the owner of all data directories with `chown -R`"));
    }
    if user == 0 {
        return Ok(());
    }
    let groups: Vec<Gid> = groups.into_iter().filter(|id| *id != 0).map(Gid::from_raw).collect();
    switch(Uid::from_raw(user), Gid::from_raw(group), &groups).map_err(|error| {
        Failure::failed(format!("failed to switch to user {user}, who owns the commit logs: {error}"))
            .hint("run the command as that user")
    })
}

fn switch(user: Uid, group: Gid, groups: &[Gid]) -> rustix::io::Result<()> {
    // Keep this capability, because a container's volume is below directories that only root may enter.
    let kept = thread::capabilities(None)?.permitted & CapabilitySet::DAC_READ_SEARCH;
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(groups)?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    let inheritable = CapabilitySet::empty();
    thread::set_capabilities(None, CapabilitySets { effective: kept, permitted: kept, inheritable })
}
