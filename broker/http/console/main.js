// Chooses the page for the address.

import { card, pageHeader } from './components/panels.js';
import { shell } from './components/shell.js';
import { empty, failure, notice } from './components/states.js';
import { h } from './lib/dom.js';
import { resumeDraft } from './lib/draft.js';
import { mount, redraw } from './lib/render.js';
import { currentPath, currentQuery, href } from './lib/router.js';
import { loadSession, needsSignIn, session, sessionEvents } from './lib/session.js';
import { printable } from './lib/text.js';
import { themeEvents } from './lib/theme.js';
import { brokerPage } from './pages/broker.js';
import { coresPage } from './pages/cores.js';
import { groupPage } from './pages/group.js';
import { groupsPage } from './pages/groups.js';
import { openProduce } from './pages/messages/produce.js';
import { overviewPage } from './pages/overview.js';
import { securityPage } from './pages/security.js';
import { signInPage } from './pages/sign-in.js';
import { schemaPage, subjectPage } from './pages/subject.js';
import { openSchemaEditor } from './pages/subject/editor.js';
import { subjectsPage } from './pages/subjects.js';
import { topicPage } from './pages/topic.js';
import { topicsPage } from './pages/topics.js';
import { transactionsPage } from './pages/transactions.js';

// The path, whose groups are the page's arguments; the section; the page; and its subject, for the title.
const ROUTES = [
  [/^\/$/, 'Overview', overviewPage],
  [/^\/brokers\/(\d+)$/, 'Overview', brokerPage, (id) => `Broker ${id}`],
  [/^\/cores$/, 'Cores', coresPage],
  [/^\/topics$/, 'Topics', topicsPage],
  [
    /^\/topics\/(?!\.\.?(?:\/|$))([\w.-]+)(?:\/(partitions|tiering|groups|settings))?$/,
    'Topics',
    topicPage,
    String,
  ],
  [/^\/groups$/, 'Groups', groupsPage],
  [/^\/group$/, 'Groups', groupPage, () => printable(currentQuery().id ?? '')],
  [/^\/subjects$/, 'Schemas', subjectsPage],
  [/^\/subject$/, 'Schemas', subjectPage, () => printable(currentQuery().name ?? '')],
  [/^\/schema$/, 'Schemas', schemaPage, () => printable(`Schema ${currentQuery().id ?? ''}`)],
  [/^\/transactions$/, 'Transactions', transactionsPage],
  [/^\/(users|acls|quotas)$/, 'Security', securityPage],
  [/^/, 'Not found', notFoundPage],
];

const DRAFT_OPENERS = { message: openProduce, schema: openSchemaEditor };

let shownTitle;

themeEvents.addEventListener('change', redraw);
sessionEvents.addEventListener('signedin', () => resumeDraft(session.data.user, DRAFT_OPENERS));
mount(document.getElementById('console'), view);
loadSession();

function view() {
  if (!session.data) return session.error && h('main.sign-in', card({}, failure(session.error, loadSession)));
  if (needsSignIn()) {
    enter('Sign in');
    return signInPage();
  }
  const [pattern, section, page, subject] = ROUTES.find(([pattern]) => pattern.test(currentPath()));
  const parameters = currentPath().match(pattern).slice(1);
  const title = subject ? `${subject(...parameters)} · ${section}` : section;
  enter(title);
  return shell(section, h('main', { key: title }, authorizerWarning(), page(...parameters)));
}

function authorizerWarning() {
  if (!session.data.lacks_authorizer) return null;
  return notice(
    'warning',
    'Everybody who can sign in at the provider can read all records',
    session.data.allows_writes && ' and delete topics',
    ', because the broker has no authorizer. Set ',
    h('code', 'authorizer.class.name'),
    ' and add ACLs.',
  );
}

// A new page starts at its top, and takes the focus there, as if it had been loaded.
function enter(title) {
  if (title === shownTitle) return;
  const isFirst = shownTitle == null;
  shownTitle = title;
  document.title = `${title} · Millstream`;
  queueMicrotask(() => {
    scrollTo(0, 0);
    document.querySelector(`.sign-in :is(input, .primary)${isFirst ? '' : ', h1[tabindex]'}`)?.focus();
  });
}

function notFoundPage() {
  const detail = ['The console has no such page. ', h('a', { href: href('/') }, 'Go to the overview.')];
  return [pageHeader({ title: 'Not found' }), card({}, empty('Nothing here', detail))];
}
