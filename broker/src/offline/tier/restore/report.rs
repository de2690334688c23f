//! Shows what a restore brings back, and what it does not.

use std::collections::BTreeSet;

use cli::cluster::format_size;
use cli::failure::Failure;
use cli::output::{Output, Table, count, format_time};
use cluster::controller::is_internal_topic;
use cluster::metadata::{Image, ResourceKind, Topic};
use config::groups::OFFSETS_TOPIC;
use config::schema_registry::SCHEMAS_TOPIC;
use server::tier::cluster_backup::Authorization;
use settings::tiering_settings::is_tiered;
use tiering::metadata::METADATA_TOPIC;
use tiering::restore::RestoredPartition;

use super::credentials;
use super::plan::{Plan, Target};
use crate::offline::tier::name_of;

/// A cluster that has written more recently may still be running.
const RECENT_MS: i64 = 600_000;
/// A backup that is this much older than a segment shows that backups failed or were disabled.
const OUTDATED_MS: i64 = 3_600_000;

pub(super) fn print(plan: &Plan, target: &Target<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.table(&table(plan))?;
    output.line("")?;
    if let Some(backup) = &plan.backup {
        let (cluster, time) = (&backup.header.cluster_id, format_time(backup.header.created_ms));
        output.message(&format!("From the backup of cluster {cluster} at {time}:"))?;
        output.message(&format!("  {}", contents(plan)))?;
    }
    output.line("Not restored:")?;
    let warnings =
        [warnings(plan, target), activity_warnings(plan, target.now_ms), topic_warnings(plan, target)]
            .concat();
    for (prefix, lines) in [("  ", missing(plan)), ("WARNING: ", warnings), ("ERROR: ", errors(plan, target))]
    {
        lines.iter().try_for_each(|line| output.message(&format!("{prefix}{line}")))?;
    }
    output.flush()
}

/// What the operator has to correct, or accept explicitly.
fn errors(plan: &Plan, target: &Target<'_>) -> Vec<String> {
    let mut errors = Vec::new();
    if weakens_authorization(plan, target) {
        errors.push(
            "this node would allow what the old cluster denied; set authorizer.class.name, super.users, \
             oauth_groups_claim and allow.everyone.if.no.acl.found as they were"
                .to_owned(),
        );
    }
    errors.extend(segment_errors(plan));
    errors
}

pub(super) fn weakens_authorization(plan: &Plan, target: &Target<'_>) -> bool {
    plan.backup.as_ref().is_some_and(|it| it.header.is_stricter_than(target.config))
}

pub(super) fn segment_errors(plan: &Plan) -> Vec<String> {
    let mut errors = Vec::new();
    for restored in plan.partitions.values() {
        let name = name_of(&restored.partition);
        errors.extend(restored.errors.iter().map(ToString::to_string));
        errors.extend(restored.gaps.iter().map(|gap| {
            let cause = match Some(gap) == restored.leading_gap() {
                true => "; they are lost, or have expired while the bucket was full",
                false => "",
            };
            format!("{name}: no segment has the offsets {} to {}{cause}", gap.start, gap.end - 1)
        }));
    }
    errors
}

fn table(plan: &Plan) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "SEGMENTS", "SIZE", "NEWEST RECORD"]);
    for topic in plan.image.topics.iter().filter(|topic| is_tiered_in(&plan.image, topic)) {
        for partition in topic.partitions() {
            let restored = plan.partitions.get(&(topic.id, partition.index));
            let (offsets, segments) =
                restored.map(|it| (it.prefix.offsets.clone(), &it.segments[..])).unwrap_or_default();
            table.row(vec![
                topic.name.to_string(),
                partition.index.to_string(),
                offsets.start.to_string(),
                offsets.end.to_string(),
                segments.len().to_string(),
                format_size(segments.iter().map(|it| it.bytes).sum()),
                segments.iter().map(|it| it.max_timestamp_ms).max().map_or("-".to_owned(), format_time),
            ]);
        }
    }
    table
}

