// One broker's traffic and settings.

import { list } from '../components/list.js';
import { pageHeader } from '../components/panels.js';
import { SETTING_COLUMNS } from '../components/settings.js';
import { poll } from '../lib/poll.js';
import { href } from '../lib/router.js';
import { traffic } from './overview/traffic.js';

export function brokerPage(id) {
  return [
    pageHeader({ parent: ['Overview', href('/')], title: `Broker ${id}` }),
    traffic(poll('/history', { broker: id }, { everyMs: 10_000, identity: id })),
    list({
      label: 'Settings',
      path: `/brokers/${id}/configs`,
      defaultSort: 'name',
      everyMs: 30_000,
      columns: SETTING_COLUMNS,
      key: (setting) => setting.name,
      whenEmpty: ['No settings'],
    }),
  ];
}
