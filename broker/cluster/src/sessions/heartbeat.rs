//! BrokerHeartbeat: renews a session, and moves the broker between Kafka's states.

use protocol::error_code::ErrorCode;
use protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::{BrokerSessions, Session};
use crate::controller::{BrokerEpoch, Command, Controller, CordonDirs, TakeDirsOffline, UnfenceBroker};
use crate::metadata::{Broker, Image};

/// What a heartbeat changes. The response may be built once the commands are committed, in this order. Most
/// heartbeats have none.
#[derive(Debug)]
pub struct Transition {
    pub commands: Vec<Command>,
    next: State,
    is_caught_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutDown,
}

impl BrokerSessions {
    /// Renews the broker's session. Call it when the heartbeat arrives, without waiting for other decisions.
    pub fn heartbeat(
        &mut self,
        controller: &Controller,
        request: &BrokerHeartbeatRequest,
        connection: u64,
    ) -> Result<Transition, ErrorCode> {
        let broker = self.sender(controller.image(), request)?;
        let expires_ms = self.clock_ms + self.timeout_ms;
        let session = self.sessions.entry(broker.id).or_insert_with(|| Session::new(broker, expires_ms));
        (session.expires_ms, session.is_down, session.has_successor) = (expires_ms, false, false);
        session.connection = Some(connection);
        session.metadata_offset = request.current_metadata_offset;
        session.shutdown_offset.take_if(|_| broker.is_fenced);
        let is_caught_up = Some(request.current_metadata_offset) >= controller.registration_offset(broker.id);
        let next = match session.shutdown_offset {
            Some(offset) => self.continue_shutdown(controller, broker.id, offset),
            None => requested_state(controller, broker, request, is_caught_up),
        };
        let mut commands = directory_commands(controller, broker, request);
        commands.extend(state_command(controller, broker, next));
        Ok(Transition { commands, next, is_caught_up })
    }

    /// Completes a heartbeat whose commands are committed.
    pub fn respond(
        &mut self,
        image: &Image,
        request: &BrokerHeartbeatRequest,
        transition: &Transition,
    ) -> Result<BrokerHeartbeatResponse, ErrorCode> {
        let broker = self.sender(image, request)?;
        match (self.sessions.get_mut(&broker.id), transition.next) {
            (Some(session), State::ControlledShutdown) => {
                session.shutdown_offset.get_or_insert(image.offset);
            }
            // Unlike in Kafka, the next incarnation need not wait for this session to expire.
            (Some(session), State::ShutDown) => session.expires_ms = self.clock_ms,
            _ => {}
        }
        Ok(BrokerHeartbeatResponse {
            is_caught_up: transition.is_caught_up,
            is_fenced: broker.is_fenced,
            should_shut_down: transition.next == State::ShutDown,
            ..BrokerHeartbeatResponse::default()
        })
    }

    fn sender<'a>(
        &self,
        image: &'a Image,
        request: &BrokerHeartbeatRequest,
    ) -> Result<&'a Broker, ErrorCode> {
        self.role.active_epoch.ok_or(ErrorCode::NOT_CONTROLLER)?;
        let broker = image.brokers.get(&request.broker_id).filter(|it| it.epoch == request.broker_epoch);
        broker.ok_or(ErrorCode::STALE_BROKER_EPOCH)
    }

    /// A broker may stop once every active broker has applied the leader changes, and so no longer sends
    /// clients to it.
    fn continue_shutdown(&self, controller: &Controller, broker_id: i32, shutdown_offset: i64) -> State {
        let is_active = |id: &i32| controller.image().brokers.get(id).is_some_and(Broker::is_active);
        let mut others = self.sessions.iter().filter(|(id, _)| **id != broker_id && is_active(id));
        let is_known = others.all(|(_, other)| other.metadata_offset >= shutdown_offset);
        if is_known && !controller.has_leaderships(broker_id) {
            State::ShutDown
        } else {
            State::ControlledShutdown
        }
    }
}

fn requested_state(
    controller: &Controller,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
    is_caught_up: bool,
) -> State {
    if request.want_shut_down {
        let must_hand_over =
            !broker.is_fenced && !request.want_fence && controller.has_leaderships(broker.id);
        return if must_hand_over { State::ControlledShutdown } else { State::ShutDown };
    }
    // Only a new registration ends a controlled shutdown.
    let may_serve = !broker.is_fenced || (is_caught_up && !broker.is_in_controlled_shutdown);
    if may_serve && !request.want_fence { State::Unfenced } else { State::Fenced }
}

fn state_command(controller: &Controller, broker: &Broker, next: State) -> Option<Command> {
    let (broker_id, broker_epoch) = (broker.id, broker.epoch);
    let incarnation = BrokerEpoch { broker_id, broker_epoch };
    match next {
        State::Fenced | State::ShutDown => (!broker.is_fenced).then_some(Command::FenceBroker(incarnation)),
        State::Unfenced => {
            let unfence = UnfenceBroker { broker_id, broker_epoch, new_leader_epochs: false };
            broker.is_fenced.then_some(Command::UnfenceBroker(unfence))
        }
        // A previous controller may have committed only a part of the leader changes.
        State::ControlledShutdown => {
            controller.has_leaderships(broker_id).then_some(Command::StartControlledShutdown(incarnation))
        }
    }
}

/// Every heartbeat repeats the offline and cordoned directories, so only news becomes a command.
fn directory_commands(
    controller: &Controller,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
) -> Vec<Command> {
    let (broker_id, broker_epoch) = (broker.id, broker.epoch);
    let mut commands = Vec::new();
    if broker.log_dirs.iter().any(|dir| request.offline_log_dirs.contains(dir)) {
        let log_dirs = request.offline_log_dirs.clone();
        commands.push(Command::TakeDirsOffline(TakeDirsOffline { broker_id, broker_epoch, log_dirs }));
    }
    if let Some(log_dirs) = request.cordoned_log_dirs.clone() {
        let cordon = CordonDirs { broker_id, broker_epoch, log_dirs };
        if !controller.cordon_dirs(&cordon).records.is_empty() {
            commands.push(Command::CordonDirs(cordon));
        }
    }
    commands
}
