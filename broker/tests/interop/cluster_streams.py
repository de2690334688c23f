"""A streams group that is in the middle of a rebalance at every fault of cluster.py and every coordinator move."""
from cluster_requests import TIMEOUT_S, RawClient, retried
from scenario import assert_equal, eventually
from streams import comparable, internal, join_body, subtopology

# The members send no heartbeats during a fault.
HOUR_MS = 3600000
SETTINGS = [f"group.streams.session.timeout.ms={HOUR_MS}", f"group.streams.max.session.timeout.ms={HOUR_MS}", "group.streams.num.standby.replicas=1",
            "group.streams.initial.rebalance.delay.ms=0", "group.streams.assignment.interval.ms=0"]
GROUP, SOURCE, OFFSETS = "counter", "words", "__consumer_offsets"
TOPOLOGY = [subtopology("0", [SOURCE], stores=[internal("counter-changelog", TopicConfigs=[{"Key": "cleanup.policy", "Value": "compact"}])])]
TASKS = [0, 1]


class StreamsGroup(RawClient):
    def __init__(self, cluster):
        super().__init__(cluster)
        # Members are numbered in the order of joining. `state` is the description at the end of the last round.
        self.newest, self.state = 0, None
        # Each broker sees this client at another address, and a member's new address raises the group epoch.
        self.hosts, self.host_changes = {}, 0

    def create(self):
        self.call(1, "CreateTopics", 7, {"Topics": [{"Name": SOURCE, "NumPartitions": len(TASKS), "ReplicationFactor": 3}], "timeoutMs": 30000})
        self.join(GROUP)
        self.start_rebalance()

    def work(self):
        """Completes the previous round's rebalance, and replaces the older member."""
        assert_equal(self.described(), self.state, "the group")
        fetched = self.call_coordinator(GROUP, "OffsetFetch", 7, {"GroupId": GROUP, "Topics": [{"Name": SOURCE, "PartitionIndexes": TASKS}]})
        assert_equal([it["CommittedOffset"] for it in fetched["Topics"][0]["Partitions"]], [self.newest] * len(TASKS), "offsets")
        older, newer = str(self.newest - 1), str(self.newest)
        self.heartbeat(newer)
        assert_equal(tasks(self.described()["Members"][newer]), [], "active tasks before their revocation")
        group = self.settle()
        assert_equal(group["GroupEpoch"], self.state["GroupEpoch"] + self.host_changes, "the group epoch")
        for role in ("ActiveTasks", "StandbyTasks"):
            assert_equal(sorted(tasks(it, role) for it in group["Members"].values()), [[task] for task in TASKS], role)
        # An older epoch is accepted only if the coordinator knows since when the member has had the task.
        self.commit(self.state["Members"][older])
        self.leave(GROUP, older)
        self.start_rebalance()

    def start_rebalance(self):
        """Adds a second member, and stops when the first has yet to revoke a task."""
        [owner] = self.settle()["Members"].values()
        self.newest += 1
        self.commit(owner)
        self.join(GROUP)
        self.call_coordinator(GROUP, "StreamsGroupHeartbeat", 1, {"GroupId": GROUP, "MemberId": owner["MemberId"], "MemberEpoch": owner["MemberEpoch"]})
        self.state = self.described()
        self.host_changes = 0
        assert_equal(len(tasks(self.state["Members"][owner["MemberId"]])), 1, "tasks that the owner keeps")

    def check_handovers(self, report):
        """Moves the coordinator between brokers 1 and 2. Each also loads the other's tombstones of a group."""
        original = self.replicas(OFFSETS)

        def hand_over(node):
            self.move(OFFSETS, node)
            self.work()
            self.join("deleted")
            self.leave("deleted", str(self.newest))
            self.call_coordinator("deleted", "DeleteGroups", 2, {"GroupsNames": ["deleted"]})

        for node in (1, 2, 1):
            report.check(f"a streams group continues with coordinator {self.cluster.kinds[node]}", lambda: hand_over(node))
        report.check("the group coordinators return to their brokers", lambda: self.assign(OFFSETS, original))

    def settle(self):
        def step():
            for member in self.described()["Members"]:
                self.heartbeat(member)
            return self.described()["GroupState"]
        eventually(step, "Stable", "the group's state", TIMEOUT_S)
        return self.described()

    def join(self, group):
        body = {**join_body(group, str(self.newest), TOPOLOGY), "RebalanceTimeoutMs": HOUR_MS, "RackId": "r", "ClientTags": [{"Key": "zone", "Value": "z"}]}
        self.call_coordinator(group, "StreamsGroupHeartbeat", 1, body)

    def heartbeat(self, id):
        """Acknowledges the assignment that the coordinator describes, so that a lost response does no harm."""
        def attempt():
            member = self.described()["Members"][id]
            self.call(self.coordinator(GROUP), "StreamsGroupHeartbeat", 1, {"GroupId": GROUP, "MemberId": id, "MemberEpoch": member["MemberEpoch"], **member["Assignment"]})
        retried(attempt)

    def leave(self, group, id):
        """A second attempt fails if the first took effect."""
        body = {"GroupId": group, "MemberId": id, "MemberEpoch": -1}
        retried(lambda: id in self.described(group)["Members"] and self.call(self.coordinator(group), "StreamsGroupHeartbeat", 1, body))

    def commit(self, member):
        topics = [{"Name": SOURCE, "Partitions": [{"PartitionIndex": task, "CommittedOffset": self.newest} for task in tasks(member)]}]
        self.call_coordinator(GROUP, "OffsetCommit", 9, {"GroupId": GROUP, "MemberId": member["MemberId"], "GenerationIdOrMemberEpoch": member["MemberEpoch"], "Topics": topics})

    def described(self, group=GROUP):
        """Omits the topology, which Kafka resolves only at a heartbeat. Every join is checked against it."""
        [it] = comparable(self.call_coordinator(group, "StreamsGroupDescribe", 0, {"GroupIds": [group]})["Groups"])
        if group == GROUP:
            before, self.hosts = self.hosts, {member["MemberId"]: member["ClientHost"] for member in it["Members"]}
            self.host_changes += sum(before.get(id, host) != host for id, host in self.hosts.items())
        return {**it, "Topology": None, "Members": {member["MemberId"]: member for member in it["Members"]}}


def tasks(member, role="ActiveTasks"):
    return [task for entry in member["Assignment"][role] for task in entry["Partitions"]]
