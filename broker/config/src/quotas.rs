//! `quota.window.*` and `controller.quota.window.*`: the time windows over which quotas are measured.

use cluster::quota::Window;

use super::values::Values;

#[derive(Clone, Copy, Debug)]
pub struct Windows {
    pub clients: Window,
    /// The window for the controller mutation quota (partitions created and deleted).
    pub mutations: Window,
}

impl Windows {
    pub fn of(values: &Values) -> Self {
        Self { clients: window(values, "quota"), mutations: window(values, "controller.quota") }
    }
}

pub fn window(values: &Values, prefix: &str) -> Window {
    let setting = |name| values.long(&format!("{prefix}.window.{name}"));
    Window { samples: setting("num"), sample_ms: setting("size.seconds") * 1000 }
}
