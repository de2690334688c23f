//! Unregisters nodes, and changes the voters of the controller quorum.

use protocol::ids::Uuid;
use protocol::messages::add_raft_voter_request::Listener;
use protocol::messages::*;

use super::Target;
use crate::Client;
use crate::error::ClientError;

impl Client {
    pub fn unregister_broker(&mut self, broker_id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest { broker_id };
        let response: UnregisterBrokerResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot unregister broker {broker_id}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)
    }

    pub fn unregister_controller(&mut self, controller_id: i32) -> Result<(), ClientError> {
        let request = UnregisterControllerRequest { controller_id };
        let response: UnregisterControllerResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot unregister controller {controller_id}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)
    }

    pub fn add_voter(
        &mut self,
        voter_id: i32,
        voter_directory_id: Uuid,
        listeners: &[Listener],
    ) -> Result<(), ClientError> {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id,
            voter_directory_id,
            listeners: listeners.to_vec(),
            ack_when_committed: true,
        };
        let response: AddRaftVoterResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot add controller {voter_id}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)
    }

    pub fn remove_voter(&mut self, voter_id: i32, voter_directory_id: Uuid) -> Result<(), ClientError> {
        let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
        let response: RemoveRaftVoterResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot remove controller {voter_id}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)
    }
}
