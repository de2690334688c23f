//! ControllerRegistration: records a controller's endpoints and supported features (KIP-919).

use protocol::error_code::ErrorCode;
use protocol::messages::register_controller_record::{ControllerEndpoint, ControllerFeature};
use protocol::messages::{ControllerRegistrationRequest, RegisterControllerRecord};

use super::register_broker::{check_protocol, check_text_length};
use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;
use crate::metadata::metadata_version::REGISTER_CONTROLLER_SINCE;

impl Controller {
    /// Writes no record if the same registration exists.
    pub(crate) fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        if let Err(rejected) = self.check_controller_registration(request) {
            return reject(rejected);
        }
        let endpoints = request.listeners.iter().map(|it| ControllerEndpoint {
            name: it.name.clone(),
            host: it.host.clone(),
            port: it.port,
            security_protocol: it.security_protocol,
        });
        let features = request.features.iter().map(|it| ControllerFeature {
            name: it.name.clone(),
            min_supported_version: it.min_supported_version,
            max_supported_version: it.max_supported_version,
        });
        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: endpoints.collect(),
            features: features.collect(),
        };
        if self.image.controllers.get(&request.controller_id) == Some(&record) {
            return Decision::reply_only(Ok(()));
        }
        Decision { records: vec![MetadataRecord::RegisterController(record)], reply: Ok(()) }
    }

    fn check_controller_registration(&self, request: &ControllerRegistrationRequest) -> Result<(), ApiError> {
        if self.image.metadata_version() < REGISTER_CONTROLLER_SINCE {
            let message = "The current MetadataVersion is too old to support controller registrations.";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        request.listeners.iter().try_for_each(|it| check_protocol(&it.name, it.security_protocol))?;
        let listeners = request.listeners.iter().flat_map(|it| [&it.name, &it.host]);
        check_text_length(listeners.chain(request.features.iter().map(|it| &it.name)))
    }
}