fn contents(plan: &Plan) -> String {
    let (security, old) = (&plan.image.security, plan.backup.iter().map(|it| &it.image.security));
    let counts = [
        (user_topics(plan).filter(|it| plan.selection.topics[&it.name].is_in_backup).count(), "topic"),
        (record_counts(plan, OFFSETS_TOPIC).flatten().sum(), "committed offset"),
        (record_counts(plan, SCHEMAS_TOPIC).flatten().sum(), "schema registry record"),
        (BTreeSet::from_iter(old.flat_map(|it| it.scram.keys()).map(|(user, _)| user)).len(), "user"),
        (security.acls.len(), "ACL"),
        (security.quotas.len(), "quota"),
    ];
    counts.map(|(number, noun)| count(number as u64, noun)).join(", ")
}

fn missing(plan: &Plan) -> Vec<String> {
    let left_out = plan.partitions.values().flat_map(left_out_segments);
    let mut lines = vec!["the records from END on, which had not been copied".to_owned()];
    lines.extend(left_out);
    if lines.len() > 1 {
        lines[0] = "the records that had not been copied".to_owned();
    }
    lines.extend(listing(plan, "all records of the topics that are not tiered", |it| {
        !is_tiered_in(&plan.image, it)
    }));
    let transactions = plan.partitions.values().flat_map(RestoredPartition::open_transactions).count() as u64;
    if transactions > 0 {
        lines.push(format!("{} open at END, which will be aborted", count(transactions, "transaction")));
    }
    if plan.clamped_offsets > 0 {
        lines.push(format!(
            "{} beyond END, which will be set to END",
            count(plan.clamped_offsets, "committed offset")
        ));
    }
    let skipped = plan.selection.skipped.iter();
    lines.extend(
        skipped.map(|(topic, why)| format!("the topic {} with the ID {}: {why}", topic.name, topic.id)),
    );
    lines.extend(credentials::missing(plan));
    lines.push(
        "share groups, transactional IDs, delegation tokens and the settings of single brokers".to_owned(),
    );
    lines
}

fn left_out_segments(restored: &RestoredPartition) -> Vec<String> {
    let (name, others) = (name_of(&restored.partition), &restored.other_branches);
    let first = others.iter().map(|it| it.start_offset).min().unwrap_or(0);
    let last = others.iter().map(|it| it.last_offset).max().unwrap_or(0);
    let kinds = [
        (others.len(), format!("of another branch, within the offsets {first} to {last}; see --branch")),
        (restored.abandoned, "that an operator gave up; see --as-of".to_owned()),
        (restored.unfinished, "from END on without a manifest, as after an interrupted copy".to_owned()),
    ];
    let found = kinds.into_iter().filter(|(segments, _)| *segments > 0);
    found.map(|(segments, what)| format!("{name}: {} {what}", count(segments as u64, "segment"))).collect()
}

fn warnings(plan: &Plan, target: &Target<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    if plan.backup.is_none() {
        lines.push(
            "there is NO BACKUP, so no settings, committed offsets, schemas, users, ACLs or quotas"
                .to_owned(),
        );
    }
    if plan.image.security.acls.is_empty() {
        lines.push(match Authorization::of(target.config) {
            Authorization::DenyWithoutAcl => {
                "there are NO ACLs: only super users will have access".to_owned()
            }
            _ => "there are NO ACLs: every client that can connect will have full access".to_owned(),
        });
    }
    if plan.image.security.acls.iter().next().is_some() || plan.image.security.scram.iter().next().is_some() {
        // Such a broker writes nothing, so the store cannot show that there was one.
        lines.push(
            "review the users and ACLs: the backup lacks later changes, and those made while the object store \
             was ahead of the brokers"
                .to_owned(),
        );
    }
    for topic in [OFFSETS_TOPIC, SCHEMAS_TOPIC] {
        let lacking = record_counts(plan, topic).filter(Option::is_none).count() as u64;
        if lacking > 0 {
            lines.push(format!("there is no backup of {} of {topic}", count(lacking, "partition")));
        }
    }
    lines
}

