//! StreamsGroupHeartbeat: a member joins, updates its metadata, reports its tasks, or renews its session.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::streams_group_heartbeat_response::{Status, TaskIds};
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::member::{Member, State};
use super::reconcile::Step;
use super::resolution::Resolution;
use super::status::{StatusCode, StreamsHeartbeatReply, summary};
use super::target::AssignmentInputs;
use super::tasks::{self, Role, Task, Tasks};
use super::topology::Topology;
use super::{StreamsGroup, records, request};
use crate::groups::IncomingRequest;
use crate::groups::context::DecisionContext;
use crate::groups::member_epoch as epoch;
use crate::groups::member_error::{MemberError, invalid};
use crate::groups::timers::Wait;
use crate::groups::transient::may_have_missed;

/// The first version whose clients know [`StatusCode::MissingClientTags`].
const CLIENT_TAGS_STATUS_SINCE: i16 = 1;

/// A heartbeat that can no longer be rejected.
pub(super) struct ValidHeartbeat<'a> {
    incoming: &'a IncomingRequest<Box<StreamsGroupHeartbeatRequest>>,
    /// The member before this heartbeat, or the static member that it replaces.
    old: Member,
    /// The tasks that the member reports owning, or `None` if it did not report them.
    owned: Option<Tasks>,
    inputs: AssignmentInputs,
}

impl StreamsGroup {
    /// Changes nothing but caches.
    pub(super) fn validate_heartbeat<'a>(
        &mut self,
        incoming: &'a IncomingRequest<Box<StreamsGroupHeartbeatRequest>>,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<ValidHeartbeat<'a>, MemberError> {
        let request = &incoming.request;
        let old = match request.member_epoch {
            epoch::JOIN => self.admit(request, ctx)?,
            _ => self.sender(request)?.clone(),
        };
        let owned = request::owned_tasks(request);
        check_epoch(&old, request.member_epoch, owned.as_ref())?;
        let inputs = self.assignment_inputs(self.topology_after(request)?, ctx)?;
        owned.iter().flat_map(Tasks::keys).try_for_each(|task| check_task(task, &old, &inputs.resolution))?;
        Ok(ValidHeartbeat { incoming, old, owned, inputs })
    }

