//! Finds a broker's resource usage in the Prometheus text format: that of Millstream, of jmx_exporter's Java
//! agent, or of Redpanda's `/public_metrics`.

use std::io::BufRead;

/// One broker's usage since its start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sample {
    pub(super) cpu_s: f64,
    pub(super) resident_bytes: u64,
    pub(super) cores: Option<u32>,
    start_time_s: Option<f64>,
    uptime_s: Option<f64>,
}

impl Sample {
    pub(super) fn parse(page: impl BufRead) -> Result<Self, String> {
        let [mut cpu_s, mut memory, mut cores, mut start_time_s, mut uptime_s] = [None::<f64>; 5];
        let add = |sum: &mut Option<f64>, value: f64| *sum.get_or_insert(0.0) += value;
        for line in page.lines() {
            let line = line.map_err(|error| error.to_string())?;
            let Some((name, value)) = series(&line) else { continue };
            match name {
                "process_cpu_seconds_total" if cpu_s.is_some() => {
                    return Err("it has the metrics of several processes".to_owned());
                }
                "process_cpu_seconds_total" => cpu_s = Some(value),
                "process_resident_memory_bytes" | "redpanda_memory_allocated_memory" => {
                    add(&mut memory, value)
                }
                "process_start_time_seconds" => start_time_s = Some(value),
                "redpanda_application_uptime_seconds_total" => uptime_s = Some(value),
                // These two have one series per core.
                "millstream_connections" => add(&mut cores, 1.0),
                "redpanda_cpu_busy_seconds_total" => {
                    add(&mut cpu_s, value);
                    add(&mut cores, 1.0);
                }
                _ if name.eq_ignore_ascii_case("java_lang_OperatingSystem_AvailableProcessors") => {
                    cores = Some(value);
                }
                _ => {}
            }
        }
        let cpu_s =
            cpu_s.ok_or("it has neither process_cpu_seconds_total nor redpanda_cpu_busy_seconds_total")?;
        let resident_bytes = memory.ok_or("it has no metric of resident memory")? as u64;
        start_time_s.or(uptime_s).ok_or("it has no start time, so a restart would go unnoticed")?;
        Ok(Self { cpu_s, resident_bytes, cores: cores.map(|it| it as u32), start_time_s, uptime_s })
    }

    /// Whether this is still the process of `before`, which was sampled at most `elapsed_s` earlier. Its CPU
    /// time alone cannot tell, because a new process may have used more than the old one had.
    pub(super) fn continues(&self, before: &Self, elapsed_s: f64) -> bool {
        self.start_time_s == before.start_time_s
            && self.uptime_s.is_none_or(|uptime_s| uptime_s >= elapsed_s)
            && self.cpu_s >= before.cpu_s
    }
}

/// Parses `name{labels} value timestamp`, where labels and timestamp are optional.
fn series(line: &str) -> Option<(&str, f64)> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    let rest = if rest.starts_with('{') { rest.rsplit_once('}')?.1 } else { rest };
    let value: f64 = rest.split_whitespace().next()?.parse().ok()?;
    (value.is_finite() && value >= 0.0).then_some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLSTREAM: &str = "millstream_connections{core=\"0\"} 7\nmillstream_connections{core=\"1\"} 0\n\
        millstream_connections_moved_total{core=\"0\"} 1\n# TYPE process_cpu_seconds counter\n\
        process_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 4096\nprocess_start_time_seconds 17.25\n";
    const JMX: &str = "process_cpu_seconds_total{rack=\"a} 9\",} 20.0 1700000000000\n\
        process_start_time_seconds 1.7E9\nprocess_resident_memory_bytes 1.5E9\n";
    const REDPANDA: &str = "redpanda_application_uptime_seconds_total{} 50.000000\n\
        redpanda_cpu_busy_seconds_total{shard=\"0\"} 1.25\nredpanda_cpu_busy_seconds_total{shard=\"1\"} 2.0\n\
        redpanda_memory_allocated_memory{shard=\"0\"} 300\nredpanda_memory_allocated_memory{shard=\"1\"} 400\n";

    fn parse(page: &str) -> Result<Sample, String> {
        Sample::parse(page.as_bytes())
    }

    #[test]
    fn three_kinds_of_broker_are_understood() {
        let usage = |page: &str| parse(page).map(|it| (it.cpu_s, it.resident_bytes, it.cores)).unwrap();
        assert_eq!(usage(MILLSTREAM), (1.5, 4096, Some(2)));
        assert_eq!(usage(REDPANDA), (3.25, 700, Some(2)));
        assert_eq!(usage(JMX), (20.0, 1_500_000_000, None));
        assert_eq!(usage(&format!("{JMX}java_lang_operatingsystem_availableprocessors 8.0")).2, Some(8));
    }

    #[test]
    fn incomplete_and_ambiguous_pages_are_rejected() {
        let without = ["20.0", "1.7E9", "1.5E9"].map(|value| JMX.replace(value, "NaN"));
        for page in without.into_iter().chain([JMX.repeat(2), "<html>".to_owned()]) {
            assert!(parse(&page).is_err(), "{page}");
        }
    }

    #[test]
    fn a_restart_is_noticed_even_if_the_cpu_time_did_not_fall() {
        let continues = |page: &str, from: &str, to: &str| {
            parse(&page.replace(from, to)).unwrap().continues(&parse(page).unwrap(), 60.0)
        };
        assert!(continues(MILLSTREAM, "1.5", "9") && continues(REDPANDA, "50.0", "110.0"));
        assert!(!continues(MILLSTREAM, "17.25", "18") && !continues(REDPANDA, "50.0", "55.0"));
        assert!(!continues(MILLSTREAM, "1.5", "1"));
    }
}