/// What has happened in the bucket since the backup.
pub(super) fn activity_warnings(plan: &Plan, now_ms: i64) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(cluster) = &plan.successor {
        lines.push(format!(
            "this backup was ALREADY RESTORED, as cluster {cluster}, which will lose the objects; restore only \
             one node, and let the others join it"
        ));
    }
    lines.extend(plan.contested_backups.iter().map(|key| {
        format!("{key} is used, but a lower revision was written after it; if it is from a test of a backup, remove it")
    }));
    let copied_ms = plan.selection.topics.values().filter_map(|it| Some(it.copied_ms?.1)).max();
    let backup_ms = plan.backup.as_ref().map(|it| it.header.created_ms);
    if let Some((copied_ms, backup_ms)) = copied_ms.zip(backup_ms)
        && copied_ms.saturating_sub(backup_ms) > OUTDATED_MS
    {
        lines.push(format!(
            "the backup is OUTDATED, as segments were copied until {}; check retention, users and ACLs",
            format_time(copied_ms)
        ));
    }
    if let Some(ms) = copied_ms.max(backup_ms).filter(|ms| *ms > now_ms - RECENT_MS) {
        lines.push(format!(
            "the old cluster was still running at {}; make sure that it has stopped",
            format_time(ms)
        ));
    }
    lines
}

fn topic_warnings(plan: &Plan, target: &Target<'_>) -> Vec<String> {
    let is_new = |topic: &Topic| {
        is_tiered_in(&plan.image, topic)
            && !plan.backup.as_ref().is_some_and(|it| is_tiered_in(&it.image, topic))
    };
    let has_expired = |topic: &Topic| {
        let retention_ms =
            plan.image.topic_config(&topic.name, target.config.node_id, &target.config.statics).retention_ms;
        let mut oldest = plan.partitions_of(topic).filter_map(|it| it.segments.first());
        retention_ms >= 0 && oldest.any(|it| it.max_timestamp_ms < target.now_ms - retention_ms)
    };
    let lacks_start =
        |topic: &Topic| plan.partitions_of(topic).any(|it| !it.is_start_known && !it.segments.is_empty());
    let lines = [
        listing(
            plan,
            "these topics get unlimited retention; check their settings and partition counts",
            is_new,
        ),
        listing(plan, "records that were deleted after the last copy may reappear in", lacks_start),
        listing(plan, "without --unlimited-retention, the node will delete expired segments of", has_expired),
    ];
    lines.into_iter().flatten().collect()
}

/// `None` if no topic matches.
fn listing(plan: &Plan, text: &str, matches: impl Fn(&Topic) -> bool) -> Option<String> {
    let names: Vec<&str> = user_topics(plan).filter(|it| matches(it)).map(|it| &*it.name).collect();
    (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
}

fn user_topics(plan: &Plan) -> impl Iterator<Item = &Topic> {
    plan.image
        .topics
        .iter()
        .filter(|it| !is_internal_topic(&it.name) && ![METADATA_TOPIC, SCHEMAS_TOPIC].contains(&&*it.name))
}

/// For each partition of an internal topic; `None` if it has no backup.
fn record_counts(plan: &Plan, topic: &str) -> impl Iterator<Item = Option<usize>> {
    let ids = plan
        .image
        .topics
        .by_name(topic)
        .into_iter()
        .flat_map(|topic| topic.partitions().iter().map(|it| (topic.id, it.index)));
    ids.map(|id| plan.logs.get(&id).map(Vec::len))
}

fn is_tiered_in(image: &Image, topic: &Topic) -> bool {
    image.topics.by_id(topic.id).is_some() && is_tiered(image.configs.of(ResourceKind::Topic, &topic.name))
}
