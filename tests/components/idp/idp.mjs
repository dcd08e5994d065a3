// A real OpenID Provider (the certified oidc-provider package) on loopback, for the end-to-end tests.
//
//   node idp.mjs     IDP_MODULES  directory whose node_modules holds oidc-provider
//                    IDP_PKI      directory with tls.crt, tls.key and signing.key (RSA)
//                    IDP_CONFIG   initial values for `settings` below, as JSON (optional)
//                    IDP_ALG      Ed25519, or ML-DSA-44, -65 or -87, instead of RS256 with signing.key
//                    IDP_URL      the provider's https URL, whose host must be this machine; by default it listens on loopback
//                    IDP_PORT     the loopback port to listen on, if IDP_URL names a forwarder instead
//
// Prints one JSON line when ready: {"issuer":…,"control":…,"pid":…}. `control` is a plain HTTP API on a port of its own:
// POST /<op>, JSON in and out (see `ops`).
import crypto from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { createRequire } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

const modules = createRequire(path.join(process.env.IDP_MODULES ?? process.cwd(), 'x.js'));
const { Provider, errors } = await import(pathToFileURL(modules.resolve('oidc-provider')));
const pki = process.env.IDP_PKI ?? './pki';
console.info = console.error; // send oidc-provider's notices to standard error, because nothing reads standard output after the ready line

// ---- settings that a test can change while the IdP runs ----------------------------------------
const settings = {
  ttl: {
    IdToken: 600,
    AccessToken: 300,
    RefreshToken: 86400,
    Session: 86400,
    Grant: 86400,
    Interaction: 600,
    DeviceCode: 600,
  },
  disabled: [], // disabled accounts, which can neither log in nor refresh
  latencyMs: {}, // {"/token": 3000, "*": 100}
  fail: {}, // {"/token": 503 | "reset" | "hang" | {"status": 200, "headers": {…}, "body": "<html>"}}
  failTimes: {}, // {"/token": 2}: fail that many times, then recover
  rotate: true, // refresh-token rotation
  revocation: true, // whether the revocation endpoint (RFC 7009) exists and is listed in the metadata
  jwtAccessTokens: false, // access tokens are JWTs whose `aud` is the client id
  patch: {}, // overrides members of a route's JSON response (null removes one): {"discovery": {"issuer": "https://x"}};
  // the token route's key includes the grant type: {"token refresh_token": {"id_token": null}}
  backchannelCa: null, // PEM: the CA of the back-channel logout receiver, trusted instead of the system's CAs
  deviceNonce: true, // the device flow's ID token has the nonce (Keycloak); false: it is dropped, as by most providers
  oneGrant: false, // a login that returns a refresh token revokes all earlier refresh tokens of that account
  scopes: null, // the scopes that the client may request, such as "openid profile"; others fail with `invalid_scope`
  // (Keycloak); null: all scopes
  secret: null, // a client secret that is required even from a public client (Google)
  redirectPort: null, // the only port allowed in the loopback redirect URI; null: any port
  webRedirect: null, // the dashboard's redirect URI. It is registered for the client `gatepass-web`, whose secret is "web secret",
  // and also for the client `gatepass` unless the URI contains "localhost"
  tamper: {}, // overrides ID token claims for a grant type (null removes one): {"refresh_token": {"nonce": null}}

  // Quirks of real providers. `profiles.json` lists them by provider.
  issuer: null, // overrides the path or host of the OIDC issuer URL, but not the port: "/", "/a/path", "https://example.com/"
  claimNames: {}, // renames ID token claims: {"groups": "groups_direct"}; Keycloak's "realm_access.roles" is nested
  iatLag: 0, // seconds by which `iat` and `nbf` of ID tokens are backdated
  leanIdToken: false, // only the userinfo endpoint returns names and groups
  groupLimit: Infinity, // above this number of groups, `_claim_names` replaces `groups`
  frozenClaims: false, // refreshed ID tokens repeat the login's names and groups
  dropScopes: false, // the metadata lists only the scopes in the `scopes` setting, and a login drops others instead of failing
  refreshScope: null, // "openid": a refresh returns an ID token only if it requests this scope. "offline_access": a refresh that
  // requests any scopes must include this one. With any setting, a refresh can request only the login's scopes,
  // and gets only the claims of the requested scopes
  deadRefresh: 'invalid_grant', // the error for a refresh token that no longer works
  reuseGrace: 0, // seconds for which a refresh token remains valid after its first use
  askedOffline: false, // refresh tokens only for logins with `access_type=offline` and `prompt=consent` (Google)
  appKey: false, // the JWKS is empty unless it is requested with `?appid=…`
};
const defaults = structuredClone(settings);
// A test can also set `backchannelUri`, the clients' back-channel logout URI. It has no default, so `imitate` does not reset it.
const applySettings = (changes) => {
  for (const [k, v] of Object.entries(changes)) {
    if (!(k in settings) && k !== 'backchannelUri') throw new Error(`unknown setting ${k}`);
    settings[k] = k === 'ttl' ? { ...settings.ttl, ...v } : v;
  }
};
if (process.env.IDP_CONFIG) applySettings(JSON.parse(process.env.IDP_CONFIG));

