// Single sign-on with a confidential and a public client. `alice` may read the topic `orders`, and `bob` has
// no permissions.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { freeAddress, scratchPath, startCluster } from '../support/brokers.js';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { startProvider } from '../support/provider.js';

const SECRET = 'geheim:+%/~';

export default async function () {
  const [first, second] = [await freeAddress(), await freeAddress()];
  const provider = await startProvider({
    confidential: { redirectUrl: `http://${first}/`, secret: SECRET },
    public: { redirectUrl: `http://${second}/` },
  });
  const [broker, publicBroker] = await Promise.all([
    startBroker(provider, 'confidential', {
      console_oidc_client_secret: SECRET,
      console_oidc_issuer: provider.issuer.slice(0, -1),
      console_oidc_audience: 'kafka',
    }),
    startBroker(provider, 'public', { console_oidc_scopes: 'openid,api://kafka/use' }),
  ]);
  const admin = { Authorization: `Bearer ${provider.sign({ sub: 'admin' })}` };
  const acl = { principal: 'User:alice', resource_type: 'topic', resource_name: 'orders' };
  for (const [path, body] of [
    ['topics', { name: 'orders', partitions: 1 }],
    ['topics/orders/messages', { value: 'first order' }],
    ['acls', { ...acl, operation: 'read', permission_type: 'allow' }],
  ]) {
    await becomes(async () => (await post(broker, path, body, admin)).status, 200);
  }
  const open = (at, address) =>
    openConsole(at, address, { expectsRefusals: true, otherSite: provider.issuer });
  await permittedUser(await open(broker, '/topics/orders?from=oldest'), provider);
  await otherUsers(open, broker, publicBroker, provider);
  await refusals(broker, provider);

  await check('neither the log nor the settings show a token or the secret', async () => {
    const settings = await fetch(`${broker.url}v1/brokers/1/configs?q=oidc`, { headers: admin });
    const shown = (await settings.text()) + fs.readFileSync(scratchPath('confidential-1.properties.log'));
    assert.match(shown, /console_oidc_client_secret/);
    for (const secret of ['geheim', ...provider.tokens]) assert.ok(!shown.includes(secret));
  });
}

async function startBroker(provider, client, more) {
  const { redirectUrl } = provider.clients[client];
  const settings = {
    http_listen: new URL(redirectUrl).host,
    console_writes: true,
    console_oidc_client_id: client,
    console_oidc_redirect_url: redirectUrl,
    'sasl.enabled.mechanisms': 'SCRAM-SHA-512,OAUTHBEARER',
    'sasl.oauthbearer.jwks.endpoint.url': `${provider.issuer}keys`,
    'sasl.oauthbearer.expected.issuer': provider.issuer,
    'sasl.oauthbearer.expected.audience': 'kafka',
    'authorizer.class.name': 'org.apache.kafka.metadata.authorizer.StandardAuthorizer',
    'super.users': 'User:admin;User:ANONYMOUS',
    ...more,
  };
  return (await startCluster(client, [settings], { protocol: 'SASL_PLAINTEXT' }))[0];
}

async function signOn(tab, user) {
  await tab.button('Sign in').click();
  await tab.link(user).click();
}

async function permittedUser(tab, provider) {
  const view = tab.page.url();

  await check('single sign-on leads to the requested view, and leaves scripts no token', async () => {
    await tab.screenshot('single-sign-on');
    const signsIn = (it) => it.url().endsWith('/v1/session') && it.request().method() === 'POST';
    const [response] = await Promise.all([tab.page.waitForResponse(signsIn), signOn(tab, 'alice')]);
    await becomes(() => tab.column('Messages', 'Value'), ['first order']);
    assert.match(await tab.text('.account'), /^alice/);
    assert.equal(tab.page.url(), view);
    const cookies = await tab.page.context().cookies();
    assert.deepEqual(
      cookies.map((it) => [it.name, it.httpOnly, it.sameSite]),
      [['millstream_session_1', true, 'Strict']],
    );
    const seen = [await response.text(), cookies[0].value, ...tab.requests].join();
    assert.ok(!seen.includes(provider.tokens.at(-1)));
  });

  await check('a link with a forged response does not end the session', async () => {
    await tab.page.goto(`${tab.url}?code=forged&state=forged`);
    await becomes(() => tab.text('.account'), /^alice/);
  });

  await check('the session ends with its token, and the next one continues at the same view', async () => {
    await tab.button('Sign out').click();
    await tab.go('/topics');
    provider.claims = {
      get exp() {
        return Date.now() / 1000 + 5;
      },
    };
    await signOn(tab, 'alice');
    await becomes(() => tab.text('.sign-in .notice'), 'Your session has ended.');
    provider.claims = {};
    await signOn(tab, 'alice');
    await becomes(() => tab.column('Topics', 'Topic'), ['orders']);
  });
}

