// Groups the activity's partitions and clients by core.

// The client ID of a follower, in Millstream and in Apache Kafka.
const FETCHER = /^broker-\d+-fetcher-\d+$/;

export function coresOf({ brokers, cores, partitions, clients }) {
  const isCluster = brokers.length > 1;
  const byId = new Map(cores.map((core) => [idOf(core), describe(core, isCluster)]));
  const add = (field, item, isReplication) =>
    byId.get(idOf(item))?.[field].push({ ...item, coreId: idOf(item), isCluster, isReplication });
  for (const it of partitions) add('partitions', it, !it.is_leader);
  for (const it of clients) add('clients', it, FETCHER.test(it.client_id));
  return [...byId.values()];
}

export function busiestFirst(items) {
  return items.toSorted((a, b) => b.load - a.load);
}

/** Ranks `partitions` or `clients`. Followers only repeat what producers do, so they would hide the cause. */
export function causes(cores, field) {
  return busiestFirst(cores.flatMap((core) => core[field]).filter((it) => !it.isReplication));
}

function idOf({ broker, core }) {
  return `${broker}.${core}`;
}

function describe(it, isCluster) {
  return {
    ...it,
    id: idOf(it),
    label: isCluster ? `Core ${it.core} of broker ${it.broker}` : `Core ${it.core}`,
    shortLabel: isCluster ? `Broker ${it.broker} · core ${it.core}` : `Core ${it.core}`,
    partitions: [],
    clients: [],
  };
}