// A user's `preferred_username` claim is the account's name, unless a test sets `username`.
const users = {
  alice: { password: 'alice-pw', email: 'alice@example.test', groups: ['dev', 'ops'], name: 'Alice A' },
  bob: { password: 'bob-pw', email: 'bob@example.test', groups: ['dev'], name: 'Bob B' },
};
const hasExpired = ({ expiresAt = Infinity }) => Date.now() / 1000 >= expiresAt;
const isActiveUser = (sub) => users[sub] && !settings.disabled.includes(sub) && !hasExpired(users[sub]);

// ---- storage -----------------------------------------------------------------------------------
const store = new Map();
class Store {
  constructor(model) {
    this.model = model;
  }
  key(id) {
    return `${this.model}:${id}`;
  }
  ifUnexpired(entry) {
    return entry && (entry.exp === undefined || entry.exp > Date.now() / 1000) ? entry : undefined;
  }
  async upsert(id, payload, ttl) {
    if (this.model === 'DeviceCode' && settings.deviceNonce) payload.nonce = payload.params.nonce;
    store.set(this.key(id), { model: this.model, id, exp: ttl ? Date.now() / 1000 + ttl + 30 : undefined, payload });
    if (['AccessToken', 'AuthorizationCode', 'DeviceCode', 'RefreshToken'].includes(this.model)) secrets.add(id);
  }
  async find(id) {
    const entry = this.ifUnexpired(store.get(this.key(id)));
    const payload = entry && structuredClone(entry.payload);
    if (payload?.consumed > Date.now() / 1000 - settings.reuseGrace) delete payload.consumed;
    return payload;
  }
  async findBy(field, value) {
    for (const entry of store.values())
      if (entry.model === this.model && entry.payload[field] === value && this.ifUnexpired(entry))
        return structuredClone(entry.payload);
    return undefined;
  }
  findByUid(uid) {
    return this.findBy('uid', uid);
  }
  findByUserCode(code) {
    return this.findBy('userCode', code);
  }
  async consume(id) {
    const entry = store.get(this.key(id));
    if (entry) entry.payload.consumed = Math.floor(Date.now() / 1000);
  }
  async destroy(id) {
    store.delete(this.key(id));
  }
  async revokeByGrantId(grantId) {
    for (const [k, entry] of store) if (entry.payload.grantId === grantId) store.delete(k);
  }
}
// Revokes the account's grants that match the predicate, and their refresh tokens.
async function revokeGrants(sub, matches = () => true) {
  const ids = [...store.values()]
    .filter((entry) => entry.model === 'Grant' && entry.payload.accountId === sub && matches(entry.id))
    .map((entry) => entry.id);
  for (const id of ids) {
    await new Store('Grant').revokeByGrantId(id);
    await new Store('Grant').destroy(id);
  }
  return ids.length;
}
// Every secret that this IdP has issued. A test searches all of its output for leaks of them.
const secrets = new Set();

