//! UnregisterController: permanently removes a controller's registration.

use protocol::error_code::ErrorCode;
use protocol::messages::UnregisterControllerRecord;

use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;
use crate::metadata::metadata_version::UNREGISTER_CONTROLLER_SINCE;

impl Controller {
    pub(crate) fn unregister_controller(&self, id: i32) -> Decision<MetadataRecord, Result<(), ApiError>> {
        if !self.image.controllers.contains_key(&id) {
            let message = format!("Controller ID {id} is not currently registered");
            return reject(ApiError::new(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, message));
        }
        if id == self.settings.node_id && !self.is_single_node() {
            let message = "Controller cannot unregister itself while it is active.";
            return reject(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        if id == self.settings.node_id {
            let message =
                format!("Controller {id} is running. Stop it, then send the request to another node.");
            return reject(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        if self.image.metadata_version() < UNREGISTER_CONTROLLER_SINCE {
            let message =
                "The current metadata.version does not support unregistering a controller; upgrade it first.";
            return reject(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        let record = UnregisterControllerRecord { controller_id: id };
        Decision { records: vec![MetadataRecord::UnregisterController(record)], reply: Ok(()) }
    }
}
