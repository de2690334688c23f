use std::future::pending;

use super::*;
use crate::mailbox::testing::counting_mailbox;

/// Stands in for glommio's waker of a task.
#[derive(Default)]
struct Scheduled(AtomicUsize);

impl Wake for Scheduled {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

struct Spawned {
    task: CountedTask,
    scheduled: Arc<Scheduled>,
}

impl Spawned {
    fn new(tasks: &Rc<Tasks>, class: Class, future: impl Future<Output = ()> + 'static) -> Self {
        Self { task: tasks.add(Box::pin(future), class, Work::EVENT_LOOP), scheduled: Arc::default() }
    }

    /// Also returns the number of polls.
    fn run(&self) -> (Poll<()>, usize) {
        let polls = Cell::new(0);
        let waker = Waker::from(self.scheduled.clone());
        let polled = self.task.run(&Context::from_waker(&waker), |_, _| polls.update(|it| it + 1));
        (polled, polls.get())
    }

    fn waker(&self) -> Waker {
        self.task.task.waker.clone()
    }

    fn times_scheduled(&self) -> usize {
        self.scheduled.0.load(Ordering::Relaxed)
    }
}

fn waiting(tasks: &Rc<Tasks>, class: Class) -> Spawned {
    let task = Spawned::new(tasks, class, pending());
    assert_eq!(task.run(), (Poll::Pending, 1));
    task
}

fn waking(tasks: &Rc<Tasks>, class: Class, others: &[&Spawned]) -> Spawned {
    let wakers: Vec<Waker> = others.iter().map(|it| it.waker()).collect();
    Spawned::new(tasks, class, async move { wakers.into_iter().for_each(Waker::wake) })
}

#[test]
fn task_is_counted_once_from_wake_to_poll() {
    let tasks = Tasks::new(counting_mailbox().0);
    let task = Spawned::new(&tasks, Class::Append, pending());
    assert!(tasks.runnable.any(), "a new task is runnable");
    assert!(task.run().0.is_pending());
    assert!(!tasks.runnable.any());
    let waker = task.waker();
    waker.wake_by_ref();
    waker.wake_by_ref();
    assert_eq!((tasks.runnable.appends(), task.times_scheduled()), (1, 1));
    assert!(task.run().0.is_pending());
    assert!(!tasks.runnable.any());
    waker.wake_by_ref();
    drop(task);
    assert!(!tasks.runnable.any(), "a dropped task is not runnable");
    waker.wake();
    assert!(!tasks.runnable.any(), "waking a dropped task has no effect");
}

#[test]
fn cross_thread_wake_goes_through_the_mailbox() {
    let (mailbox, _) = counting_mailbox();
    let tasks = Tasks::new(mailbox.clone());
    let task = waiting(&tasks, Class::Read);
    let waker = task.waker();
    thread::spawn(move || waker.wake()).join().unwrap();
    assert!(!tasks.runnable.any(), "only the core's own thread updates the count");
    assert!(!mailbox.run_some(|| {}));
    assert!(tasks.runnable.any());
}

#[test]
fn only_the_first_tasks_to_wake_are_successors() {
    let tasks = Tasks::new(counting_mailbox().0);
    let woken = [(); SUCCESSORS_MAX + 1].map(|()| waiting(&tasks, Class::Append));
    assert_eq!(waking(&tasks, Class::Append, &woken.each_ref()).run(), (Poll::Ready(()), 1 + SUCCESSORS_MAX));
    assert_eq!(woken.iter().position(|it| it.times_scheduled() > 0), Some(SUCCESSORS_MAX));
    assert_eq!(tasks.runnable.appends(), 1);
}

#[test]
fn no_successor_overtakes_a_scheduled_task() {
    let tasks = Tasks::new(counting_mailbox().0);
    let woken = [Class::Append, Class::Read, Class::Append].map(|class| waiting(&tasks, class));
    assert_eq!(waking(&tasks, Class::Append, &woken.each_ref()).run().1, 2);
    assert_eq!(woken.each_ref().map(Spawned::times_scheduled), [0, 1, 1]);
}

#[test]
fn other_classes_neither_have_nor_are_successors() {
    for (running, woken) in [(Class::Background, Class::Append), (Class::Append, Class::Read)] {
        let tasks = Tasks::new(counting_mailbox().0);
        let task = waiting(&tasks, woken);
        assert_eq!(waking(&tasks, running, &[&task]).run().1, 1);
        assert_eq!(task.times_scheduled(), 1);
    }
}

#[test]
fn successor_that_completes_is_returned_to_the_scheduler() {
    let tasks = Tasks::new(counting_mailbox().0);
    let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
    let task = Spawned::new(&tasks, Class::Append, poll_fn(move |_| polls.next().unwrap()));
    assert_eq!(task.run(), (Poll::Pending, 1));
    assert_eq!(waking(&tasks, Class::Append, &[&task]).run().1, 2);
    assert_eq!((tasks.runnable.appends(), task.times_scheduled()), (1, 1));
    assert_eq!(task.run(), (Poll::Ready(()), 1));
    assert!(!tasks.runnable.any());
}

#[test]
fn task_that_wakes_itself_as_it_completes_is_not_runnable() {
    let tasks = Tasks::new(counting_mailbox().0);
    let ending = poll_fn(|context| {
        context.waker().wake_by_ref();
        Poll::Ready(())
    });
    let task = Spawned::new(&tasks, Class::Append, ending);
    assert_eq!(task.run(), (Poll::Ready(()), 1));
    assert!(!tasks.runnable.any());
}