// ---- the signing key ---------------------------------------------------------------------------
const alg = process.env.IDP_ALG ?? 'RS256';
const isRsa = alg === 'RS256';
const signingKey = isRsa
  ? crypto.createPrivateKey(fs.readFileSync(path.join(pki, 'signing.key')))
  : crypto.generateKeyPairSync(alg.toLowerCase()).privateKey;
const jwk = { ...signingKey.export({ format: 'jwk' }), use: 'sig', kid: crypto.randomUUID() };

const merge = (target, patch) => {
  for (const [k, v] of Object.entries(patch)) {
    if (v === null) delete target[k];
    else target[k] = v;
  }
};

// Applies the configured quirks to an ID token, and signs it again.
function withQuirks(jwt, grantType) {
  const [header, claims] = jwt
    .split('.')
    .slice(0, 2)
    .map((part) => JSON.parse(Buffer.from(part, 'base64url')));
  if (settings.iatLag) claims.nbf = claims.iat -= settings.iatLag;
  for (const [original, renamed] of Object.entries(settings.claimNames)) {
    const [outer, inner] = renamed.startsWith('realm_access.') ? renamed.split('.') : [renamed];
    merge(claims, { [outer]: inner ? { [inner]: claims[original] } : claims[original], [original]: null });
  }
  merge(claims, settings.tamper[grantType] ?? {});
  const input = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${input}.${crypto.sign(isRsa ? 'sha256' : null, Buffer.from(input), signingKey).toString('base64url')}`;
}

// ---- clients -----------------------------------------------------------------------------------
const client = (client_id, overrides = {}) => ({
  client_id,
  application_type: 'native',
  token_endpoint_auth_method: 'none',
  response_types: ['code'],
  grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
  id_token_signed_response_alg: alg,
  redirect_uris: ['http://127.0.0.1/callback', 'http://localhost/callback', 'http://[::1]/callback'],
  ...overrides,
});
const clients = () =>
  [
    client('gatepass', {
      ...(settings.backchannelUri && { backchannel_logout_uri: settings.backchannelUri }),
      ...(settings.scopes && !settings.dropScopes && { scope: settings.scopes }),
      ...(settings.secret && { token_endpoint_auth_method: 'client_secret_basic', client_secret: settings.secret }),
      ...(settings.redirectPort && {
        application_type: 'web',
        redirect_uris: [`http://127.0.0.1:${settings.redirectPort}/callback`],
      }),
      ...(settings.webRedirect?.includes('localhost') === false && {
        redirect_uris: ['http://127.0.0.1/callback', settings.webRedirect],
      }),
    }),
    client('kubelogin'),
    settings.webRedirect &&
      client('gatepass-web', {
        application_type: 'web',
        redirect_uris: [settings.webRedirect],
        token_endpoint_auth_method: 'client_secret_basic',
        client_secret: 'web secret',
        ...(settings.backchannelUri && { backchannel_logout_uri: settings.backchannelUri }),
      }),
  ].filter(Boolean);

