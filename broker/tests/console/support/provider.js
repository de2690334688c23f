// A small and strict OpenID Connect provider. It is at `localhost`, so it is another site than the console.

import assert from 'node:assert/strict';
import crypto from 'node:crypto';
import http from 'node:http';
import { text } from 'node:stream/consumers';
import { freeAddress } from './brokers.js';

const USERS = ['alice', 'bob'];

/** `clients` has the `redirectUrl` and the optional `secret` of each client ID. */
export async function startProvider(clients) {
  const port = (await freeAddress()).split(':')[1];
  const provider = new Provider(`http://localhost:${port}/tenant/`, clients);
  const server = http.createServer(async (request, response) => {
    if (provider.isDown) return request.socket.destroy();
    const [status, body, headers] = await provider.respond(request).catch((error) => {
      return [400, { error: 'invalid_request', error_description: error.message }];
    });
    const isPage = typeof body === 'string';
    response.writeHead(status, { 'Content-Type': isPage ? 'text/html' : 'application/json', ...headers });
    response.end(isPage ? body : JSON.stringify(body));
  });
  await new Promise((resolve) => server.listen(port, '127.0.0.1', resolve));
  return provider;
}

class Provider {
  isDown = false;
  /** Overrides the claims of the next tokens. */
  claims = {};
  /** The tokens that it has issued. */
  tokens = [];
  #keys = crypto.generateKeyPairSync('ed25519');
  #grants = new Map();

  constructor(issuer, clients) {
    Object.assign(this, { issuer, clients });
  }

  sign(claims) {
    const iat = Math.floor(Date.now() / 1000);
    const parts = [{ alg: 'EdDSA' }, { iss: this.issuer, aud: 'kafka', iat, exp: iat + 3600, ...claims }];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    this.tokens.push(`${signed}.${crypto.sign(null, signed, this.#keys.privateKey).toString('base64url')}`);
    return this.tokens.at(-1);
  }

  async respond(request) {
    const url = new URL(request.url, this.issuer);
    const query = Object.fromEntries(url.searchParams);
    switch (url.pathname) {
      case '/tenant/.well-known/openid-configuration': {
        const [authorization_endpoint, token_endpoint] = [
          `${this.issuer}authorize?p=1`,
          `${this.issuer}token`,
        ];
        return [200, { issuer: this.issuer, authorization_endpoint, token_endpoint }];
      }
      case '/tenant/keys':
        return [200, { keys: [this.#keys.publicKey.export({ format: 'jwk' })] }];
      case '/tenant/authorize':
        return this.#authorize(query, url);
      case '/tenant/token':
        return this.#redeem(Object.fromEntries(new URLSearchParams(await text(request))), request.headers);
      default:
        return [404, {}];
    }
  }

  // Its page has a link for each user, and one to refuse.
  #authorize(query, url) {
    assert.equal(query.redirect_uri, this.clients[query.client_id].redirectUrl);
    assert.deepEqual([query.p, query.response_type, query.code_challenge_method], ['1', 'code', 'S256']);
    assert.ok(query.scope.split(' ').includes('openid'));
    if (!query.user) {
      const links = [...USERS, 'nobody'].map((user) => `<a href="${url.search}&user=${user}">${user}</a>`);
      return [200, `<link rel="icon" href="data:,">${links.join(' ')}`];
    }
    const code = `${crypto.randomUUID()}+/=`;
    this.#grants.set(code, query);
    const refusal = { error: 'access_denied', error_description: '<b>Not</b> assigned' };
    const result = {
      ...(USERS.includes(query.user) ? { code } : refusal),
      state: query.state,
      iss: this.issuer,
    };
    return [302, '', { Location: `${query.redirect_uri}?${new URLSearchParams(result)}` }];
  }

  #redeem(form, { authorization }) {
    const basic =
      authorization && atob(authorization.replace('Basic ', '')).split(':').map(decodeURIComponent);
    assert.ok(!(basic && form.client_id), 'several client credentials');
    const [id, secret] = basic ?? [form.client_id];
    if (secret !== this.clients[id].secret) return [401, { error: 'invalid_client' }];
    const grant = this.#grants.get(form.code);
    this.#grants.delete(form.code);
    const isValid =
      form.grant_type === 'authorization_code' &&
      grant?.client_id === id &&
      grant.redirect_uri === form.redirect_uri &&
      /^[\w.~-]{43,128}$/.test(form.code_verifier) &&
      grant.code_challenge === crypto.createHash('sha256').update(form.code_verifier).digest('base64url');
    if (!isValid) return [400, { error: 'invalid_grant', error_description: 'wrong code or verifier' }];
    const aud = grant.audience ?? (grant.scope.split(' ').includes('api://kafka/use') ? 'kafka' : 'profile');
    return [200, { token_type: 'Bearer', access_token: this.sign({ sub: grant.user, aud, ...this.claims }) }];
  }
}
