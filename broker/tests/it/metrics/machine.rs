//! The metrics of the process and its directories, against what the kernel reports to the test.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use test_broker::ports::free_address;

use super::*;

#[test]
fn the_process_and_its_directories_are_as_the_kernel_sees_them() {
    let (directory, http) = (TestDir::new("metrics-machine"), free_address());
    let dirs = ["a", "b"].map(|name| directory.join(name).display().to_string());
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '{http}'\ncores = 2\nlog.dirs = '{}'\n\
         reserve_bytes = 12345\n",
        dirs.join(",")
    );
    // The kernel keeps the start time in hundredths of a second.
    let before_start = now_seconds() - 0.05;
    let server = Server::with_config(&directory, &settings);
    scrape(&server).assert_within("process_start_time_seconds", before_start..=now_seconds());
    let (mut stream, mut response) = (TcpStream::connect(http).unwrap(), String::new());
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains(" 200 ") && response.ends_with("\r\n\r\nok\n"), "{response}");
    check_process(&server);
    check_disk_traffic(&server);
    check_directories(&server, &dirs);
}

/// The number that follows `label` in one of the broker's files in `/proc`.
fn proc_value(server: &Server, file: &str, label: &str, position: usize) -> f64 {
    let text = fs::read_to_string(format!("/proc/{}/{file}", server.pid())).unwrap();
    text.split_once(label).unwrap().1.split_whitespace().nth(position).unwrap().parse().unwrap()
}

fn check_process(server: &Server) {
    let _connections = [(); 40].map(|()| Wire::connect(server.address()));
    wait_for(server, "connections", 40);
    let cpu_seconds = || (proc_value(server, "stat", ")", 11) + proc_value(server, "stat", ")", 12)) / 100.0;
    let (cpu_before, page) = (cpu_seconds(), scrape(server));
    page.assert_within("process_cpu_seconds_total", cpu_before..=cpu_seconds() + 0.03);
    for (selector, label) in
        [("process_resident_memory_bytes", "VmRSS:"), ("process_virtual_memory_bytes", "VmSize:")]
    {
        let bytes = proc_value(server, "status", label, 0) * 1024.0;
        page.assert_within(selector, 0.8 * bytes..=1.2 * bytes);
    }
    // The scrape's own connection was still open, and background tasks open files briefly.
    let fds = fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap().count() as f64;
    page.assert_within("process_open_fds", fds - 4.0..=fds + 4.0);
    page.assert_values(&[("process_max_fds", proc_value(server, "limits", "Max open files", 0) as usize)]);
}

fn check_disk_traffic(server: &Server) {
    for (selector, label) in [
        ("process_disk_read_bytes_total", "read_bytes:"),
        ("process_disk_written_bytes_total", "write_bytes:"),
    ] {
        let before = proc_value(server, "io", label, 0);
        scrape(server).assert_within(selector, before..=proc_value(server, "io", label, 0));
    }
}

fn check_directories(server: &Server, dirs: &[String; 2]) {
    let mut wire = Wire::connect(server.address());
    wire.create_topic("t", 4);
    (0..4).for_each(|index| assert_eq!(wire.produce("t", index, &batch(1)).error_code, 0));
    let filesystem = rustix::fs::statvfs(dirs[1].as_str()).unwrap();
    let size = (filesystem.f_blocks * filesystem.f_frsize) as usize;
    scrape(server).assert_values(&[
        ("log_dir_size_bytes", 2 * size),
        ("log_dir_reserve_bytes", 2 * 12345),
        ("log_dir_offline", 0),
        ("offline_replicas", 0),
        ("ready", 1),
        (&format!("build_info version={}", env!("CARGO_PKG_VERSION")), 1),
        ("node_role process_role=broker", 1),
        ("node_role process_role=controller", 1),
    ]);
    fs::rename(&dirs[1], format!("{}-gone", dirs[1])).unwrap();
    wait_for(server, "offline_partitions", 2);
    wait_for(server, "log_bytes", 2 * batch(1).len());
    scrape(server).assert_values(&[
        (&format!("log_dir_offline dir={}", dirs[0]), 0),
        (&format!("log_dir_offline dir={}", dirs[1]), 1),
        ("log_dir_size_bytes", size),
        ("offline_replicas", 2),
    ]);
    // The second response comes from the cache.
    for _ in 0..2 {
        let _: MetadataResponse = wire.call(12, &MetadataRequest { topics: None, ..Default::default() });
    }
    scrape(server).assert_values(&[("request_errors_total request=Metadata error=LEADER_NOT_AVAILABLE", 4)]);
}
