//! The standard metrics of a process, as Prometheus' client libraries export them.

/// The process at the time of a scrape. A value is `None` if the kernel does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessMetrics {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) virtual_bytes: Option<u64>,
    pub(crate) disk_read_bytes: Option<u64>,
    pub(crate) disk_written_bytes: Option<u64>,
    pub(crate) open_fds: Option<u64>,
    pub(crate) max_fds: Option<u64>,
    pub(crate) start_time_seconds: Option<f64>,
}
