// Each core's load, and the partitions and clients that cause it.

import { chart } from '../components/chart.js';
import { partitionLink, loadTone } from '../components/cells.js';
import { warnings } from '../components/list.js';
import { card, pageHeader } from '../components/panels.js';
import { loaded, notice } from '../components/states.js';
import { h } from '../lib/dom.js';
import { percent } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { retain } from '../lib/render.js';
import { currentQuery, hrefWith } from '../lib/router.js';
import { name } from '../lib/text.js';
import { clientsCard, partitionsCard } from './cores/causes.js';
import { eventsCard } from './cores/events.js';
import { LoadHistory } from './cores/load-history.js';
import { memoryCard } from './cores/memory.js';
import { busiestFirst, causes, coresOf } from './cores/model.js';
import { slowRequestsCard } from './cores/slow-requests.js';
import { stagesCard } from './cores/stages.js';
import { legend, tiles } from './cores/tiles.js';

const COMPARED_CORES_MAX = 6;
const IDLE_LOAD_MAX = 0.02;

export function coresPage() {
  const state = poll('/activity', { partitions: 12, clients: 24 }, { everyMs: 1000 });
  return [
    pageHeader({ title: 'Cores', detail: legend() }),
    state.data ? loaded(state, content) : card({}, loaded(state)),
  ];
}

function content(activity) {
  const cores = coresOf(activity);
  const history = retain('load history', () => new LoadHistory());
  history.record(activity, cores);
  const selected = cores.find(({ id }) => id === currentQuery().core);
  const shown = selected ? [selected] : cores;
  const compared = selected ? shown : history.busiest(cores, COMPARED_CORES_MAX);
  const scope = selected
    ? [selected.label, ' · ', h('a', { href: hrefWith({ core: null }) }, 'Show all cores')]
    : activity.brokers.length > 1 && 'Without followers';
  return [
    warnings(activity.warnings),
    summary(cores),
    tiles(activity.brokers, cores, selected),
    h('div.columns', partitionsCard(shown, scope), clientsCard(shown, scope)),
    h('div.columns', loadCard(history, compared, shown.length), stagesCard(compared)),
    memoryCard(selected),
    slowRequestsCard(selected),
    eventsCard(selected),
  ];
}

function summary(cores) {
  const [busiest] = busiestFirst(cores);
  if (!busiest) return null;
  // A client's connection may be on another core than the partition that it writes to.
  const [partition] = causes(cores, 'partitions');
  const [client] = causes(cores, 'clients');
  if (!partition && busiest.load < IDLE_LOAD_MAX)
    return notice('info', h('p.summary', 'All cores are idle.'));
  const strong = (text) => h('strong', text);
  return notice(
    loadTone(busiest.load) ? 'warning' : 'info',
    h(
      'p.summary',
      strong(busiest.label),
      ' is the busiest, at ',
      strong(percent(busiest.load)),
      '. ',
      partition && ['The hottest partition is ', strong(partitionLink(partition)), '. '],
      client && ['The busiest client is ', strong(name(client.client_id)), ` on ${client.host}.`],
    ),
  );
}

function loadCard(history, cores, total) {
  const series = cores.map(({ id, shortLabel }) => ({ label: shortLabel, values: history.loads(id) }));
  const detail = total > cores.length ? `The ${cores.length} busiest cores` : 'Since this page was opened';
  return card(
    { title: 'Load', detail },
    chart({
      label: 'Load',
      times: history.times,
      series,
      format: percent,
      floor: 0.05,
      spanMs: 20_000,
      height: 220,
    }),
  );
}
