//! A start as a member of a cluster: as that of a single node, with other nodes' decisions in the place of its own.

use std::collections::{BTreeSet, HashSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use protocol::ids::Uuid;
use reactor::host;
use storage::catalogue;
use storage::disk::{Class, Disk, LocalFuture};

use super::{
    Listening, ServerError, Start, accept, bind, clear_leftovers, end_with, forget_noted, judgement,
    last_stops, prepare_logs,
};
use crate::controller::observer::Observer;
use crate::controller::{ControllerError, Epochs, Node};
use crate::shard::Shard;
use crate::shard::catalogues::LastStop;
use crate::shard::member::Member;

/// Core 0: ports, the cluster's metadata, and when this broker may serve, clients.
pub(super) async fn join(shard: &Rc<Shard>, start: &Start) -> Result<Vec<Listening>, ServerError> {
    let metadata = |error: ControllerError| ServerError::Metadata(error.to_string());
    let storage = |error: storage::Error| ServerError::Metadata(error.to_string());
    let rules = shard.config.membership.clone().expect("asked of members only");
    let listening = bind(shard).await?;
    let ports: Vec<u16> = listening.iter().map(|it| it.addresses[0].port()).collect();
    let mut dirs = std::mem::take(&mut *start.dirs.lock().expect("nobody else had it"));
    let (metadata_home, found) = (&shard.homes[start.metadata_log], &dirs[start.metadata_log]);
    let metadata_dir = found.id.unwrap_or(found.fresh_id);
    let mut node = Node::of(&shard.config, &ports, &start.cluster_id, metadata_dir);
    let observer =
        Observer::open(metadata_home, &node, rules.controllers.clone(), start.keys.to_controllers.clone())
            .await
            .map_err(metadata)?;
    end_with(observer.failed());
    observer.begin();
    tracing::info!(controllers = ?rules.controllers.len(), "waits for the cluster's metadata");
    let replayed = shard.catch_up(&observer).await;
    let removed = replayed.removed_topics();
    shard.publish_replayed(replayed).await;
    let log_dirs = shard.homes.iter().filter(|home| home.place.is_log_dir).count();
    let image = shard.image.borrow().clone();
    tracing::info!(topics = image.topics.len(), "metadata is read");
    let judged = judgement::judge(shard, &mut dirs[..log_dirs], &image).await?;
    drop(image);
    judgement::settle(shard, &dirs, &judged).await.map_err(storage)?;
    node.directory_ids = judged.ids;
    let stops = last_stops(shard).await.map_err(storage)?;
    let previous_epoch = previous_epoch(&stops);
    if !observer.is_ours() {
        forget_catalogues(shard).await.map_err(storage)?;
    }
    let epochs = Epochs::of_member(observer.is_ours());
    prepare_logs(shard, stops, epochs).await.map_err(storage)?;
    forget_noted(shard, removed.keys().cloned().collect::<HashSet<_>>()).await;
    clear_leftovers(shard, &removed).await?;
    let member = Member::new(shard.config.node_id, rules, observer.clone());
    let incarnation = Uuid::from_u64_pair(host().random(), host().random());
    member.register(node.introduction(incarnation, previous_epoch)).await.map_err(metadata)?;
    shard.take_membership(member.clone());
    host().spawn(Class::Append, Box::pin(shard.clone().follow_metadata(observer)));
    member.caught_up().await;
    shard.assign_to_dirs(judged.assignments).await.map_err(metadata)?;
    shard
        .on_every_core(|shard| {
            shard.begin_replicas();
            Box::pin(ready(()))
        })
        .await;
    shard.prepare_keys().await.map_err(|(listener, source)| ServerError::Keys { listener, source })?;
    // Order: who asks to be unfenced is given leaderships at once.
    member.serve().await;
    let open = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        accept(shard);
        host().spawn(Class::Background, Box::pin(shard.clone().resume_moves()));
        Box::pin(ready(()))
    };
    start.is_open.store(true, Ordering::Release);
    shard.on_every_core(open).await;
    shard.settle_left();
    Ok(listening)
}

/// Kafka: a stop counts as clean if all directories say so, of the same registration.
fn previous_epoch(stops: &[LastStop]) -> i64 {
    let epochs: BTreeSet<Option<i64>> = stops.iter().map(LastStop::broker_epoch).collect();
    match epochs.into_iter().collect::<Vec<_>>()[..] {
        [Some(epoch)] => epoch,
        _ => -1,
    }
}

/// Apache Kafka has run on these data since they were written.
async fn forget_catalogues(shard: &Rc<Shard>) -> Result<(), storage::Error> {
    for home in &shard.homes {
        let disk: &dyn Disk = &*home.disk;
        for entry in disk.list("").await.map_err(|error| storage::Error::io("", error))? {
            if catalogue::parse_file_name(&entry.name).is_some() && !entry.is_dir {
                disk.remove(&entry.name).await.map_err(|error| storage::Error::io(&entry.name, error))?;
            }
        }
    }
    Ok(())
}

/// The core is to stop. Of a member, the others first take over what is led here, and clients follow them; then core 0 stops all cores.
pub(super) fn begin_closing(shard: &Rc<Shard>) {
    let Some(member) = shard.member() else {
        // Until it has registered there is nothing to hand over.
        if shard.config.membership.is_none() || shard.core == 0 {
            shard.begin_closing();
        }
        return;
    };
    let (shard, patience) = (shard.clone(), shard.config.shutdown_timeout() / 2);
    let leaving = async move {
        member.hand_over(patience).await;
        shard.begin_closing();
    };
    host().spawn(Class::Append, Box::pin(leaving));
}

/// The metadata log is closed. False: there is none that others write.
pub(super) async fn leave(shard: &Rc<Shard>) -> bool {
    let Some(member) = shard.member() else { return false };
    if let Err(error) = member.close().await {
        tracing::warn!(%error, "the metadata log cannot be closed; what is missing is fetched again");
    }
    true
}
