//! Which memory may get transparent huge pages. A mapping's flags show that in every mode of the host.

use std::fs;
use std::path::Path;

use test_broker::server::Server;
use test_support::prerequisites::skip;

#[test]
fn the_heap_refuses_huge_pages_but_the_process_may_still_request_them() {
    if !Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
        return skip("the kernel has no transparent huge pages");
    }
    let broker = Server::start("huge-pages", &["--shards", "1"]);
    let smaps = fs::read_to_string(format!("/proc/{}/smaps", broker.pid())).unwrap();
    let field = |name: &'static str| smaps.lines().filter_map(move |line| line.strip_prefix(name));
    let sizes_kib = field("Size:").map(|it| it.trim_end_matches("kB").trim().parse::<u64>().unwrap());
    // Only the allocator reserves a gibibyte at a time.
    let heap: Vec<_> = sizes_kib.zip(field("VmFlags:")).filter(|(kib, _)| *kib > 512 << 10).collect();
    assert!(!heap.is_empty() && heap.iter().all(|(_, flags)| flags.contains(" nh")), "{heap:?}");
    assert!(may_request_huge_pages(&broker));
}

#[test]
fn the_allocators_variable_disables_huge_pages_for_the_process() {
    let wrapper = ["sh", "-c", "MIMALLOC_ALLOW_THP=0 exec \"$@\""].map(str::to_owned);
    assert!(!may_request_huge_pages(&Server::start_wrapped("no-huge-pages", &wrapper, &["--shards", "1"])));
}

fn may_request_huge_pages(broker: &Server) -> bool {
    !fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap().contains("THP_enabled:\t0")
}
