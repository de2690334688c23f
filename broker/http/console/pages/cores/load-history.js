// The cores' recent loads, as this page saw them.

const SAMPLES_MAX = 180;
const GAP_MS_MIN = 10_000;

export class LoadHistory {
  times = [];
  #samples = [];
  #latest;

  /** Does nothing if it has seen this response. */
  record(response, cores) {
    if (response === this.#latest) return;
    this.#latest = response;
    const now = Date.now();
    if (now - this.times.at(-1) > GAP_MS_MIN) this.#add(now - 1, new Map());
    this.#add(now, new Map(cores.map(({ id, load }) => [id, load])));
  }

  loads(id) {
    return this.#samples.map((sample) => sample.get(id) ?? null);
  }

  /** The busiest over the whole history, which changes less often than the busiest now. Keeps their order. */
  busiest(cores, limit) {
    const total = ({ id }) => this.loads(id).reduce((sum, load) => sum + load, 0);
    const ranked = cores.map((core) => [total(core), core]).sort(([a], [b]) => b - a);
    const chosen = new Set(ranked.slice(0, limit).map(([, core]) => core));
    return cores.filter((core) => chosen.has(core));
  }

  #add(time, sample) {
    this.times = [...this.times, time].slice(-SAMPLES_MAX);
    this.#samples = [...this.#samples, sample].slice(-SAMPLES_MAX);
  }
}
