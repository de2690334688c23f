//! The group epoch, and the target assignment that is computed for it.

use std::rc::Rc;

use protocol::messages::StreamsGroupMetadataValue;
use protocol::messages::streams_group_heartbeat_response::Status;
use protocol::messages::streams_group_metadata_value::LastAssignmentConfig;

use super::assignor::{self, Assignee, SubtopologySize};
use super::limits::CLIENT_TAGS_MAX;
use super::member::Member;
use super::resolution::Resolution;
use super::status::StatusCode;
use super::tasks::Tasks;
use super::topology::Topology;
use super::{StreamsGroup, records};
use crate::group_settings::StreamsGroupConfig;
use crate::groups::assignor::is_too_soon;
use crate::groups::context::DecisionContext;
use crate::groups::member_error::MemberError;
use crate::groups::timers::Timer;
use crate::machine::Uptime;

/// What the assignment depends on besides the members.
pub(super) struct AssignmentInputs {
    pub(super) resolution: Rc<Resolution>,
    pub(super) config: StreamsGroupConfig,
}

/// One member's part of the target assignment.
pub(super) struct MemberTarget {
    pub(super) epoch: i32,
    pub(super) tasks: Rc<Tasks>,
    /// Why the target is older than the group epoch.
    pub(super) delay: Option<Status>,
}

