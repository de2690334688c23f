// The OpenID Connect provider of the package oidc-provider, with a login page and switches for faults. It is
// at `localhost`, so it is another site than the console.

import crypto from 'node:crypto';
import http from 'node:http';
import { createRequire } from 'node:module';
import { freeAddress } from './brokers.js';

const { default: OidcProvider } = await import(createRequire(import.meta.url).resolve('oidc-provider'));
const PREFIX = '/tenant';
const SCOPE = 'api://kafka/use';
const HOUR_S = 3600;

/** `clients` has the `redirectUrl` and the optional `secret` of each client ID. */
export async function startProvider(clients) {
  const port = (await freeAddress()).split(':')[1];
  const provider = new Provider(`http://localhost:${port}${PREFIX}/`, clients);
  const respond = provider.oidc.callback();
  const server = http.createServer((request, response) => {
    if (provider.isDown) return request.socket.destroy();
    [request.originalUrl, request.url] = [request.url, request.url.replace(PREFIX, '')];
    respond(request, response);
  });
  await new Promise((resolve) => server.listen(port, '127.0.0.1', resolve));
  return provider;
}

class Provider {
  isDown = false;
  issuesRefreshTokens = true;
  users = new Set(['alice', 'bob']);
  /** The lifetimes of the next access tokens. Later ones last an hour. */
  lifetimesS = [];
  /** Overrides the claims of the next access tokens. */
  claims = {};
  /** The key that it signs with and publishes: `first` or `second`. */
  keyId = 'first';
  /** The tokens of all kinds that it has issued. */
  tokens = [];
  refreshes = 0;
  revocations = 0;
  #keys = { first: newKey(), second: newKey() };

  constructor(issuer, clients) {
    Object.assign(this, { issuer, clients });
    this.oidc = new OidcProvider(issuer, this.#configuration());
    this.oidc.on('grant.revoked', () => this.revocations++);
    this.oidc.use(async (context, next) => {
      if (context.path === '/login') return this.#login(context);
      await next();
      this.#afterResponse(context);
    });
  }

  /** An access token for a script. */
  sign(claims) {
    const iat = Math.floor(Date.now() / 1000);
    const parts = [
      { alg: 'EdDSA', kid: this.keyId },
      { iss: this.issuer, aud: 'kafka', iat, exp: iat + HOUR_S, ...claims },
    ];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    this.tokens.push(`${signed}.${crypto.sign(null, signed, this.#keys[this.keyId]).toString('base64url')}`);
    return this.tokens.at(-1);
  }

  #configuration() {
    const keys = Object.entries(this.#keys).map(([kid, key]) => ({ ...key.export({ format: 'jwk' }), kid }));
    const others = ['Grant', 'IdToken', 'Interaction', 'RefreshToken', 'Session'].map((it) => [it, HOUR_S]);
    return {
      clients: Object.entries(this.clients).map(registration),
      jwks: { keys },
      cookies: { keys: [crypto.randomUUID()], long: { sameSite: 'lax' } },
      extraParams: ['audience'],
      findAccount: (_, sub) => (this.users.has(sub) ? { accountId: sub, claims: () => ({ sub }) } : undefined),
      interactions: { url: () => `${PREFIX}/login` },
      pkce: { required: () => true },
      // As in Keycloak, a refresh token needs no scope. Using one twice revokes its grant.
      issueRefreshToken: () => this.issuesRefreshTokens,
      rotateRefreshToken: true,
      ttl: { ...Object.fromEntries(others), AccessToken: () => this.lifetimesS.shift() ?? HOUR_S },
      formats: { customizers: { jwt: (_, __, { payload }) => Object.assign(payload, this.claims) } },
      // The default pages load fonts from the internet.
      renderError: (context, error) => (context.body = error),
      features: {
        devInteractions: { enabled: false },
        revocation: { enabled: true, allowedPolicy: (_, client, token) => token.clientId === client.clientId },
        resourceIndicators: {
          defaultResource: ({ oidc: { params } }) =>
            params.audience === 'kafka' || params.scope.includes(SCOPE) ? 'api://kafka' : undefined,
          useGrantedResource: () => true,
          getResourceServerInfo: () => ({
            scope: SCOPE,
            audience: 'kafka',
            accessTokenFormat: 'jwt',
            jwt: { sign: { alg: 'EdDSA', kid: this.keyId } },
          }),
        },
      },
    };
  }

  // The page has a link for each user, and one to refuse. Consent is implied.
  async #login(context) {
    const { prompt, params, session } = await this.oidc.interactionDetails(context.req, context.res);
    const finish = async (result) =>
      context.redirect(await this.oidc.interactionResult(context.req, context.res, result));
    if (prompt.name === 'consent') {
      const grant = new this.oidc.Grant({ accountId: session.accountId, clientId: params.client_id });
      grant.addOIDCScope('openid');
      grant.addResourceScope('api://kafka', SCOPE);
      return finish({ consent: { grantId: await grant.save() } });
    }
    const { user } = context.query;
    if (this.users.has(user)) return finish({ login: { accountId: user } });
    if (user) return finish({ error: 'access_denied', error_description: '<b>Not</b> assigned' });
    const links = [...this.users, 'nobody'].map((it) => `<a href="?user=${it}">${it}</a>`);
    context.body = `<link rel="icon" href="data:,">${links.join(' ')}`;
  }

  #afterResponse(context) {
    const { oidc, body } = context;
    // Browsers get the public address, also if the broker asks at another. Some providers' has a query.
    if (oidc?.route === 'discovery') body.authorization_endpoint = `${this.issuer}auth?p=1`;
    if (oidc?.route === 'jwks') context.body = { keys: body.keys.filter((it) => it.kid === this.keyId) };
    if (oidc?.route !== 'token') return;
    this.tokens.push(...[body.access_token, body.refresh_token, body.id_token].filter(Boolean));
    if (oidc.params.grant_type === 'refresh_token') this.refreshes++;
  }
}

// It has no address to return to after signing out, because the manual asks for none.
function registration([id, { redirectUrl, secret }]) {
  return {
    client_id: id,
    client_secret: secret,
    token_endpoint_auth_method: secret ? 'client_secret_basic' : 'none',
    redirect_uris: [redirectUrl],
    grant_types: ['authorization_code', 'refresh_token'],
    id_token_signed_response_alg: 'EdDSA',
  };
}

function newKey() {
  return crypto.generateKeyPairSync('ed25519').privateKey;
}
