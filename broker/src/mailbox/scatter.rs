//! Runs one piece of work per partition, each on the core that owns the partition, with one message per core
//! and request.

use std::rc::Rc;

use storage::disk::LocalFuture;

use super::Mailbox;
use crate::placement::PartitionId;

/// The function to run for one partition. Its synchronous part is the ordered part. One core's futures are
/// awaited sequentially, so anything that must run concurrently or be timed has to start in the synchronous
/// part.
pub(crate) type Work<T, W, R> = fn(&Rc<T>, PartitionId, W) -> LocalFuture<'static, R>;

impl Mailbox {
    /// Runs `run` for each partition on its owner. Results are in input order. All work has been started or
    /// sent, in order, when this returns.
    pub(crate) fn scatter<T, W, R>(
        &self,
        items: Vec<(PartitionId, W)>,
        run: Work<T, W, R>,
    ) -> LocalFuture<'static, Vec<R>>
    where
        T: 'static,
        W: Send + 'static,
        R: Send + 'static,
    {
        let count = items.len();
        let mut by_core: Vec<Vec<(usize, PartitionId, W)>> = Vec::new();
        by_core.resize_with(self.cores, Vec::new);
        for (position, (id, work)) in items.into_iter().enumerate() {
            by_core[self.placement.owner(id)].push((position, id, work));
        }
        let parts = by_core.into_iter().enumerate().filter(|(_, works)| !works.is_empty());
        let started =
            parts.map(|(core, works)| self.on(core, move |component| run_all(component, works, run)));
        Box::pin(gather(count, started.collect()))
    }
}

/// One core's results, with their positions in the input.
type Running<R> = LocalFuture<'static, Vec<(usize, R)>>;

async fn gather<R>(count: usize, started: Vec<Running<R>>) -> Vec<R> {
    let mut results: Vec<Option<R>> = Vec::new();
    results.resize_with(count, || None);
    for core in started {
        for (position, result) in core.await {
            results[position] = Some(result);
        }
    }
    results.into_iter().map(|result| result.expect("each piece of work has run")).collect()
}

fn run_all<T, W, R: 'static>(
    component: &Rc<T>,
    works: Vec<(usize, PartitionId, W)>,
    run: Work<T, W, R>,
) -> LocalFuture<'static, Vec<(usize, R)>> {
    let running: Vec<_> =
        works.into_iter().map(|(position, id, work)| (position, run(component, id, work))).collect();
    Box::pin(async move {
        let mut results = Vec::with_capacity(running.len());
        for (position, result) in running {
            results.push((position, result.await));
        }
        results
    })
}
