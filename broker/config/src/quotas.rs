//! `quota.window.*` and `controller.quota.window.*`: the time windows over which quotas are measured.

use cluster::quota::Window;

use super::keys::*;
use super::values::Values;

#[derive(Clone, Copy, Debug)]
pub struct Windows {
    pub clients: Window,
    /// The window for the controller mutation quota (partitions created and deleted).
    pub mutations: Window,
}

impl Windows {
    pub(crate) fn of(values: &Values) -> Self {
        Self {
            clients: window(values, QUOTA_WINDOW_NUM, QUOTA_WINDOW_SIZE_SECONDS),
            mutations: window(values, CONTROLLER_QUOTA_WINDOW_NUM, CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS),
        }
    }
}

pub(crate) fn window(values: &Values, samples: Key<i64>, seconds: Key<i64>) -> Window {
    Window { samples: values.get(samples), sample_ms: values.get(seconds) * 1000 }
}