impl StreamsGroup {
    /// The topology is resolved again only if the metadata of its topics has changed.
    pub(super) fn assignment_inputs(
        &mut self,
        topology: Rc<Topology>,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<AssignmentInputs, MemberError> {
        let cached = self.transient.resolution.take().filter(|(_, it)| Rc::ptr_eq(&it.topology, &topology));
        let hash = match &cached {
            Some((offset, resolution)) if *offset == ctx.image.offset => resolution.metadata_hash,
            _ => ctx.transient.metadata_hash(topology.required_topics().into_iter(), ctx.image),
        };
        let resolution = match cached {
            Some((_, resolution)) if resolution.metadata_hash == hash => resolution,
            _ => Rc::new(Resolution::new(topology, hash, &ctx.image.topics)?),
        };
        self.transient.resolution = Some((ctx.image.offset, resolution.clone()));
        Ok(AssignmentInputs { resolution, config: self.config(ctx) })
    }

    pub(super) fn config(&self, ctx: &DecisionContext<'_>) -> StreamsGroupConfig {
        StreamsGroupConfig::of(ctx.defaults, ctx.image, &self.id)
    }

    /// Returns the group epoch, after bumping it if the members or the other inputs have changed.
    pub(super) fn next_epoch(
        &self,
        have_members_changed: bool,
        inputs: &AssignmentInputs,
        ctx: &mut DecisionContext<'_>,
    ) -> i32 {
        let metadata = StreamsGroupMetadataValue {
            metadata_hash: inputs.resolution.metadata_hash,
            validated_topology_epoch: inputs.resolution.validated_epoch(),
            last_assignment_configs: Some(assignment_configs(&inputs.config)),
            ..self.metadata
        };
        if !have_members_changed && metadata == self.metadata {
            return metadata.epoch;
        }
        self.bump_epoch(metadata, ctx)
    }

    pub(super) fn bump_epoch(
        &self,
        metadata: StreamsGroupMetadataValue,
        ctx: &mut DecisionContext<'_>,
    ) -> i32 {
        let epoch = metadata.epoch + 1;
        ctx.record(records::metadata(&self.id, Some(StreamsGroupMetadataValue { epoch, ..metadata })));
        *ctx.rebalances += 1;
        epoch
    }

    /// Returns the updated `member`'s target, after computing a new target assignment if one is due.
    pub(super) fn next_target(
        &self,
        epoch: i32,
        member: &Member,
        inputs: &AssignmentInputs,
        ctx: &mut DecisionContext<'_>,
    ) -> MemberTarget {
        let delay = if self.target.epoch >= epoch {
            None
        } else if self.transient.initial_delay.due().is_some() {
            Some("The first assignment waits for streams.initial.rebalance.delay.ms.")
        } else if is_too_soon(self.target.timestamp, inputs.config.assignment_interval_ms, ctx.wall) {
            Some("The next assignment waits for streams.assignment.interval.ms.")
        } else {
            let members: Vec<&Member> = self.members_with(member).collect();
            let tasks = self.assign(epoch, &members, inputs, ctx).pop().unwrap_or_default();
            return MemberTarget { epoch, tasks: Rc::new(tasks), delay: None };
        };
        MemberTarget {
            epoch: self.target.epoch,
            tasks: self.target_of(member).cloned().unwrap_or_default(),
            delay: delay.map(|detail| StatusCode::AssignmentDelayed.with(detail)),
        }
    }

    pub(super) fn start_initial_delay(&mut self, delay_ms: i32, ctx: &mut DecisionContext<'_>) {
        if delay_ms > 0 {
            let timer = || Timer::InitialDelay(self.id.clone());
            self.transient.initial_delay.set(ctx.after(delay_ms), ctx.timers, timer);
        }
    }

    /// Handles the timer that was scheduled for `at`.
    pub(in crate::groups) fn on_initial_delay(&mut self, at: Uptime, ctx: &mut DecisionContext<'_>) {
        let timer = Timer::InitialDelay(self.id.clone());
        if self.transient.initial_delay.fire(at, ctx.now, ctx.timers, timer)
            && let Some(topology) = self.topology.clone()
            && let Ok(inputs) = self.assignment_inputs(topology, ctx)
        {
            let epoch = self.next_epoch(false, &inputs, ctx);
            self.assign(epoch, &self.members.values().collect::<Vec<_>>(), &inputs, ctx);
        }
    }

    /// Records a new target assignment, and returns the tasks of each member.
    fn assign(
        &self,
        epoch: i32,
        members: &[&Member],
        AssignmentInputs { resolution, config }: &AssignmentInputs,
        ctx: &mut DecisionContext<'_>,
    ) -> Vec<Tasks> {
        let sizes = resolution.task_counts.iter().flatten().map(|(id, &task_count)| SubtopologySize {
            id: id.clone(),
            task_count,
            is_stateful: !resolution.topology.subtopologies[id].state_changelog_topics.is_empty(),
        });
        let assignees = members.iter().map(|member| Assignee {
            process_id: &member.metadata.process_id,
            tags: required_tags(config).iter().map(|key| member.tag(key)).collect(),
            previous: self.target_of(member).map(Rc::as_ref),
            offsets: self.transient.task_offsets.get(&member.id),
        });
        let (sizes, assignees): (Vec<_>, Vec<_>) = (sizes.collect(), assignees.collect());
        let assignment = assignor::assign(&sizes, &assignees, config.num_standby_replicas.max(0) as usize);
        for ((member, assignee), tasks) in members.iter().zip(&assignees).zip(&assignment) {
            if assignee.previous != Some(tasks) {
                ctx.record(records::target(&self.id, &member.id, Some(tasks)));
            }
        }
        ctx.record(records::target_epoch(&self.id, Some((epoch, ctx.wall.0))));
        assignment
    }
}

/// The client tags over which standbys are spread. No member can have more than these.
fn required_tags(config: &StreamsGroupConfig) -> &[String] {
    let tags = &config.rack_aware_assignment_tags;
    &tags[..tags.len().min(CLIENT_TAGS_MAX)]
}

/// The configs that affect the assignment, as Kafka stores them.
fn assignment_configs(config: &StreamsGroupConfig) -> Vec<LastAssignmentConfig> {
    let configs = [
        ("num.standby.replicas", config.num_standby_replicas.to_string()),
        ("rack.aware.assignment.tags", config.rack_aware_assignment_tags.join(",")),
    ];
    let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());
    configs.map(|(key, value)| LastAssignmentConfig { key: key.to_owned(), value }).collect()
}
