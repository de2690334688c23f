//! The schema registry's runtime. The state machine is the `registry` crate, and its state is `_schemas-0`.
//!
//! Core 0 applies the partition's committed records (`loader.rs`), sends a snapshot to every core, and
//! executes requests (`service.rs`). It only coordinates: records and requests are parsed on helper threads.

use std::rc::Rc;

use cluster::metadata::MetadataRecord;
use config::schema_registry::SCHEMAS_TOPIC;
use registry::Registry;
use storage::disk::LocalFuture;

use crate::auto_creation::AutoCreation;
use crate::broker_connections::{BrokerConnections, Lane};
use crate::context::CoreContext;
use crate::mailbox;
use crate::metadata::ControllerClient;
use crate::partition::validation::RegistryHooks;
use crate::topic_client::leader::LeaderClient;
use crate::topic_client::local_log::LocalLog;

mod access;
mod loader;
mod service;
mod snapshot;

use loader::Loader;
use service::RegistryService;
pub(crate) use service::{Call, Outcome};
use snapshot::CurrentSnapshot;

/// One core's handle to the schema registry.
pub(crate) struct Schemas {
    context: Rc<CoreContext>,
    current: Rc<CurrentSnapshot>,
    /// Used only on core 0, as is `service`.
    loader: Rc<Loader>,
    service: RegistryService,
}

impl Schemas {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        controller: Rc<ControllerClient>,
        auto_creation: Rc<AutoCreation>,
        brokers: Rc<BrokerConnections>,
    ) -> Self {
        let current = Rc::new(CurrentSnapshot::default());
        let local_log = LocalLog::new(context.clone());
        let leader = LeaderClient::new(context.clone(), controller, brokers, SCHEMAS_TOPIC, Lane::Schemas);
        let loader = Rc::new(Loader::new(context.clone(), leader, current.clone()));
        let service = RegistryService::new(context.clone(), loader.clone(), local_log, auto_creation);
        Self { context, current, loader, service }
    }

    pub(crate) fn register_components(self: &Rc<Self>) {
        mailbox::register(self);
        mailbox::register(&self.current);
    }

    /// Core 0 only: loads a configured registry before its first use, so that ids can be served even if there
    /// is no leader by then.
    pub(crate) fn preload(&self) {
        if self.context.config.schema_registry.is_configured {
            self.loader.start();
        }
    }

    /// Executes one request of the registry's HTTP API. Other writes wait for it, so poll it to its end.
    pub(crate) async fn execute(&self, call: Call) -> Outcome {
        let executing = self.context.mailbox.on(0, move |schemas: &Rc<Self>| {
            let schemas = schemas.clone();
            Box::pin(async move { schemas.service.execute(call).await })
        });
        executing.await
    }

    pub(crate) fn on_metadata_record(&self, record: &MetadataRecord) {
        self.service.acls.on_metadata_record(record);
    }
}

impl RegistryHooks for Schemas {
    fn generation(&self) -> u64 {
        self.current.generation()
    }

    fn registry(&self) -> Registry {
        self.current.get().map(|it| it.registry.clone()).unwrap_or_default()
    }

    fn catch_up(self: Rc<Self>, deadline_ns: u64) -> LocalFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let catching_up = self.context.mailbox.on(0, move |schemas: &Rc<Self>| {
                let loader = schemas.loader.clone();
                Box::pin(async move { loader.catch_up(deadline_ns).await.map(drop) })
            });
            catching_up.await.map_err(|error| error.message.unwrap_or_else(|| error.code.name().to_owned()))
        })
    }
}