    /// The first member defines the topology. Kafka: it cannot be updated.
    fn topology_after(&self, request: &StreamsGroupHeartbeatRequest) -> Result<Rc<Topology>, MemberError> {
        match (&self.topology, request.topology.as_ref().map(Topology::from_request)) {
            (Some(stored), Some(sent)) if sent.epoch >= stored.epoch && sent != **stored => {
                let text = format!(
                    "The topology differs from that of streams group {}, which cannot be updated. Stop the \
                     application and delete the group, or use another application.id.",
                    self.id
                );
                Err(invalid(&text))
            }
            (Some(stored), _) => Ok(stored.clone()),
            (None, Some(sent)) => Ok(Rc::new(sent)),
            (None, None) => Err(fenced("The group has no topology.")),
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        heartbeat: &ValidHeartbeat<'_>,
        ctx: &mut DecisionContext<'_>,
    ) -> StreamsHeartbeatReply {
        let ValidHeartbeat { old, owned, inputs, .. } = heartbeat;
        let mut member = self.update_member(heartbeat, ctx);
        if self.topology.is_none() {
            ctx.record(records::topology(&self.id, Some(&inputs.resolution.topology)));
        }
        if self.members.is_empty() {
            self.start_initial_delay(inputs.config.initial_rebalance_delay_ms, ctx);
        }
        let group_epoch = self.next_epoch(affects_assignment(old, &member), inputs, ctx);
        let target = self.next_target(group_epoch, &member, inputs, ctx);
        let (target_epoch, owned) = (target.epoch, owned.as_ref());
        let step = Step { group: self, member: &member, target_epoch, target: &target.tasks, owned };
        if let Some(next) = step.take() {
            member = next;
            ctx.record(records::assigned(&self.id, &member.id, Some(&member)));
            self.reset_revocation_timer(&member, ctx);
        }
        let endpoint = &member.metadata.user_endpoint;
        if *endpoint != old.metadata.user_endpoint || (endpoint.is_some() && member.assigned != old.assigned)
        {
            self.bump_endpoint_epoch();
        }
        let due = ctx.after(inputs.config.session_timeout_ms);
        ctx.transient.set((&self.id, &member.id), Wait::Session, due, ctx.timers);
        let status = Some(self.statuses(heartbeat, &member, target.delay));
        StreamsHeartbeatReply {
            response: StreamsGroupHeartbeatResponse { status, ..self.response(heartbeat, &member, ctx) },
            missing_topics: inputs.resolution.missing_topics.clone(),
        }
    }

    /// Takes over what the request states about its sender.
    fn update_member(&mut self, heartbeat: &ValidHeartbeat<'_>, ctx: &mut DecisionContext<'_>) -> Member {
        let IncomingRequest { request, client, .. } = heartbeat.incoming;
        let mut member = heartbeat.old.clone();
        if *member.id != request.member_id {
            member = self.replace(member, &request.member_id, ctx);
        }
        let metadata = request::merged_metadata(request, client, &member.metadata);
        if metadata != *member.metadata {
            member.metadata = Rc::new(metadata);
            ctx.record(records::member(&self.id, &member.id, Some(&member)));
        }
        let transient = &mut self.transient;
        let entry =
            |offsets| (member.id.clone(), request::task_offsets(offsets, &heartbeat.inputs.resolution));
        transient.task_offsets.extend(request.task_offsets.as_deref().map(entry));
        transient.task_end_offsets.extend(request.task_end_offsets.as_deref().map(entry));
        if request.shutdown_application {
            transient.shutdown_requested_by.get_or_insert_with(|| member.id.clone());
        }
        member
    }

    fn statuses(
        &self,
        heartbeat: &ValidHeartbeat<'_>,
        member: &Member,
        delay: Option<Status>,
    ) -> Vec<Status> {
        let AssignmentInputs { resolution, config } = &heartbeat.inputs;
        let mut statuses = Vec::new();
        let (own, current) = (member.metadata.topology_epoch, resolution.topology.epoch);
        if own < current {
            let detail = format!("The member has topology epoch {own}, and the group has {current}.");
            statuses.push(StatusCode::StaleTopology.with(detail));
        }
        statuses.extend(delay);
        statuses.extend(resolution.task_counts.as_ref().err().cloned());
        if let Some(requester) = &self.transient.shutdown_requested_by {
            let detail = format!("Member {requester} requested a shutdown of the whole application.");
            statuses.push(StatusCode::ShutdownApplication.with(detail));
        }
        let required = config.rack_aware_assignment_tags.iter();
        let missing: Vec<&String> = required.filter(|key| member.tag(key).is_none()).collect();
        if !missing.is_empty() && heartbeat.incoming.version >= CLIENT_TAGS_STATUS_SINCE {
            let settings = summary(missing.iter().map(|key| format!("client.tag.{key}")));
            let detail = format!("The group spreads standby tasks by client tags. Set {settings}.");
            statuses.push(StatusCode::MissingClientTags.with(detail));
        }
        statuses
    }

    /// Tasks and endpoints are included only if the member may not know them.
    fn response(
        &self,
        ValidHeartbeat { incoming, old, owned, inputs }: &ValidHeartbeat<'_>,
        member: &Member,
        ctx: &mut DecisionContext<'_>,
    ) -> StreamsGroupHeartbeatResponse {
        let (request, config) = (&incoming.request, &inputs.config);
        let last_heartbeat = ctx.transient.record_heartbeat(&self.id, &member.id, ctx.wall);
        let may_be_outdated = request.member_epoch == epoch::JOIN
            || may_have_missed(last_heartbeat, config.heartbeat_interval_ms, ctx.wall)
            || owned.as_ref().is_some_and(|owned| *owned != *member.assigned);
        let entry = |subtopology_id, partitions| TaskIds { subtopology_id, partitions };
        let [active_tasks, standby_tasks, warmup_tasks] =
            match may_be_outdated || member.assigned != old.assigned {
                true => tasks::to_lists(&member.assigned, entry).map(Some),
                false => [None, None, None],
            };
        // The endpoint epoch restarts with the coordinator, so an equal one does not always prove much.
        let includes_endpoints = request.endpoint_information_epoch != self.transient.endpoint_epoch
            || (may_be_outdated && self.members_with(member).any(|it| it.metadata.user_endpoint.is_some()));
        let endpoints = || self.endpoints(member, &inputs.resolution.topology, &ctx.image.topics);
        StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: member.epoch,
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            task_offset_interval_ms: config.task_offset_interval_ms,
            acceptable_recovery_lag: config.acceptable_recovery_lag,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch: self.transient.endpoint_epoch,
            partitions_by_user_endpoint: includes_endpoints.then(endpoints),
            ..Default::default()
        }
    }
}

fn check_epoch(member: &Member, received: i32, owned: Option<&Tasks>) -> Result<(), MemberError> {
    // The member may have missed the response with its new epoch. It then owns only tasks that are still
    // assigned to it, or that the response promoted.
    let is_assigned = |(task, role): (&Task, &Role)| {
        member.assigned.get(task).is_some_and(|assigned| assigned == role || *assigned == Role::Active)
    };
    let has_missed_one = || {
        received < member.epoch
            && received == member.previous_epoch
            && owned.is_some_and(|owned| owned.iter().all(is_assigned))
    };
    match received {
        epoch::JOIN => Ok(()),
        _ if member.state == State::Unknown => Err(fenced("The member's state is unknown to this version.")),
        _ if received == member.epoch || has_missed_one() => Ok(()),
        _ => Err(fenced(&format!("The member sent epoch {received}, but its epoch is {}.", member.epoch))),
    }
}

fn fenced(why: &str) -> MemberError {
    MemberError::new(ErrorCode::FENCED_MEMBER_EPOCH, format!("{why} Abandon all tasks and rejoin."))
}

/// A member may still own a task that no longer exists, if a topic was recreated with fewer partitions.
fn check_task(task: &Task, member: &Member, resolution: &Resolution) -> Result<(), MemberError> {
    let is_held = || member.assigned.contains_key(task) || member.revoking.contains_key(task);
    if resolution.task_counts.is_err() || resolution.has_task(task) || is_held() {
        return Ok(());
    }
    Err(invalid(&format!("The topology has no task {}_{}.", task.subtopology, task.partition)))
}

/// Kafka: any change of a dynamic member counts. A static member can restart elsewhere without a rebalance.
fn affects_assignment(old: &Member, new: &Member) -> bool {
    let (old, new) = (&*old.metadata, &*new.metadata);
    if new.instance_id.is_none() {
        return old != new;
    }
    (old.topology_epoch, &old.rack_id, &old.client_tags, &old.process_id)
        != (new.topology_epoch, &new.rack_id, &new.client_tags, &new.process_id)
}
