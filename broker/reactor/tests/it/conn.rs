use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_lite::future::{or, poll_once};
use reactor::{Conn, Kind, host};

use super::{both, check, kinds, run, sleep_ms, spawn};

/// Starts a server that echoes each connection's data until the peer closes it.
fn echo_server() -> SocketAddr {
    let listener = host().listen("127.0.0.1:0".parse().unwrap(), 128).unwrap();
    let address = listener.local();
    spawn(async move {
        while let Ok(socket) = listener.accept().await {
            assert_eq!(socket.local, address);
            let conn = host().adopt(socket).unwrap();
            spawn(async move {
                let mut buffer = BytesMut::new();
                while conn.read(&mut buffer).await.is_ok_and(|n| n > 0) {
                    conn.write(&[buffer.split().freeze()]).await.unwrap();
                }
                conn.close();
            });
        }
    });
    address
}

async fn read_exactly(conn: &Rc<dyn Conn>, bytes: usize) -> BytesMut {
    let mut read = BytesMut::with_capacity(bytes);
    while read.len() < bytes {
        assert_ne!(
            conn.read(&mut read).await.unwrap(),
            0,
            "end of stream after {} of {bytes} bytes",
            read.len()
        );
    }
    read
}

/// Returns bytes whose values depend on their position.
fn pattern(bytes: usize) -> Bytes {
    Bytes::from(Vec::from_iter(0..251).repeat(bytes / 251 + 1)).slice(..bytes)
}

#[test]
fn echo_returns_what_was_sent() {
    check(1, || async {
        let conn = host().connect(echo_server()).await.unwrap();
        for bytes in [1, 100, 4096, 70_000] {
            let sent = pattern(bytes);
            conn.write(std::slice::from_ref(&sent)).await.unwrap();
            assert_eq!(read_exactly(&conn, bytes).await, sent);
        }
    });
}

#[test]
fn large_gather_list_reaches_a_slow_reader_intact() {
    check(1, || async {
        let (near, far) = pair().await;
        // 5000 parts of uneven size, some empty, together 20 MB: more than any socket buffer.
        let data = pattern(20_000_000);
        let mut gather = Vec::new();
        let mut from = 0;
        for part in 0..5000 {
            let to = if part == 4999 { data.len() } else { (from + part % 7 * 1300).min(data.len()) };
            gather.push(data.slice(from..to));
            from = to;
        }
        let (reader, writer) = (far.clone(), near.clone());
        let expected = data.clone();
        let reading = async move {
            let mut read = BytesMut::new();
            while read.len() < expected.len() {
                if read.len().is_multiple_of(3) {
                    sleep_ms(1).await;
                }
                read.reserve(64 * 1024);
                assert_ne!(reader.read(&mut read).await.unwrap(), 0);
            }
            assert!(read == expected, "the bytes arrived in another order");
        };
        both(reading, async move { writer.write(&gather).await.unwrap() }).await;
        // The opposite direction still works.
        far.write(&[Bytes::from_static(b"ok")]).await.unwrap();
        assert_eq!(read_exactly(&near, 2).await, b"ok"[..]);
    });
}

async fn pair() -> (Rc<dyn Conn>, Rc<dyn Conn>) {
    let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
    let near = host().connect(listener.local()).await.unwrap();
    (near, host().adopt(listener.accept().await.unwrap()).unwrap())
}

#[test]
fn arrived_resolves_on_the_last_byte_or_end_of_stream() {
    for kind in kinds() {
        let main = move || async move {
            let (near, far) = pair().await;
            let mut arrived = far.arrived(40_000);
            for _ in 0..3 {
                near.write(&[pattern(10_000)]).await.unwrap();
                sleep_ms(10).await;
                if poll_once(&mut arrived).await.is_some() {
                    return assert_eq!(kind, Kind::Portable, "woken before all bytes arrived");
                }
            }
            near.write(&[pattern(10_000)]).await.unwrap();
            arrived.await;
            read_exactly(&far, 40_000).await;
            near.close();
            far.arrived(40_000).await;
            assert_eq!(far.read(&mut BytesMut::new()).await.unwrap(), 0);
        };
        run(kind, 1, Arc::new(move || Box::pin(main()))).unwrap();
    }
}

#[test]
fn small_read_works_after_arrived_is_canceled() {
    check(1, || async {
        let (near, far) = pair().await;
        or(far.arrived(40_000), sleep_ms(10)).await;
        let reading = async move { assert_eq!(read_exactly(&far, 2).await, b"ok"[..]) };
        let writer = near.clone();
        both(reading, async move {
            sleep_ms(10).await;
            writer.write(&[Bytes::from_static(b"ok")]).await.unwrap();
        })
        .await;
    });
}

#[test]
fn one_task_reads_while_another_is_blocked_writing() {
    check(1, || async {
        let conn = host().connect(echo_server()).await.unwrap();
        let (reader, writer) = (conn.clone(), conn);
        let sent = pattern(8_000_000);
        let parts = [sent.clone()];
        let reading = async move { assert!(read_exactly(&reader, sent.len()).await == sent) };
        both(reading, async move { writer.write(&parts).await.unwrap() }).await;
    });
}

#[test]
fn read_allocates_only_when_data_arrives() {
    check(1, || async {
        let conn = host().connect(echo_server()).await.unwrap();
        conn.write(&[Bytes::from_static(b"hello")]).await.unwrap();
        let mut read = BytesMut::new();
        assert_eq!(conn.read(&mut read).await.unwrap(), 5);
        assert_eq!(read, b"hello"[..]);
        let mut idle = BytesMut::new();
        let (reader, sleeper) = (conn.clone(), conn);
        both(
            async move {
                assert_eq!(reader.read(&mut idle).await.unwrap(), 0);
                assert_eq!(idle.capacity(), 0);
            },
            async move {
                sleep_ms(20).await;
                sleeper.close();
            },
        )
        .await;
    });
}

