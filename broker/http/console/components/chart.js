// A time series chart: uPlot inside an element that follows its width and the theme.

import uPlot from '../vendor/uplot/uPlot.esm.js';
import { h } from '../lib/dom.js';
import { clock } from '../lib/format.js';
import { themeEvents } from '../lib/theme.js';

const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);

/**
 * `times` are in milliseconds, and each of `series` is `{ label, values, color }` with null for a gap. The
 * axes span at least `spanMs` and `floor`. `isBinary` puts the grid at powers of two.
 */
export function chart(spec) {
  return h('time-chart', { spec, role: 'group', 'aria-label': spec.label });
}

export function seriesColor(index) {
  return `var(--series-${index % 6})`;
}

class TimeChart extends HTMLElement {
  #spec;
  #plot;
  #resizes = new ResizeObserver(() => this.#plot?.setSize(this.#size()));
  #rebuild = () => {
    this.#plot?.destroy();
    this.#plot = new uPlot(this.#options(), this.#data(), this);
  };

  set spec(spec) {
    const previous = this.#spec;
    this.#spec = spec;
    if (!this.#plot) return;
    const labels = ({ series }) => series.map(({ label, color }) => label + color).join();
    if (labels(previous) !== labels(spec)) this.#rebuild();
    else if (
      previous.times.at(-1) !== spec.times.at(-1) ||
      previous.spanMs !== spec.spanMs ||
      previous.times.length !== spec.times.length
    )
      this.#plot.setData(this.#data());
  }

  connectedCallback() {
    this.#rebuild();
    this.#resizes.observe(this);
    themeEvents.addEventListener('change', this.#rebuild);
  }

  disconnectedCallback() {
    themeEvents.removeEventListener('change', this.#rebuild);
    this.#resizes.disconnect();
    this.#plot.destroy();
    this.#plot = null;
  }

  #size() {
    return { width: this.clientWidth, height: this.#spec.height ?? 170 };
  }

  #data() {
    return [this.#spec.times, ...this.#spec.series.map(({ values }) => values)];
  }

  #options() {
    const { format, series, floor = 1, isBinary } = this.#spec;
    const style = getComputedStyle(this);
    const color = (name) => style.getPropertyValue(name).trim();
    const axis = { stroke: color('--text-muted'), font: `11px ${style.fontFamily}`, ticks: { show: false } };
    // Without a cursor, the legend shows the latest values.
    const shown = (print) => (plot, value, index, at) => print(at == null ? plot.data[index].at(-1) : value);
    return {
      ...this.#size(),
      ms: 1,
      padding: [10, 26, 0, 0],
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: () => this.#timeRange() },
        y: { range: (_, min, max) => [0, Math.max(floor, (max ?? 0) * 1.1)] },
      },
      axes: [
        { ...axis, grid: { show: false }, size: 26, space: 80, values: timeLabels },
        {
          ...axis,
          grid: { stroke: color('--border-soft'), width: 1 },
          size: isBinary ? 72 : 54,
          space: 28,
          incrs: isBinary ? BINARY_STEPS : undefined,
          values: (_, values) => values.map(format),
        },
      ],
      series: [
        { label: 'Time', value: shown((ms) => (ms == null ? '' : clock(ms))) },
        ...series.map((line, index) => {
          const stroke = color(`--series-${(line.color ?? index) % 6}`);
          const fill = series.length <= 2 ? `${stroke}18` : undefined;
          return { label: line.label, stroke, fill, width: 1.75, value: shown(format), points: POINTS };
        }),
      ],
    };
  }

  #timeRange() {
    const { times, spanMs } = this.#spec;
    const end = times.at(-1) ?? Date.now();
    return [Math.min(times[0] ?? end, end - spanMs), end];
  }
}

// A sample without neighbours has no line, so it gets a point.
const POINTS = {
  show: false,
  size: 5,
  filter: ({ data }, index) =>
    data[index].flatMap((value, at, values) =>
      value != null && values[at - 1] == null && values[at + 1] == null ? [at] : [],
    ),
};

function timeLabels(plot, times, axis, space, stepMs) {
  return times.map((ms) => clock(ms).slice(0, stepMs < 60_000 ? 8 : 5));
}

customElements.define('time-chart', TimeChart);
