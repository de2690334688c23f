"""The aborted records that Apache Kafka 4.4 may return to read_committed consumers; see `cluster_evidence.index`."""
import contextlib

from cluster_evidence import batches, index


class HiddenAborts:
    """The offsets of aborted records that the index of a running Kafka broker hides, by partition.

    It never forgets one, because Kafka rebuilds the index after a crash, and a consumer may still have the records.
    """

    def __init__(self, cluster, topic):
        self.cluster, self.topic, self.entries, self.offsets = cluster, topic, set(), set()

    def __contains__(self, partition_and_offset):
        return partition_and_offset in self.offsets

    def update(self):
        """Call this after reading records, and before checking them."""
        for node in (node for node, kind in self.cluster.kinds.items() if kind == "kafka"):
            for replica in self.cluster.data(node).glob(f"{self.topic}-[0-9]"):
                # Kafka deletes files when it truncates or recovers a log.
                with contextlib.suppress(FileNotFoundError):
                    self.add(int(replica.name[-1]), replica)

    def add(self, partition, replica):
        hidden = {it for it, is_hidden in index(replica) if is_hidden and (partition, it) not in self.entries}
        for batch in batches(replica) if hidden else ():
            if any(it.producer == batch.producer_id and it.first <= batch.base_offset <= it.last for it in hidden):
                self.offsets.update((partition, batch.base_offset + delta) for delta in range(batch.last_offset_delta + 1))
        self.entries.update((partition, it) for it in hidden)
