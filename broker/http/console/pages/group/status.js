// A group's state, lag and trend.

import { badge } from '../../components/panels.js';
import { h } from '../../lib/dom.js';
import { UNKNOWN, count, seconds, words } from '../../lib/format.js';

const STATE_TONES = { Stable: 'good', Empty: null, Dead: 'bad' };
export const TREND_TONES = {
  caught_up: 'good',
  catching_up: 'info',
  falling_behind: 'warning',
  stalled: 'bad',
  records_lost: 'bad',
};

export function stateBadge({ state }) {
  return badge(words(state), state in STATE_TONES ? STATE_TONES[state] : 'warning');
}

export function trendBadge({ trend }) {
  return trend ? badge(words(trend), TREND_TONES[trend]) : h('span.muted', UNKNOWN);
}

export function lag(group) {
  return total(group.lag, group.is_lag_partial, count);
}

export function timeLag(group) {
  return total(group.lag_seconds, group.is_lag_seconds_partial, seconds);
}

function total(value, isPartial, format) {
  if (value == null || !isPartial) return format(value);
  return h('span', { title: 'The lag of some partitions is unknown' }, `≥ ${format(value)}`);
}
