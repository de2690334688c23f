//! A running node that its peers cannot reach, as the commands and the console's API report it.

use super::*;

#[test]
#[ignore = "slow"]
fn an_unreachable_node_is_named_and_the_status_waits_for_its_repair() {
    let nodes = [1, 2, 3].map(|id| Node::new("degraded", id));
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let configure = |node: &Node, is_reachable: bool| {
        let internal = free_address();
        let advertised = if is_reachable { internal } else { mute.local_addr().unwrap() };
        let others = format!("PLAINTEXT://{},CONTROLLER://{}", node.clients, node.controller);
        let settings = format!(
            "listeners={others},INTERNAL://{internal}\nadvertised.listeners={others},INTERNAL://{advertised}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT\n\
             inter.broker.listener.name=INTERNAL\nconsole=true\n{}",
            bootstrap_servers(&nodes[..1])
        );
        node.configure(COMBINED, &settings)
    };
    let mut servers = nodes.each_ref().map(|node| configure(node, node.id != 3));
    for node in &nodes {
        let mode = if node.id == 1 { "--standalone" } else { "--no-initial-controllers" };
        assert_eq!(node.format(&["--cluster-id", CLUSTER_ID, mode]).code, 0);
    }
    start_together(&mut servers);
    let problem = "node 3 cannot be reached by the other brokers";
    wait_until(TIMEOUT, "the command names the node", || {
        let status = servers[0].run(&["cluster", "status"], b"");
        status.err.contains(problem) && status.out.contains("\tdegraded\t")
    });
    wait_until(TIMEOUT, "the API names the node", || {
        let (mut stream, mut response) = (TcpStream::connect(nodes[0].http).unwrap(), String::new());
        write!(stream, "GET /v1/cluster HTTP/1.0\r\nHost: {}\r\n\r\n", nodes[0].http).unwrap();
        stream.read_to_string(&mut response).unwrap();
        [problem, "\"node_degraded\"", "\"degraded\""].iter().all(|it| response.contains(it))
    });

    servers[2].kill();
    let waiting =
        commands::spawn_command(&["cluster", "status", "--wait", "-b", &nodes[2].clients.to_string()]);
    let mut repaired = configure(&nodes[2], true);
    repaired.spawn();
    let status = commands::finish(waiting);
    assert!(status.code == 0 && status.out.ends_with("Nothing is wrong.\n"), "{status:?}");
}
