//! Starts the transfer threads of tiered storage, and connects each core to them.

use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use config::Config;
use reactor::{Handle, host};
use tiering::store::service::StoreService;
use tiering::store::{Store, StoreError};

/// Starts nothing if tiering is off. The store is not contacted, so the broker starts while it is down.
pub(super) fn start(config: &Config, metadata_dir: &Path) -> Result<Option<StoreService>, StoreError> {
    config.tiering.as_ref().map(|tiering| StoreService::start(&tiering.store, Some(metadata_dir))).transpose()
}

/// The calling core's store. `cores` is set as soon as all cores run.
pub(super) fn connect(service: &StoreService, cores: Arc<OnceLock<Handle>>) -> Rc<dyn Store> {
    let core = host().core();
    service.store_for_core(Arc::new(move |job| cores.wait().send(core, job)))
}
