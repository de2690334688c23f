//! Batched sends, which only the io_uring runtime has. The peers are plain sockets, so a test can see what
//! has arrived in the middle of an event loop round.

use std::io::{IoSlice, Read};
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::{poll_once, yield_now};
use reactor::{Conn, Kind, host};
use storage::disk::Class;

use super::{both, kinds, run, sleep_ms, spawn};

fn check<F: Future<Output = ()> + 'static>(main: fn() -> F) {
    if kinds().contains(&Kind::Ring) {
        run(Kind::Ring, 1, Arc::new(move || Box::pin(main()))).unwrap();
    }
}

async fn pair() -> (Rc<dyn Conn>, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let conn = host().connect(listener.local_addr().unwrap()).await.unwrap();
    let (peer, _) = listener.accept().unwrap();
    peer.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    (conn, peer)
}

/// Makes the following sends of this round join a batch.
async fn open_batch() {
    let (conn, _peer) = pair().await;
    spawn(yield_now());
    conn.write(&["ok".into()]).await.unwrap();
    assert!(conn.would_batch(&["ok".into()]));
}

/// Blocks the core, so that nothing more is submitted meanwhile.
fn assert_arrives(mut peer: &TcpStream, expected: &[u8]) {
    let mut read = vec![0; expected.len()];
    peer.read_exact(&mut read).unwrap();
    assert_eq!(read, expected);
}

#[test]
fn sends_are_submitted_together_when_the_batch_is_full_or_the_round_ends() {
    check(|| async {
        let mut pairs = Vec::new();
        for _ in 0..70 {
            pairs.push(pair().await);
        }
        let gathers: Vec<_> = (0..70).map(|at| vec![Bytes::from(at.to_string()); 1 + at % 3]).collect();
        open_batch().await;
        let (mut writes, mut submitted) = (Vec::new(), 0);
        for (at, (conn, _)) in pairs.iter().enumerate() {
            assert_eq!(rustix::io::ioctl_fionread(&pairs[submitted].1), Ok(0), "sent before write {at}");
            writes.push(conn.write(&gathers[at]));
            assert!(poll_once(&mut writes[at]).await.is_none());
            if at == 69 {
                yield_now().await;
            }
            if [31, 63, 69].contains(&at) {
                (submitted..=at).for_each(|it| assert_arrives(&pairs[it].1, &gathers[it].concat()));
                submitted = at + 1;
            }
        }
        for write in writes {
            write.await.unwrap();
        }
        assert!(pairs.iter().all(|(conn, _)| conn.was_batched()));
    });
}

#[test]
fn a_lone_send_waits_for_nothing() {
    check(|| async {
        let (conn, peer) = pair().await;
        for _ in 0..2 {
            assert!(poll_once(conn.write(&["ok".into()])).await.is_some(), "no other send can follow");
        }
        yield_now().await;
        spawn(yield_now());
        assert!(poll_once(conn.write(&["ok".into()])).await.is_some(), "the first of its round");
        assert_arrives(&peer, b"okokok");
    });
}

#[test]
fn a_batched_send_precedes_a_large_send_and_a_close() {
    check(|| async {
        let ((conn, peer), (other, _other_peer)) = (pair().await, pair().await);
        open_batch().await;
        assert!(poll_once(conn.write(&["ok".into()])).await.is_none());
        poll_once(other.write(&[vec![0; 100_000].into()])).await;
        assert_arrives(&peer, b"ok");
        assert!(poll_once(conn.write(&["ok".into()])).await.is_none());
        conn.close();
        assert_arrives(&peer, b"ok");
        assert_eq!(conn.write(&["ok".into()]).await.unwrap_err().kind(), std::io::ErrorKind::BrokenPipe);
    });
}

#[test]
fn a_batch_is_submitted_after_a_long_poll_and_before_a_task_resumes() {
    check(|| async {
        let (conn, peer) = pair().await;
        let mut resumed = host().yield_as(Class::Append);
        assert!(poll_once(&mut resumed).await.is_none());
        sleep_ms(1).await;
        open_batch().await;
        assert!(poll_once(conn.write(&["ok".into()])).await.is_none());
        resumed.await;
        assert_arrives(&peer, b"ok");
        // These two run in the same round.
        let slow = async move {
            conn.write(&["direct".into()]).await.unwrap();
            assert!(poll_once(conn.write(&["ok".into()])).await.is_none());
            std::thread::sleep(Duration::from_millis(1));
        };
        both(slow, async move { assert_arrives(&peer, b"directok") }).await;
    });
}

#[test]
fn a_dropped_send_keeps_its_memory_and_socket_until_it_completes() {
    check(|| async {
        for parts in [1, 2] {
            let ((conn, mut peer), data) = (pair().await, Bytes::from(vec![7; 100]));
            open_batch().await;
            assert!(poll_once(conn.write(&vec![data.clone(); parts])).await.is_none());
            drop(conn);
            assert!(!data.is_unique());
            yield_now().await;
            assert!(data.is_unique());
            assert_eq!(peer.read_to_end(&mut Vec::new()).unwrap(), 100 * parts);
        }
    });
}

#[test]
fn a_batched_send_continues_where_a_full_socket_stopped_it() {
    check(|| async {
        for starts_full in [false, true] {
            let ((conn, mut peer), mut sent) = (pair().await, Vec::new());
            let data = Bytes::from(Vec::from_iter(0..251).repeat(239));
            let gather = [data.slice(..1000), data.slice(1000..)];
            while starts_full && let Ok(bytes @ 1..) = conn.write_now(&[IoSlice::new(&data)]) {
                sent.extend_from_slice(&data[..bytes]);
            }
            let blocked = loop {
                assert!(sent.len() < 100 << 20, "writes complete although the peer does not read");
                open_batch().await;
                let mut write = conn.write(&gather);
                sent.extend_from_slice(&data);
                assert!(poll_once(&mut write).await.is_none());
                sleep_ms(1).await;
                if poll_once(&mut write).await.transpose().unwrap().is_none() {
                    break write;
                }
            };
            let reader = std::thread::spawn(move || {
                let mut read = Vec::new();
                peer.read_to_end(&mut read).map(|_| read)
            });
            blocked.await.unwrap();
            assert!(!conn.was_batched());
            conn.close();
            assert!(reader.join().unwrap().unwrap() == sent);
        }
    });
}
