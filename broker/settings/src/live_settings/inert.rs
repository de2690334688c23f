//! Settings that are dynamic in Kafka, restrict nothing, and have no effect in Millstream. Tools set them, so
//! they are validated, stored and described. The broker's settings table explains each.

use crate::setting::Default::{self, Null, Text};
use crate::setting::Kind::{self, Boolean, Double, Int, List, Long, Short};
use crate::setting::Validator::{self, Any, AtLeast, Elements};
use crate::setting::{Importance, Setting, SupportLevel};
use crate::topic_settings::TOPIC_SETTINGS;

const fn inert(name: &'static str, kind: Kind, default: Default, valid: Validator) -> Setting {
    let standing = SupportLevel::Accepted("it does not apply to this broker");
    Setting { name, kind, default, valid, importance: Importance::Low, standing, doc: "" }
}

/// Can be set per broker or cluster-wide.
#[rustfmt::skip]
const CLUSTER_WIDE: &[Setting] = &[
    inert("background.threads", Int, Text("10"), AtLeast(1)),
    inert("group.consumer.assignor.offload.enable", Boolean, Text("true"), Any),
    inert("group.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524_288)),
    inert("group.share.assignor.offload.enable", Boolean, Text("true"), Any),
    inert("group.streams.assignor.offload.enable", Boolean, Text("true"), Any),
    inert("log.cleaner.io.buffer.size", Int, Text("524288"), AtLeast(0)),
    inert("log.cleaner.threads", Int, Text("1"), AtLeast(0)),
    inert("metric.reporters", List, Text("org.apache.kafka.common.metrics.JmxReporter"), Elements { may_be_empty: true }),
    inert("num.io.threads", Int, Text("8"), AtLeast(1)),
    inert("num.network.threads", Int, Text("3"), AtLeast(1)),
    inert("num.recovery.threads.per.data.dir", Int, Text("2"), AtLeast(1)),
    inert("num.replica.fetchers", Int, Text("1"), AtLeast(1)),
    inert("remote.log.index.file.cache.total.size.bytes", Long, Text("1073741824"), AtLeast(1)),
    inert("remote.log.manager.copier.thread.pool.size", Int, Text("10"), AtLeast(1)),
    inert("remote.log.manager.expiration.thread.pool.size", Int, Text("10"), AtLeast(1)),
    inert("remote.log.manager.follower.thread.pool.size", Int, Text("2"), AtLeast(1)),
    inert("remote.log.reader.threads", Int, Text("10"), AtLeast(1)),
    inert("share.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524_288)),
];

/// Can be set only per broker or per listener.
#[rustfmt::skip]
const PER_BROKER: &[Setting] = &[
    inert("sasl.kerberos.kinit.cmd", Kind::String, Text("/usr/bin/kinit"), Any),
    inert("sasl.kerberos.min.time.before.relogin", Long, Text("60000"), Any),
    inert("sasl.kerberos.ticket.renew.jitter", Double, Text("0.05"), Any),
    inert("sasl.kerberos.ticket.renew.window.factor", Double, Text("0.8"), Any),
    inert("sasl.login.refresh.buffer.seconds", Short, Text("300"), Any),
    inert("sasl.login.refresh.min.period.seconds", Short, Text("60"), Any),
    inert("sasl.login.refresh.window.factor", Double, Text("0.8"), Any),
    inert("sasl.login.refresh.window.jitter", Double, Text("0.05"), Any),
    inert("ssl.keymanager.algorithm", Kind::String, Text("SunX509"), Any),
    inert("ssl.protocol", Kind::String, Text("TLSv1.3"), Any),
    inert("ssl.provider", Kind::String, Null, Any),
    inert("ssl.secure.random.implementation", Kind::String, Null, Any),
];

pub(super) fn cluster_wide(name: &str) -> Option<Setting> {
    CLUSTER_WIDE.iter().copied().find(|setting| setting.name == name).or_else(|| topic_default(name))
}

pub(super) fn per_broker(name: &str) -> Option<Setting> {
    PER_BROKER.iter().copied().find(|setting| setting.name == name)
}

/// The broker default of a topic config that has no effect. Kafka: only the first synonym is dynamic.
fn topic_default(name: &str) -> Option<Setting> {
    let mut inert = TOPIC_SETTINGS.iter().filter(|topic| topic.setting.standing != SupportLevel::Honoured);
    inert.find_map(|topic| {
        let synonym = topic.synonyms.first().filter(|synonym| synonym.name == name)?;
        Some(Setting { name: synonym.name, ..topic.setting })
    })
}
