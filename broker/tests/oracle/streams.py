"""A Kafka Streams application and its members, for the cases of streams groups."""
from shares import configure

NO_TASKS = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}


def subtopology(id, sources=(), repartitioned=(), sinks=(), stores=(), **more):
    return {"SubtopologyId": id, "SourceTopics": list(sources), "RepartitionSourceTopics": list(repartitioned), "RepartitionSinkTopics": list(sinks), "StateChangelogTopics": list(stores), **more}


def internal(name, **more):
    return {"Name": name, **more}


def join_body(group, member, subtopologies):
    return {"GroupId": group, "MemberId": member, "MemberEpoch": 0, "RebalanceTimeoutMs": 60000, "ProcessId": member, "Topology": {"Subtopologies": subtopologies}, **NO_TASKS}


def comparable(value):
    """Drops the wording of statuses, and sorts what Kafka takes from hash maps."""
    if isinstance(value, dict):
        return {name: comparable(inner) for name, inner in value.items() if name != "StatusDetail"}
    return sorted(map(comparable, value), key=str) if isinstance(value, list) else value


class Application:
    def __init__(self, session, text="app", version=1, **settings):
        self.session, self.version, self.subtopologies = session, version, []
        self.group = session.new_group(text)
        # Millstream repeats the tasks of a member whose heartbeat is overdue, so the interval is long.
        configure(session, self.group, **{"streams_initial_rebalance_delay_ms": 0, "streams_assignment_interval_ms": 0, "streams_heartbeat_interval_ms": 15000, **settings})
        # A coordinator that knows this topic also knows the earlier configs.
        self.create_topics(input=2)

    def name(self, topic):
        return f"{self.group}-{topic}"

    def word_count(self, is_ready=False):
        if is_ready:
            self.create_topics(through=2, store=2)
        store = internal(self.name("store"), TopicConfigs=[{"Key": "cleanup.policy", "Value": "compact"}])
        self.subtopologies = [subtopology("0", [self.name("input")], sinks=[self.name("through")]), subtopology("1", [], [internal(self.name("through"), ReplicationFactor=-1)], stores=[store])]
        return self

    def create_topics(self, **counts):
        self.session.call("CreateTopics", 5, {"Topics": [{"Name": self.name(topic), "NumPartitions": count, "ReplicationFactor": 1} for topic, count in counts.items()], "timeoutMs": 30000})
        self.await_topics(**counts)

    def grow(self, **counts):
        self.session.call("CreatePartitions", 3, {"Topics": [{"Name": self.name(topic), "Count": count, "Assignments": None} for topic, count in counts.items()], "TimeoutMs": 30000})
        self.await_topics(**counts)

    def await_topics(self, **counts):
        """Kafka's coordinator learns of topics late. Waits until a probe group is assigned the partitions."""
        probe = {"GroupId": self.name("probe"), "MemberId": "p"}
        join = {**probe, "RebalanceTimeoutMs": 60000, "TopicPartitions": [], "SubscribedTopicNames": [self.name(topic) for topic in counts]}
        assigned = lambda: self.session.call("ConsumerGroupHeartbeat", 1, join)["Assignment"]["TopicPartitions"]
        self.session.until(lambda: sum(len(topic["Partitions"]) for topic in assigned()) == sum(counts.values()))
        self.session.call("ConsumerGroupHeartbeat", 1, {**probe, "MemberEpoch": -1})

    def member(self, id, **fields):
        return Member(self, id, fields)

    def describe(self, note, **fields):
        self.session.check("StreamsGroupDescribe", self.version, {"GroupIds": [self.group], **fields}, note, pick=comparable)


class Member:
    """Remembers its epochs and its last assignment."""

    def __init__(self, application, id, fields):
        self.application, self.id, self.tasks = application, id, NO_TASKS
        self.fields = {"GroupId": application.group, "MemberId": id, **fields}

    def join(self, note="", **fields):
        body = join_body(self.application.group, self.id, self.application.subtopologies)
        self.heartbeat(f"joins {note}", **{**body, **self.fields, "MemberEpoch": 0, **fields})

    def acknowledge(self):
        self.heartbeat("acknowledges", **self.tasks)

    def leave(self, **fields):
        self.heartbeat("leaves", MemberEpoch=-1, **fields)

    def heartbeat(self, note="", **fields):
        self._accept(self.application.session.check("StreamsGroupHeartbeat", self.application.version, {**self.fields, **fields}, f"{self.id} {note}", pick=comparable))

    def call(self):
        """A heartbeat that is not compared."""
        return self._accept(self.application.session.call("StreamsGroupHeartbeat", self.application.version, self.fields))

    def _accept(self, response):
        if not response["ErrorCode"]:
            self.fields.update({name: response[name] for name in ("MemberEpoch", "EndpointInformationEpoch")})
        if response["ActiveTasks"] is not None:
            self.tasks = {name: response[name] for name in NO_TASKS}
        return response
