use std::future::poll_fn;
use std::sync::Arc;

use reactor::runtime::Main;
use reactor::{Kind, Pin, Plan};
use storage::disk::LocalFuture;

use super::*;

const CLIENTS: usize = 300;
const PER_ROUND: usize = (ROUND_NS / BUDGET_NS) as usize;

thread_local! {
    static QUEUE: Rc<ClientQueue> = ClientQueue::new(queue);
    static SERVED: RefCell<Vec<usize>> = RefCell::default();
}

fn queue() -> Rc<ClientQueue> {
    QUEUE.with(Rc::clone)
}

fn use_budget() {
    let until_ns = host().now_ns() + BUDGET_NS;
    while host().now_ns() < until_ns {}
}

fn serve(client: usize) {
    use_budget();
    SERVED.with_borrow_mut(|served| served.push(client));
}

fn check(arrive: fn(usize)) {
    let main = move || -> LocalFuture<'static, ()> {
        Box::pin(async move {
            (0..CLIENTS).for_each(arrive);
            while let before @ ..CLIENTS = SERVED.with_borrow(Vec::len) {
                host().yield_as(Class::Append).await;
                let served = SERVED.with_borrow(Vec::len) - before;
                assert!(served <= 4 * PER_ROUND, "{served} clients were served during one yield");
            }
            assert_eq!(SERVED.take(), Vec::from_iter(0..CLIENTS));
        })
    };
    on_both_runtimes(Arc::new(main));
}

fn on_both_runtimes(main: Main) {
    for kind in [Kind::Auto, Kind::Portable] {
        let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, main.clone()).unwrap().join().unwrap();
    }
}

#[test]
fn other_work_overtakes_connections_which_stay_in_order() {
    check(|client| {
        let serving = async move {
            let queue = queue();
            let mut turns = queue.turns();
            poll_fn(|context| turns.poll_next(Position::Back, context)).await;
            serve(client);
        };
        host().spawn(Class::Append, Box::pin(serving));
    });
}

#[test]
fn other_work_overtakes_messages_which_stay_in_order() {
    check(|client| _ = host().send(0, Box::new(move || queue().run(move || serve(client)))));
}

#[test]
fn work_with_precedence_gets_more_steps_than_all_clients_together() {
    const STEPS: usize = 200;
    let busy_client = async |client| {
        let queue = queue();
        let mut turns = queue.turns();
        loop {
            poll_fn(|context| turns.poll_next(Position::Back, context)).await;
            serve(client);
            host().yield_as_client().await;
        }
    };
    on_both_runtimes(Arc::new(move || {
        Box::pin(async move {
            let _precedence = queue().take_precedence();
            (0..4).for_each(|client| host().spawn(Class::Append, Box::pin(busy_client(client))));
            for _ in 0..STEPS {
                use_budget();
                host().yield_as(Class::Append).await;
            }
            let served = SERVED.take();
            assert!(served.len() < STEPS && (0..4).all(|it| served.contains(&it)), "{served:?}");
        })
    }));
}
