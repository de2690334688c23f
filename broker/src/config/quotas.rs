//! `quota.window.*` and `controller.quota.window.*`: the time windows over which quotas are measured.

use cluster::quota::Window;

use super::values::Values;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Windows {
    pub(crate) clients: Window,
    /// The window for the controller mutation quota (partitions created and deleted).
    pub(crate) mutations: Window,
}

impl Windows {
    pub(super) fn of(values: &Values) -> Self {
        let window = |samples: &str, seconds: &str| Window {
            samples: values.long(samples),
            sample_ms: values.long(seconds) * 1000,
        };
        Self {
            clients: window("quota.window.num", "quota.window.size.seconds"),
            mutations: window("controller.quota.window.num", "controller.quota.window.size.seconds"),
        }
    }
}
