//! A single-threaded executor that polls tasks in an order chosen by a seed. The simulator and all
//! interleaving tests run on it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};

use super::random::Random;
use crate::disk::LocalFuture;

/// A handle to one set of tasks; clones share it. Dropping the last drops the tasks.
#[derive(Clone)]
pub struct Executor {
    tasks: Rc<Tasks>,
}

struct Tasks {
    /// Tasks that are not being polled right now.
    parked: RefCell<BTreeMap<u64, LocalFuture<'static, ()>>>,
    ready: Arc<Ready>,
    next_id: Cell<u64>,
    random: RefCell<Random>,
}

/// The ids of the tasks that have been woken.
#[derive(Default)]
struct Ready {
    ids: Mutex<Vec<u64>>,
    /// Read without the lock, because the simulator checks every core before each step.
    has_any: AtomicBool,
}

impl Executor {
    pub fn new(seed: u64) -> Self {
        let tasks = Tasks {
            parked: RefCell::default(),
            ready: Arc::default(),
            next_id: Cell::new(0),
            random: RefCell::new(Random::new(seed)),
        };
        Self { tasks: Rc::new(tasks) }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let id = self.tasks.next_id.get();
        self.tasks.next_id.set(id + 1);
        self.tasks.parked.borrow_mut().insert(id, Box::pin(task));
        self.tasks.ready.add(id);
    }

    /// Polls one ready task; false if none is ready.
    pub fn step(&self) -> bool {
        if self.is_idle() {
            return false;
        }
        let id = self.tasks.ready.take_any(&mut self.tasks.random.borrow_mut());
        // A task that has finished may have been woken once more.
        let Some(mut task) = self.tasks.parked.borrow_mut().remove(&id) else { return true };
        let waker = Waker::from(Arc::new(Wakeup { id, ready: Arc::clone(&self.tasks.ready) }));
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.parked.borrow_mut().insert(id, task);
        }
        true
    }

    /// Runs until no task is ready. Returns how many are left waiting.
    pub fn run(&self) -> usize {
        while self.step() {}
        self.waiting()
    }

    /// Runs at most `steps` polls and stops, typically to simulate a crash at that point. Returns false if
    /// all tasks stalled earlier.
    pub fn run_for(&self, steps: u64) -> bool {
        (0..steps).all(|_| self.step())
    }

    /// Runs all tasks until `future` completes.
    ///
    /// # Panics
    /// If all tasks stall first, which indicates a deadlock.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let woken = Arc::new(Ready::default());
        let waker = Waker::from(Arc::new(Wakeup { id: 0, ready: Arc::clone(&woken) }));
        let mut context = Context::from_waker(&waker);
        let mut is_woken = true;
        loop {
            let others_first = self.tasks.random.borrow_mut().one_in(2);
            if others_first || !is_woken {
                let progressed = self.step();
                is_woken |= !woken.is_empty();
                assert!(progressed || is_woken, "stalled: {} other tasks are waiting", self.waiting());
            }
            if is_woken {
                woken.clear();
                if let Poll::Ready(result) = future.as_mut().poll(&mut context) {
                    return result;
                }
                is_woken = !woken.is_empty();
            }
        }
    }

    /// Whether no task is ready to run.
    pub fn is_idle(&self) -> bool {
        self.tasks.ready.is_empty()
    }

    /// The number of unfinished tasks.
    pub fn waiting(&self) -> usize {
        self.tasks.parked.borrow().len()
    }

    /// Drops all tasks immediately, as when the process is killed.
    pub fn kill(&self) {
        // Order: move the tasks out first, because dropping a task may spawn or wake others.
        let tasks = std::mem::take(&mut *self.tasks.parked.borrow_mut());
        drop(tasks);
        self.tasks.parked.borrow_mut().clear();
        self.tasks.ready.clear();
    }
}

impl Ready {
    fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Acquire)
    }

    fn add(&self, id: u64) {
        let mut ids = self.lock();
        if !ids.contains(&id) {
            ids.push(id);
        }
        self.has_any.store(true, Ordering::Release);
    }

    fn take_any(&self, random: &mut Random) -> u64 {
        let mut ids = self.lock();
        let chosen = random.below(ids.len() as u64);
        let id = ids.swap_remove(usize::try_from(chosen).expect("an index"));
        self.has_any.store(!ids.is_empty(), Ordering::Release);
        id
    }

    fn clear(&self) {
        let mut ids = self.lock();
        ids.clear();
        self.has_any.store(false, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<u64>> {
        self.ids.lock().expect("the lock is not poisoned")
    }
}

struct Wakeup {
    id: u64,
    ready: Arc<Ready>,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.ready.add(self.id);
    }
}

/// Yields to other tasks `yields` times.
pub async fn pause(yields: u64) {
    for _ in 0..yields {
        YieldOnce(false).await;
    }
}

struct YieldOnce(bool);

impl Future for YieldOnce {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.0, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order_of(seed: u64) -> Vec<u64> {
        let executor = Executor::new(seed);
        let order = Rc::new(RefCell::new(Vec::new()));
        for name in 0..8 {
            let order = Rc::clone(&order);
            executor.spawn(async move {
                pause(2).await;
                order.borrow_mut().push(name);
            });
        }
        assert_eq!(executor.run(), 0);
        order.take()
    }

    #[test]
    fn seed_determines_task_order() {
        assert_eq!(order_of(1), order_of(1));
        assert_ne!(order_of(1), order_of(2));
    }

    #[test]
    #[should_panic(expected = "stalled")]
    fn deadlock_panics() {
        Executor::new(1).block_on(std::future::pending::<()>());
    }

    #[test]
    fn a_result_that_depends_on_another_task_arrives() {
        let executor = Executor::new(3);
        let cell = Rc::new(Cell::new(0));
        let task_cell = Rc::clone(&cell);
        executor.spawn(async move {
            pause(5).await;
            task_cell.set(7);
        });
        let got = executor.block_on(async {
            while cell.get() == 0 {
                pause(1).await;
            }
            cell.get()
        });
        assert_eq!(got, 7);
    }
}