async function otherUsers(open, broker, publicBroker, provider) {
  await check('a user without permissions signs on, and sees nothing', async () => {
    const tab = await open(broker, '/topics/orders');
    await signOn(tab, 'bob');
    await becomes(() => tab.text('.placeholder h3'), 'Not authorized');
    await tab.screenshot('single-sign-on-unauthorized');
  });

  const tab = await open(publicBroker, '/');
  await check('a provider that is down is reported', async () => {
    provider.isDown = true;
    await tab.button('Sign in').click();
    await becomes(() => tab.text('[role=alert]'), /provider of single sign-on is unavailable/);
    await tab.screenshot('single-sign-on-down');
  });
  provider.isDown = false;

  await check('the provider’s error is shown as text, and a public client signs on', async () => {
    await signOn(tab, 'nobody');
    await becomes(
      () => tab.text('[role=alert]'),
      'Single sign-on failed: <b>Not</b> assigned (access_denied)',
    );
    await tab.screenshot('single-sign-on-refused');
    await signOn(tab, 'alice');
    await becomes(() => tab.text('.account'), /^alice/);
  });

  await check('under another name, the form links to the address that the provider knows', async () => {
    const other = await open({ url: broker.url.replace('127.0.0.1', 'localhost') }, '/groups');
    assert.equal(await other.link(broker.url).getAttribute('href'), `${broker.url}#/groups`);
    await other.screenshot('single-sign-on-elsewhere');
  });
}

async function refusals(broker, provider) {
  // What a browser has when it comes back from the provider.
  const attempt = async () => {
    const started = await post(broker, 'single-sign-on', {});
    const back = await fetch(`${(await started.json()).url}&user=alice`, { redirect: 'manual' });
    const query = Object.fromEntries(new URL(back.headers.get('Location')).searchParams);
    return { Cookie: started.headers.get('Set-Cookie').split(';')[0], ...query };
  };
  const finish = async ({ Cookie, ...query }) => {
    const given = Object.entries(query).filter(([, value]) => value != null);
    const body = { authorization_response: new URLSearchParams(given).toString() };
    const response = await post(broker, 'session', body, Cookie ? { Cookie } : {});
    assert.equal(response.headers.has('Set-Cookie'), response.ok);
    const { user, error } = await response.json();
    return `${response.status} ${user ?? error.message}`;
  };

  await check('a response counts once, for its own browser and issuer', async () => {
    const [own, other] = [await attempt(), await attempt()];
    for (const change of [
      { state: other.state },
      { state: null },
      { Cookie: other.Cookie },
      { Cookie: null },
    ]) {
      assert.match(await finish({ ...own, ...change }), /^401 .*not started in this browser/);
    }
    assert.doesNotMatch(await finish({ ...own, state: 'forged', error: 'call us' }), /call us/);
    assert.match(await finish({ ...own, iss: 'http://other.example/' }), /^401 .*another issuer/);
    assert.match(await finish({ ...own, code: other.code }), /^401 .*invalid_grant/);
    assert.equal(await finish({ ...own, iss: null }), '200 alice');
    assert.match(await finish(own), /^401 .*invalid_grant: wrong code/);
  });

  await check('another site cannot start single sign-on', async () => {
    const response = await post(broker, 'single-sign-on', {}, { Origin: new URL(provider.issuer).origin });
    assert.equal(response.status, 403);
  });

  await check('there is no session without a token that the listener accepts', async () => {
    provider.claims = { aud: 'other' };
    assert.match(await finish(await attempt()), /^401 the listener rejects/);
    const pending = await attempt();
    provider.clients.confidential.secret = 'changed';
    assert.match(await finish(pending), /^401 .*invalid_client/);
    provider.isDown = true;
    assert.match(await finish(pending), /^503 the provider/);
  });
}

function post(broker, path, body, more) {
  const headers = { 'X-Millstream-Request': '1', ...more };
  return fetch(`${broker.url}v1/${path}`, { method: 'POST', headers, body: JSON.stringify(body) });
}
