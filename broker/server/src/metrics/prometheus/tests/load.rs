//! The gauges of a core's queues, which are empty whenever a test could scrape a whole broker.
#![allow(clippy::disallowed_methods, reason = "the transfers need a file")]

use std::sync::{Arc, mpsc};
use std::task::Poll;

use futures_util::future::join_all;
use reactor::{Pin, Plan, host};
use storage::disk::{Class, LocalFuture, Mode};
use test_support::metrics_page::MetricsPage;

use super::*;

const READS: usize = 500;

#[test]
fn queued_jobs_and_transfers_are_counted() {
    let (sender, receiver) = mpsc::channel();
    let main = move || -> LocalFuture<'static, ()> {
        let sender = sender.clone();
        Box::pin(async move {
            let file = host().disks()[0].open("file", Mode::DirectCreate).await.unwrap();
            // The helper thread that opened the file may still count as running.
            while host().load().transfers > 0 {
                host().sleep(std::time::Duration::from_millis(1)).await;
            }
            let mut reads: Vec<_> = (0..READS).map(|_| file.read_at(0, 4096, Class::Read)).collect();
            std::future::poll_fn(|context| {
                reads.retain_mut(|read| read.as_mut().poll(context).is_pending());
                Poll::Ready(())
            })
            .await;
            (0..3).for_each(|_| _ = host().send(0, Box::new(|| {})));
            let state = CoreState { load: host().load(), ..CoreState::default() };
            sender.send(encode(&scrape_of(vec![Some(Metrics::default().snapshot(state))]))).unwrap();
            join_all(reads).await;
        })
    };
    let directory = test_support::test_dir::TestDir::new("load");
    let plan = Plan { pin: Pin::Off, ..Plan::new(1, vec![directory.path().to_owned()]) };
    let runtime = reactor::start(plan, Arc::new(main)).unwrap();
    let environment = runtime.environment();
    let uses_ring = environment.kind == reactor::Kind::Ring
        && environment.dirs[0].direct == reactor::runtime::DirectIo::Yes;
    runtime.join().unwrap();
    let page = MetricsPage::parse(&receiver.recv().unwrap());
    let (started, waiting) = (page.get("disk_transfers"), page.get("disk_transfers_waiting"));
    if uses_ring {
        page.assert_values(&[("mailbox_jobs", 3)]);
        assert!(started > 0.0 && waiting > 0.0 && started + waiting == READS as f64, "{started} + {waiting}");
    } else {
        // Helper threads complete reads meanwhile, and report each with a job.
        page.assert_within("mailbox_jobs", 3.0..=3.0 + READS as f64);
        assert!(started + waiting <= READS as f64, "{started} + {waiting}");
    }
}
