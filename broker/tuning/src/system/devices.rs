//! Device interrupts, network cards, and where a device is attached.

use std::path::Path;

use reactor::network_card;
use reactor::topology::Irq;
use serde::Serialize;

use super::root::System;

/// A network interface that has a device, unlike a bridge or the loopback interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct NetworkCard {
    pub name: String,
    pub is_up: bool,
    pub node: Option<usize>,
    pub irqs: Vec<u32>,
    /// `None` if the driver does not report it. It is in no file, so a copy of a machine lacks it too.
    pub coalescing: Option<Coalescing>,
}

/// See [`network_card::Coalescing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Coalescing {
    pub rx_us: u32,
    pub is_adaptive: bool,
}

impl System {
    /// The interrupts of devices. `None` if the file is hidden or empty, as in most containers.
    pub fn irqs(&self) -> Option<Vec<Irq>> {
        Irq::read_all(&self.path("/"))
    }

    pub(crate) fn network_cards(&self) -> Vec<NetworkCard> {
        let card = |name: String| {
            let (node, irqs) = self.attachment(&self.resolve(format!("/sys/class/net/{name}/device"))?);
            let state = self.read(format!("/sys/class/net/{name}/operstate"));
            let coalescing = self.is_live().then(|| network_card::coalescing(&name).ok()).flatten();
            let coalescing = coalescing.map(|it| Coalescing { rx_us: it.rx_us, is_adaptive: it.is_adaptive });
            Some(NetworkCard { name, is_up: state.as_deref() != Some("down"), node, irqs, coalescing })
        };
        self.list("/sys/class/net").into_iter().filter_map(card).collect()
    }

    /// Returns the NUMA node and the interrupts of the nearest PCI device at or above a sysfs directory.
    pub(super) fn attachment(&self, device: &Path) -> (Option<usize>, Vec<u32>) {
        let nearest = |name| device.ancestors().map(|dir| dir.join(name)).find(|path| self.exists(path));
        // A device without a node has -1.
        let node = nearest("numa_node").and_then(|path| self.value(path));
        (node, nearest("msi_irqs").map(|dir| self.numbered(dir, "")).unwrap_or_default())
    }
}
