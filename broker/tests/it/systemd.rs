//! The notifications that systemd receives from a broker that it started.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use test_broker::server::Server;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn systemd_gets_ready_watchdog_and_stopping_notifications() {
    let path = std::env::temp_dir().join(format!("notify-{}", std::process::id()));
    let socket = UnixDatagram::bind(&path).expect("a socket in the temporary directory");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a nonzero timeout");
    let receive = || {
        let mut message = [0; 256];
        let length = socket.recv(&mut message).expect("a notification arrives in time");
        String::from_utf8_lossy(&message[..length]).trim_end().to_owned()
    };
    let variables = format!("NOTIFY_SOCKET={} WATCHDOG_USEC=400000 WATCHDOG_PID=$$", path.display());
    let as_a_service = ["sh", "-c", &format!("{variables} exec \"$@\"")].map(str::to_owned);
    let mut server = Server::start_wrapped("systemd", &as_a_service, &[]);
    let mut received = BTreeSet::new();
    while received.len() < 2 {
        received.insert(receive());
    }
    assert_eq!(received.into_iter().collect::<Vec<_>>(), ["READY=1", "WATCHDOG=1"]);
    assert!(server.stop().success());
    // Skip watchdog pings. If STOPPING is never sent, the receive times out.
    while receive() != "STOPPING=1" {}
    fs::remove_file(path).expect("our own socket");
}