// ---- the provider ------------------------------------------------------------------------------
const escapeHtml = (text) => String(text ?? '').replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`);
const page = (title, body) =>
  `<!doctype html><meta charset=utf-8><title>${escapeHtml(title)}</title><link rel=icon href="data:,"><h1>${escapeHtml(title)}</h1>${body}`;
const cookieKey = crypto.randomBytes(32).toString('hex'); // outlives rebuild(), so browsers stay signed in
const log = [];
let issuer;
let serverUrl; // the current OIDC issuer URL, and the server's own URL before `settings.issuer` is applied

const offlineNonces = new Set(); // the nonces of logins that sent `access_type=offline` and `prompt=consent`
const accountAtLogin = new Map(); // a copy of the account at login time, by grant ID
function loadAccount(sub, token) {
  if (token?.kind === 'AuthorizationCode') accountAtLogin.set(token.grantId, structuredClone(users[sub]));
  const user = (settings.frozenClaims && accountAtLogin.get(token?.grantId)) || users[sub];
  const groups =
    user.groups.length <= settings.groupLimit
      ? { groups: user.groups }
      : { _claim_names: { groups: 'src1' }, _claim_sources: { src1: { endpoint: `${issuer}/getMemberObjects` } } };
  const names = {
    email: user.email,
    email_verified: user.emailVerified ?? true,
    preferred_username: user.username ?? sub,
    name: user.name,
  };
  const claims = { ...names, ...groups };
  merge(claims, user.claims ?? {});
  return {
    accountId: sub,
    claims: async (use) => ({ sub, ...((use !== 'id_token' || !settings.leanIdToken) && claims) }),
  };
}

const postBackchannel = (url, { method, headers, body }) =>
  new Promise((resolve, reject) => {
    const req = https.request(
      url,
      { method, headers: Object.fromEntries(new Headers(headers)), ca: settings.backchannelCa },
      (res) => {
        let received = '';
        res
          .setEncoding('utf8')
          .on('data', (s) => {
            received += s;
          })
          .on('end', () => {
            log.push({ backchannel: { status: res.statusCode, body: received, form: String(body) } });
            resolve({ status: res.statusCode });
          });
      },
    );
    req.on('error', reject);
    req.end(String(body));
  });

const SCOPES = {
  openid: ['sub'],
  offline_access: [],
  email: ['email', 'email_verified', 'hd'],
  profile: ['preferred_username', 'name'],
  groups: ['groups'],
  org: ['department'],
};

function buildProvider() {
  const allowedScopes = settings.scopes?.split(' ') ?? Object.keys(SCOPES);
  const scopes = Object.keys(SCOPES).filter((scope) => !settings.dropScopes || allowedScopes.includes(scope));
  const unscopedClaims = Object.keys(SCOPES)
    .filter((scope) => !allowedScopes.includes(scope))
    .flatMap((scope) => SCOPES[scope]); // claims that need no scope
  const provider = new Provider(issuer, {
    adapter: Store,
    jwks: { keys: [jwk] },
    cookies: { keys: [cookieKey] },
    clients: clients(),
    clientBasedCORS: () => false,
    scopes,
    acrValues: ['pwd', 'phr'],
    claims: {
      acr: null,
      auth_time: null,
      ...Object.fromEntries(scopes.map((scope) => [scope, SCOPES[scope]])),
      openid: ['sub', ...unscopedClaims],
    },
    conformIdTokenClaims: false, // claims of the granted scopes go into the ID token, not only to userinfo
    findAccount: async (ctx, sub, token) => (isActiveUser(sub) ? loadAccount(sub, token) : undefined),
    issueRefreshToken: async (ctx, oidcClient, code) =>
      oidcClient.grantTypeAllowed('refresh_token') &&
      (!settings.askedOffline || offlineNonces.has(code.nonce)) &&
      (code.scopes.has('offline_access') || !allowedScopes.includes('offline_access')),
    rotateRefreshToken: ({
      oidc: {
        params: { scope },
      },
    }) => {
      // called before the refresh token is used up
      if (settings.refreshScope === 'offline_access' && scope && !scope.split(' ').includes('offline_access'))
        throw new errors.InvalidScope('offline_access is missing');
      return settings.rotate;
    },
    ttl: Object.fromEntries(Object.keys(settings.ttl).map((k) => [k, () => settings.ttl[k]])),
    enabledJWA: { idTokenSigningAlgValues: [alg] },
    // Back-channel logout needs a custom fetch: oidc-provider's own refuses to connect to loopback, and cannot trust the receiver's CA,
    // which is created after this process starts.
    fetch: (url, { dispatcher, ...options }) =>
      settings.backchannelCa ? postBackchannel(url, options) : fetch(url, options),
    interactions: { url: (ctx, i) => `/interaction/${i.uid}` },
    renderError: async (ctx, out) => {
      ctx.type = 'html';
      ctx.body = page('error', `<pre>${escapeHtml(JSON.stringify(out))}</pre>`);
    },
    loadExistingGrant: async (ctx) => {
      const id = ctx.oidc.result?.consent?.grantId ?? ctx.oidc.session.grantIdFor(ctx.oidc.client.clientId);
      const grant = id && (await ctx.oidc.provider.Grant.find(id));
      return grant && grant.accountId === ctx.oidc.session.accountId ? grant : undefined; // ignore a previous user's grant
    },
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: settings.revocation },
      backchannelLogout: { enabled: true },
      deviceFlow: { enabled: true },
      rpInitiatedLogout: { enabled: false },
      resourceIndicators: {
        enabled: true,
        defaultResource: async () => (settings.jwtAccessTokens ? 'urn:gatepass-test:resource' : undefined),
        useGrantedResource: async () => true,
        getResourceServerInfo: async (ctx, resource, oidcClient) => ({
          scope: '',
          audience: oidcClient.clientId,
          accessTokenFormat: 'jwt',
          jwt: { sign: { alg } },
        }),
      },
    },
  });
  provider.use(async (ctx, next) => {
    await next();
    const route = ctx.oidc?.route;
    const patch = settings.patch[route === 'token' ? `token ${ctx.oidc.params?.grant_type}` : route];
    if (patch && ctx.status === 200) {
      const body = { ...ctx.body };
      merge(body, patch);
      ctx.body = body;
    }
    if (route === 'jwks' && settings.appKey && !ctx.query.appid) ctx.body = { keys: [] };
    if (route !== 'token') return;
    const { grant_type: grantType, scope, code_verifier: verifier } = ctx.oidc.params ?? {};
    count(`grant ${grantType}`);
    if (verifier) secrets.add(verifier);
    if (grantType === 'refresh_token' && ctx.body.error === 'invalid_grant') ctx.body.error = settings.deadRefresh;
    if (ctx.status !== 200) return;
    const isEarlier = (id) =>
      id !== ctx.oidc.grant.jti &&
      [...store.values()].some((entry) => entry.model === 'RefreshToken' && entry.payload.grantId === id);
    if (settings.oneGrant && grantType === 'authorization_code' && ctx.body.refresh_token)
      await revokeGrants(ctx.oidc.account.accountId, isEarlier);
    if (grantType === 'refresh_token' && settings.refreshScope === 'openid' && !scope?.split(' ').includes('openid'))
      delete ctx.body.id_token;
    if (ctx.body.id_token) ctx.body.id_token = withQuirks(ctx.body.id_token, grantType);
    for (const name of ['id_token', 'access_token', 'refresh_token']) if (ctx.body[name]) secrets.add(ctx.body[name]);
  });
  provider.on('server_error', (ctx, err) => console.error('server_error', err));
  provider.on('backchannel.error', (ctx, e) => log.push({ backchannelError: String(e.cause ?? e) }));
  return provider;
}

// ---- the login and consent pages -----------------------------------------------------------
const readBody = async (req) => {
  let body = '';
  for await (const chunk of req) {
    body += chunk;
    if (body.length > 262144) throw new Error('too large');
  }
  return body;
};
const sendHtml = (res, status, body) => {
  res.writeHead(status, { 'content-type': 'text/html; charset=utf-8', 'cache-control': 'no-store' });
  res.end(body);
};
const loginForm = (uid, err) =>
  page(
    'sign in',
    `${err ? `<p id=err>${escapeHtml(err)}</p>` : ''}<form method=post action="/interaction/${uid}/login">
