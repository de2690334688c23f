//! Whether this broker may change the store. It may not before it has compared itself with the store once,
//! nor while a comparison shows that it may be a backup. Any other conflict stops only its partition.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;

use protocol::ids::Uuid;
use tiering::comparison::Reach;

use super::error::TaskError;
use super::waiting::poll;
use crate::context::CoreContext;
use crate::placement::PartitionId;

/// A partition that this core leads, or `None` for the cluster's metadata.
pub(super) type Scope = Option<PartitionId>;

pub(super) struct Clearance {
    context: Rc<CoreContext>,
    unchecked: RefCell<BTreeSet<Scope>>,
    /// This core has looked for its leaderships.
    has_scanned: Cell<bool>,
    conflicts: RefCell<BTreeMap<Scope, Conflict>>,
    /// All cores have made their first comparisons. Later ones delay only their own partitions.
    has_started: Cell<bool>,
}

/// What the store has and this broker lacks. It is not examined again, since new records would soon hide it.
#[derive(Clone)]
pub(super) struct Conflict {
    pub(super) description: String,
    pub(super) segments: Vec<Uuid>,
    /// When the newest of those objects was written.
    pub(super) modified_ms: i64,
    /// Once an operator has overruled a partition's conflict, it no longer stops the others.
    pub(super) reach: Reach,
    /// It stops only its partition if the quorum is no backup, which the store has yet to show.
    pub(super) may_narrow: bool,
}

impl From<Conflict> for TaskError {
    fn from(conflict: Conflict) -> Self {
        match conflict.reach {
            Reach::Partition => Self::PartitionBehind(conflict.description),
            Reach::Node => Self::Behind(conflict.description),
        }
    }
}

impl Clearance {
    pub(super) fn new(context: &Rc<CoreContext>) -> Rc<Self> {
        let (has_scanned, conflicts, has_started) = Default::default();
        let unchecked = RefCell::new((context.core == 0).then_some(None).into_iter().collect());
        Rc::new(Self { context: context.clone(), unchecked, has_scanned, conflicts, has_started })
    }

    pub(super) async fn check(&self) -> Result<(), TaskError> {
        let is_cleared = async || {
            let querying =
                self.context.mailbox.on_every_core(|it: &Rc<Self>| Box::pin(ready(it.own_verdict())));
            let are_checked =
                querying.await.into_iter().collect::<Result<Vec<_>, _>>().map_err(TaskError::Behind)?;
            self.has_started.set(self.has_started.get() || !are_checked.contains(&false));
            Ok(self.has_started.get())
        };
        poll(&self.context, "the first comparison with the object store", is_cleared).await
    }

    pub(super) fn add_leadership(&self, id: PartitionId) {
        self.unchecked.borrow_mut().insert(Some(id));
    }

    /// Ends a search for this core's leaderships.
    pub(super) fn retain_leaderships(&self, is_led: impl Fn(&PartitionId) -> bool) {
        self.unchecked.borrow_mut().retain(|scope| scope.as_ref().is_none_or(&is_led));
        self.conflicts.borrow_mut().retain(|scope, _| scope.as_ref().is_none_or(&is_led));
        self.has_scanned.set(true);
    }

    pub(super) fn set_checked(&self, scope: Scope) {
        self.unchecked.borrow_mut().remove(&scope);
    }

    pub(super) fn conflict(&self, scope: Scope) -> Option<Conflict> {
        self.conflicts.borrow().get(&scope).cloned()
    }

    pub(super) fn set_conflict(&self, scope: Scope, conflict: Option<Conflict>) {
        let is_partial = conflict.as_ref().is_some_and(|it| it.reach == Reach::Partition);
        assert!(scope.is_some() || !is_partial, "outdated cluster metadata stops the whole node");
        match conflict {
            Some(conflict) => self.conflicts.borrow_mut().insert(scope, conflict),
            None => self.conflicts.borrow_mut().remove(&scope),
        };
    }

    /// Whether all of this core's scopes are compared, or else the conflict that stops the node.
    fn own_verdict(&self) -> Result<bool, String> {
        match self.conflicts.borrow().values().find(|it| it.reach == Reach::Node) {
            Some(conflict) => Err(conflict.description.clone()),
            None => Ok(self.has_scanned.get() && self.unchecked.borrow().is_empty()),
        }
    }
}