#[test]
fn close_ends_a_pending_write() {
    check(1, || async {
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let near = host().connect(listener.local()).await.unwrap();
        let _far = host().adopt(listener.accept().await.unwrap()).unwrap();
        let (writer, closer) = (near.clone(), near);
        both(
            async move {
                let parts = [pattern(30_000_000)];
                assert!(
                    writer.write(&parts).await.is_err(),
                    "the write must fail, since the peer never reads"
                );
            },
            async move {
                sleep_ms(20).await;
                closer.close();
            },
        )
        .await;
    });
}

#[test]
fn end_of_stream_is_seen_after_pending_data() {
    check(1, || async {
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let near = host().connect(listener.local()).await.unwrap();
        let far = host().adopt(listener.accept().await.unwrap()).unwrap();
        far.write(&[Bytes::from_static(b"bye")]).await.unwrap();
        far.close();
        sleep_ms(5).await;
        assert_eq!(read_exactly(&near, 3).await, b"bye"[..]);
        assert_eq!(near.read(&mut BytesMut::new()).await.unwrap(), 0);
    });
}

#[test]
fn a_dropped_read_loses_nothing() {
    check(1, || async {
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let near = host().connect(listener.local()).await.unwrap();
        let far = host().adopt(listener.accept().await.unwrap()).unwrap();
        for round in 0..20 {
            let mut buffer = BytesMut::new();
            let reading = far.read(&mut buffer);
            let timeout = async {
                host().sleep(std::time::Duration::from_micros(300)).await;
                Ok(usize::MAX)
            };
            let outcome = or(reading, timeout).await.unwrap();
            assert_eq!(outcome, usize::MAX, "round {round}: nothing was sent yet");
            near.write(&[pattern(10)]).await.unwrap();
            assert_eq!(read_exactly(&far, 10).await, pattern(10));
        }
    });
}

#[test]
fn many_concurrent_senders_are_received_intact() {
    check(1, || async {
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 512).unwrap();
        let mut pairs = Vec::new();
        for _ in 0..300 {
            let near = host().connect(listener.local()).await.unwrap();
            let far = host().adopt(listener.accept().await.unwrap()).unwrap();
            pairs.push((near, far));
        }
        for round in 1..=5 {
            let sent = pattern(round * 3000);
            let readings = pairs.iter().map(|(near, far)| async {
                near.write(std::slice::from_ref(&sent)).await.unwrap();
                let mut read = BytesMut::new();
                while read.len() < sent.len() {
                    // Supply no capacity, so that the runtime has to provide the buffer.
                    let mut part = BytesMut::new();
                    assert_ne!(far.read(&mut part).await.unwrap(), 0);
                    read.extend_from_slice(&part);
                }
                assert!(read == sent, "round {round}");
            });
            // All clients write before the ring reports any data.
            let mut readings: Vec<_> = readings.map(Box::pin).collect();
            let all = std::future::poll_fn(|context| {
                readings.retain_mut(|reading| reading.as_mut().poll(context).is_pending());
                if readings.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
            });
            all.await;
        }
    });
}

#[test]
fn a_second_listener_on_a_port_is_refused() {
    check(1, || async {
        let first = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let second = host().listen(first.local(), 1).err().unwrap();
        assert_eq!(second.kind(), std::io::ErrorKind::AddrInUse);
    });
}

#[test]
fn connecting_to_a_closed_port_fails() {
    check(1, || async {
        let free = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap().local();
        let error = host().connect(free).await.err().unwrap();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

#[test]
fn released_connection_continues_on_the_adopting_core() {
    check(2, || async {
        if host().core() != 0 {
            return;
        }
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let near = host().connect(listener.local()).await.unwrap();
        let far = host().adopt(listener.accept().await.unwrap()).unwrap();
        near.write(&[pattern(10)]).await.unwrap();
        assert_eq!(read_exactly(&far, 10).await, pattern(10));
        // Data that arrives while no read is pending is read by the adopting core.
        near.write(&[pattern(20)]).await.unwrap();
        let socket = far.release().unwrap();
        far.close();
        drop(far);
        host().send(
            1,
            Box::new(move || {
                let conn = host().adopt(socket).unwrap();
                spawn(async move {
                    assert_eq!(read_exactly(&conn, 20).await, pattern(20));
                    let core = host().core().to_string();
                    conn.write(&[core.into()]).await.unwrap();
                });
            }),
        );
        assert_eq!(read_exactly(&near, 1).await, b"1"[..]);
        assert_eq!(near.read(&mut BytesMut::new()).await.unwrap(), 0, "end of stream is delivered too");
    });
}

#[test]
fn a_connection_accepted_on_one_core_is_served_by_another() {
    check(2, || async {
        if host().core() != 0 {
            return;
        }
        let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let near = host().connect(listener.local()).await.unwrap();
        let socket = listener.accept().await.unwrap();
        host().send(
            1,
            Box::new(move || {
                let conn = host().adopt(socket).unwrap();
                spawn(async move {
                    let core = host().core().to_string();
                    conn.write(&[core.into()]).await.unwrap();
                });
            }),
        );
        assert_eq!(read_exactly(&near, 1).await, b"1"[..]);
    });
}