<input name=username id=username autocomplete=off><input name=password id=password type=password><button id=submit>sign in</button></form>`,
  );

async function handleInteraction(req, res, url) {
  const [, , uid, verb] = url.pathname.split('/');
  const details = await provider.interactionDetails(req, res);
  if (!verb) {
    if (details.prompt.name === 'login') return sendHtml(res, 200, loginForm(uid));
    return sendHtml(
      res,
      200,
      page(
        'consent',
        `<p>client <b>${escapeHtml(details.params.client_id)}</b> wants <i>${escapeHtml(details.params.scope)}</i></p>
<form method=post action="/interaction/${uid}/confirm"><button id=submit>allow</button></form><form method=post action="/interaction/${uid}/abort"><button id=abort>deny</button></form>`,
      ),
    );
  }
  const form = new URLSearchParams(await readBody(req));
  if (verb === 'login') {
    const name = form.get('username');
    if (!isActiveUser(name) || users[name].password !== form.get('password'))
      return sendHtml(res, 401, loginForm(uid, 'wrong user or password'));
    count('login');
    // As at Keycloak and Cognito, `acr` is the level that the user reached, which may be lower than the requested one.
    const acr = details.params.acr_values === 'phr' && users[name].secondFactor ? 'phr' : 'pwd';
    return provider.interactionFinished(
      req,
      res,
      { login: { accountId: name, acr, amr: ['pwd'] } },
      { mergeWithLastSubmission: false },
    );
  }
  if (verb === 'abort')
    return provider.interactionFinished(
      req,
      res,
      { error: 'access_denied', error_description: 'denied by the user' },
      { mergeWithLastSubmission: false },
    );
  const { missingOIDCScope, missingOIDCClaims, missingResourceScopes } = details.prompt.details;
  const grant =
    (details.grantId && (await provider.Grant.find(details.grantId))) ||
    new provider.Grant({ accountId: details.session.accountId, clientId: details.params.client_id });
  if (missingOIDCScope) grant.addOIDCScope(missingOIDCScope.join(' '));
  if (missingOIDCClaims) grant.addOIDCClaims(missingOIDCClaims);
  for (const [resource, scopes] of Object.entries(missingResourceScopes ?? {}))
    grant.addResourceScope(resource, scopes.join(' '));
  return provider.interactionFinished(
    req,
    res,
    { consent: { grantId: await grant.save() } },
    { mergeWithLastSubmission: true },
  );
}

// ---- the HTTPS server: counters, latency, failures, then the provider --------------------------
let provider;
let providerHandler;
const counts = {};
let connections = 0;
const count = (event) => {
  counts[event] = (counts[event] ?? 0) + 1;
};
// The Gatepass issuer probes the token endpoint at moments that a test does not control, so the counters
// leave those requests out. The provider must read the body itself, and no grant is as short as a probe.
const isProbe = (req) => req.method === 'POST' && req.headers['content-length'] === String('gatepass=probe'.length);
const sleep = (ms) =>
  new Promise((r) => {
    setTimeout(r, ms);
  });
const server = https.createServer(
  { key: fs.readFileSync(`${pki}/tls.key`), cert: fs.readFileSync(`${pki}/tls.crt`) },
  async (req, res) => {
    try {
      // The OIDC issuer URL may have a path. oidc-provider derives that prefix for its own URLs from `originalUrl`.
      const pathPrefix = new URL(issuer).pathname.replace(/\/$/, '');
      req.originalUrl = req.url;
      if (req.url.startsWith(`${pathPrefix}/`)) req.url = req.url.slice(pathPrefix.length);
      const url = new URL(req.url, issuer);
      if (!isProbe(req)) count(url.pathname.replace(/^(\/interaction|\/auth)\/.*/, '$1'));
      if (req.headers['user-agent']?.startsWith('kubectl-gatepass/')) count(`plugin ${url.pathname}`);
      const query = Object.fromEntries(url.searchParams);
      if (query.access_type === 'offline' && query.prompt === 'consent') offlineNonces.add(query.nonce);
      const latency = settings.latencyMs[url.pathname] ?? settings.latencyMs['*'];
      if (latency) await sleep(latency);
      let failure = settings.fail[url.pathname] ?? settings.fail['*'];
      const hasLimit = settings.failTimes[url.pathname] !== undefined;
      if (failure && hasLimit && (isProbe(req) || settings.failTimes[url.pathname]-- <= 0)) failure = undefined;
      if (failure === 'reset') return void (req.socket._parent ?? req.socket).resetAndDestroy(); // the TCP socket under the TLS one
      if (failure === 'hang') return;
      if (failure) {
        const { status = failure, headers = { 'content-type': 'text/plain' }, body = 'unavailable' } = failure;
        res.writeHead(status, headers);
        res.end(body);
        return;
      }
      if (url.pathname.startsWith('/interaction/')) return await handleInteraction(req, res, url);
      return providerHandler(req, res);
    } catch (e) {
      if (e instanceof errors.SessionNotFound) return sendHtml(res, 400, page('error', '<pre>session not found</pre>'));
      console.error(e);
      if (!res.headersSent) res.writeHead(500);
      res.end();
    }
  },
);
server.on('connection', () => {
  connections += 1;
});
const rebuild = () => {
  issuer = settings.issuer
    ? Object.assign(new URL(settings.issuer, serverUrl), { port: new URL(serverUrl).port }).href
    : serverUrl;
  provider = buildProvider();
  providerHandler = provider.callback();
};

// ---- control -----------------------------------------------------------------------------------
const ops = {
  stats: () => ({ connections, counts, log }),
  set: (changes) => {
    applySettings(changes);
    if (['backchannelUri', 'revocation', 'scopes', 'secret', 'redirectPort', 'webRedirect'].some((k) => k in changes))
      rebuild();
    return settings;
  },
  // resets all settings, then applies the given ones
  imitate: (changes) => {
    applySettings({ ...defaults, ...changes });
    rebuild();
    return { issuer };
  },
  user: ({ sub, ...changes }) => {
    users[sub] = {
      password: `${sub}-pw`,
      email: `${sub}@example.test`,
      groups: [],
      name: sub,
      ...users[sub],
      ...changes,
    };
    return users[sub];
  },
  // drop every grant of a user, and with it the refresh tokens
  revoke: async ({ sub }) => ({ revoked: await revokeGrants(sub) }),
  // a back-channel logout without the user's browser
  logout: async ({ sub, client_id }) => {
    const oidcClient = await provider.Client.find(client_id);
    const session = [...store.values()].find(
      (entry) =>
        entry.model === 'Session' && entry.payload.accountId === sub && entry.payload.authorizations?.[client_id],
    );
    await oidcClient.backchannelLogout(sub, session?.payload.authorizations[client_id].sid ?? 'no-session');
    return { ok: true };
  },
  secrets: () => ({ secrets: [...secrets] }),
};
const control = http.createServer(async (req, res) => {
  try {
    const op = ops[req.url.slice(1)];
    if (!op) {
      res.writeHead(404);
      return res.end();
    }
    const body = await readBody(req);
    const result = await op(body ? JSON.parse(body) : {});
    res.writeHead(200, { 'content-type': 'application/json' });
    res.end(JSON.stringify(result));
  } catch (e) {
    res.writeHead(500, { 'content-type': 'application/json' });
    res.end(JSON.stringify({ error: String(e) }));
  }
});

const configuredUrl = process.env.IDP_URL;
const loopbackPort = Number(process.env.IDP_PORT ?? 0);
const addressOf = (url) => [Number(url.port || 443), url.hostname];
server.listen(
  ...(configuredUrl && !loopbackPort ? addressOf(new URL(configuredUrl)) : [loopbackPort, '127.0.0.1']),
  () => {
    serverUrl = configuredUrl ?? `https://localhost:${server.address().port}`;
    rebuild();
    control.listen(0, '127.0.0.1', () => {
      process.stdout.write(
        `${JSON.stringify({ issuer, control: `http://127.0.0.1:${control.address().port}`, pid: process.pid })}\n`,
      );
    });
  },
);
