// Numbers, sizes and times as text. An unknown value is a dash, never a zero.

export const UNKNOWN = '–';
export const TIME_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const integers = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const known = (format) => (value) => (value == null ? UNKNOWN : format(value));

export const count = known((value) => integers.format(value));
export const bytes = known((value) => scaled(value, 1024, [' B', ' KiB', ' MiB', ' GiB', ' TiB', ' PiB']));
export const byteRate = known((value) => `${bytes(Math.round(value))}/s`);
export const compact = known((value) => scaled(value, 1000, ['', 'k', 'M', 'G', 'T']));
export const rate = known((value) => `${compact(value)}/s`);
export const microseconds = known((value) => scaled(value, 1000, [' µs', ' ms', ' s']));

export const percent = known((fraction) => {
  if (fraction > 0 && fraction < 0.001) return '<0.1%';
  return `${Number((fraction * 100).toFixed(fraction < 0.1 ? 1 : 0))}%`;
});

/** The two largest units: `850 ms`, `42 s`, `3 min 5 s`, `7 d`. */
export const duration = known((ms) => {
  if (ms > 0 && ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 10_000) return `${Number((ms / 1000).toFixed(1))} s`;
  const seconds = Math.round(ms / 1000);
  const parts = [
    [86_400, Infinity, 'd'],
    [3600, 24, 'h'],
    [60, 60, 'min'],
    [1, 60, 's'],
  ].map(([size, limit, unit]) => [Math.floor(seconds / size) % limit, unit]);
  const first = parts.findIndex(([amount]) => amount > 0);
  return parts
    .slice(first, first + 2)
    .filter(([amount]) => amount > 0)
    .flat()
    .join(' ');
});

export const seconds = known((value) => duration(value * 1000));

/** In the browser's time zone: `2026-03-01 14:05:09.120`. A record's timestamp may be beyond any date. */
export const timestamp = known((ms) => {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().replace('T', ' ').slice(0, -1);
});

export function clock(ms) {
  return timestamp(ms).slice(11, 19);
}

export function plural(amount, noun) {
  return `${count(amount)} ${noun}${amount === 1 ? '' : 's'}`;
}

/** `DYNAMIC_TOPIC_CONFIG` or `PreparingRebalance` as `Dynamic topic config` or `Preparing rebalance`. */
export function words(identifier) {
  return capitalized(
    identifier
      .replace(/([a-z])([A-Z])/g, '$1 $2')
      .replaceAll('_', ' ')
      .toLowerCase(),
  );
}

export function capitalized(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

// Three significant digits, in the largest unit that keeps the number at least 1.
function scaled(value, step, units) {
  let unit = 0;
  for (; Math.abs(value) >= step - 0.5 && unit < units.length - 1; unit++) value /= step;
  const size = Math.abs(value);
  return Number(value.toFixed(size >= 100 ? 0 : size >= 10 || unit === 0 ? 1 : 2)) + units[unit];
}
