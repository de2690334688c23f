//! Gives an offline command a core, so that it can open logs.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc};

use reactor::{Kind, Pin, Plan, host};
use server::ServerError;
use storage::disk::{Disk, LocalFuture};

use crate::process::signals;

/// Runs `work` with one disk for each of `dirs`.
pub(crate) fn run_on_core<T: Send + 'static>(
    kind: Kind,
    dirs: Vec<PathBuf>,
    work: impl AsyncFn(&[Rc<dyn Disk>]) -> T + Send + Sync + 'static,
) -> Result<T, ServerError> {
    signals::survive_incidental_signals()?;
    let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, dirs) };
    let (work, (sender, receiver)) = (Arc::new(work), mpsc::channel());
    let main = move || -> LocalFuture<'static, ()> {
        let (work, sender) = (work.clone(), sender.clone());
        Box::pin(async move { _ = sender.send((*work)(&host().disks()).await) })
    };
    reactor::start(plan, Arc::new(main))?.join()?;
    Ok(receiver.recv().expect("the core exited without a panic"))
}
