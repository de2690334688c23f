//! Settings for metrics and config providers.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("metric.reporters", List, Text("org.apache.kafka.common.metrics.JmxReporter"), Elements { may_be_empty: true }, Low, ClusterWide, Accepted(JMX),
        "Plug-ins that report metrics.");
    row("metrics.num.samples", Int, Text("2"), AtLeast(1), Low, ReadOnly, Accepted(JMX),
        "Number of samples over which rates are computed.");
    row("metrics.sample.window.ms", Long, Text("30000"), AtLeast(1), Low, ReadOnly, Accepted(JMX),
        "Duration of each metrics sample.");
    row("metrics.recording.level", String, Text("INFO"), Any, Low, ReadOnly, Accepted(JMX),
        "Which metrics are recorded.");
    row("kafka.metrics.reporters", List, Text(""), Elements { may_be_empty: true }, Low, ReadOnly, Accepted(JMX),
        "Plug-ins that report Kafka's legacy metrics.");
    row("kafka.metrics.polling.interval.secs", Int, Text("10"), AtLeast(1), Low, ReadOnly, Accepted(JMX),
        "How often the legacy metrics reporters are polled.");
    row("telemetry.max.bytes", Int, Text("1048576"), AtLeast(1), Low, ReadOnly, Honoured,
        "Maximum size of the metrics in one client telemetry push.") => TELEMETRY_MAX_BYTES: usize, telemetry_max_bytes;
    row("config.providers", List, Text(""), Elements { may_be_empty: true }, Low, ClusterWide, Honoured,
        "Config providers, which resolve values from external sources.");
}
