"""DescribeLogDirs, AlterReplicaLogDirs, and the reassignment requests that Kafka's tool sends with them."""
from batches import batch
from session import produce_body

# Fields that depend on the host.
OF_THE_DISK = ("LogDir", "TotalBytes", "UsableBytes")


def _dirs(response):
    """Removes the fields that depend on the host."""
    return {**response, "Results": [{key: value for key, value in found.items() if key not in OF_THE_DISK} for found in response["Results"]]}


def described(b):
    topic = b.topic("t", partitions=3)
    b.call("Produce", 8, produce_body(topic, batch()))
    for version in range(1, 6):
        for note, topics in (("all of it", [{"Topic": topic, "Partitions": [0, 1, 2]}]), ("a part", [{"Topic": topic, "Partitions": [1]}]),
                             ("twice", [{"Topic": topic, "Partitions": [0, 0]}, {"Topic": topic, "Partitions": [0]}]),
                             ("no such partition", [{"Topic": topic, "Partitions": [9]}]), ("no partitions", [{"Topic": topic, "Partitions": []}]),
                             ("no such topic", [{"Topic": b.name("missing"), "Partitions": [0]}]), ("nothing", [])):
            b.check("DescribeLogDirs", version, {"Topics": topics}, note, pick=_dirs)


def altered(b):
    topic = b.topic("t", partitions=2)
    b.call("Produce", 8, produce_body(topic, batch()))
    here = b.call("DescribeLogDirs", 4, {"Topics": None})["Results"][0]["LogDir"]

    def dirs(*wanted):
        return {"Dirs": [{"Path": path, "Topics": [{"Name": name, "Partitions": partitions}]} for path, name, partitions in wanted]}

    for version in (1, 2):
        for note, wanted in (("its current directory", [(here, topic, [0, 1])]), ("no such directory", [("/no/such/directory", topic, [0])]),
                             ("no such partition", [(here, topic, [0, 9])]), ("no such topic", [(here, b.name("missing"), [0])]),
                             ("neither", [("/no/such/directory", b.name("missing"), [0])]), ("twice", [("/no/such/directory", topic, [0]), (here, topic, [0, 0])]),
                             ("a relative path", [("data", topic, [0])]), ("no partitions", [(here, topic, [])]), ("nothing", [])):
            b.check("AlterReplicaLogDirs", version, dirs(*wanted), note)


def reassigned(b):
    topic, missing = b.topic("t", partitions=2), b.name("missing")
    for version in (0, 1):
        for note, name, index, replicas in (("where it is", topic, 0, [1]), ("to nobody", topic, 0, []), ("to somebody unknown", topic, 0, [9]), ("twice", topic, 0, [1, 1]),
                                            ("canceled", topic, 0, None), ("no such partition", topic, 7, [1]), ("no such topic", missing, 0, [1])):
            b.check("AlterPartitionReassignments", version, {"Topics": [{"Name": name, "Partitions": [{"PartitionIndex": index, "Replicas": replicas}]}]}, note)
        b.check("AlterPartitionReassignments", version, {"Topics": []}, "nothing")
    for note, topics in (("all", None), ("none", []), ("one", [{"Name": topic, "PartitionIndexes": [0, 7]}]), ("no such topic", [{"Name": missing, "PartitionIndexes": [0]}])):
        b.check("ListPartitionReassignments", 0, {"Topics": topics}, note)
