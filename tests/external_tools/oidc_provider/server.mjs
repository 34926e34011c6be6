// Runs npm's oidc-provider for tests/integration/features/sign_in/identity_provider.py.
// Each line of the standard input is the whole configuration as JSON. The answer is a line with the port and the
// number of requests for each path. The process ends with its standard input.
import { once } from "node:events";
import https from "node:https";
import { createRequire } from "node:module";
import readline from "node:readline";
import { text } from "node:stream/consumers";

const require = createRequire(`${process.argv[2]}/`);
const { default: Provider } = await import(require.resolve("oidc-provider"));

const LOGIN_PAGE = `<!doctype html><title>Sign in</title><link rel="icon" href="data:,"><h1>Test provider</h1>
<form method="post"><label>User <input name="login"></label>
<label>Password <input name="password" type="password"></label>
<button>Sign in</button> <button name="cancel" value="yes">Cancel</button></form>`;

// Codes, grants and sessions are kept here, so that they outlast a change of the configuration.
const stored = new Map();
const requests = {};
let config;
let provider;
let handle;
let server;
let port = 0;

function adapter(kind) {
  const findBy = (field, value) =>
    [...stored].find(([key, item]) => key.startsWith(`${kind}:`) && item[field] === value)?.[1];
  return {
    upsert: async (id, item) => void stored.set(`${kind}:${id}`, item),
    find: async (id) => stored.get(`${kind}:${id}`),
    findByUid: async (uid) => findBy("uid", uid),
    findByUserCode: async (code) => findBy("userCode", code),
    consume: async (id) => void (stored.get(`${kind}:${id}`).consumed = Math.floor(Date.now() / 1000)),
    destroy: async (id) => void stored.delete(`${kind}:${id}`),
    revokeByGrantId: async (grantId) => {
      for (const [key, item] of stored) if (key.startsWith(`${kind}:`) && item.grantId === grantId) stored.delete(key);
    },
  };
}

function newProvider() {
  const page = (ctx, body) => {
    ctx.body = `<!doctype html><title>Test provider</title>${body}`;
  };
  return new Provider(`https://${config.host}:${port}`, {
    adapter,
    clients: config.clients,
    jwks: { keys: config.keys },
    cookies: { keys: ["only for tests"] },
    claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
    conformIdTokenClaims: !config.hasClaimsInToken,
    pkce: { required: () => true },
    rotateRefreshToken: true,
    ttl: { IdToken: config.tokenSeconds },
    findAccount: (_, id) => config.users[id] && { accountId: id, claims: () => ({ sub: id, ...config.users[id] }) },
    renderError: (ctx, error) => page(ctx, JSON.stringify(error).replaceAll("<", "&lt;")),
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      deviceFlow: {
        enabled: true,
        userCodeConfirmSource: (ctx, form) => page(ctx, `${form}<button form="op.deviceConfirmForm">Continue</button>`),
        successSource: (ctx) => page(ctx, "The device is signed in."),
      },
    },
  });
}

// Shows the login form, and grants consent without asking.
async function interact(request, response) {
  const { prompt, params, session } = await provider.interactionDetails(request, response);
  if (prompt.name !== "login") {
    const grant = new provider.Grant({ accountId: session.accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return provider.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
  }
  const form = new URLSearchParams(await text(request));
  if (form.get("cancel")) {
    return provider.interactionFinished(request, response, { error: "access_denied", error_description: "cancelled" });
  }
  if (config.users[form.get("login")] && form.get("password") === config.password) {
    return provider.interactionFinished(request, response, { login: { accountId: form.get("login") } });
  }
  response.writeHead(200, { "content-type": "text/html" }).end(LOGIN_PAGE);
}

function answer(request, response) {
  const path = request.url.split("?")[0];
  requests[path] = (requests[path] ?? 0) + 1;
  if (config.state === "hanging") return;
  if (path in config.documents) return response.end(config.documents[path]);
  if (config.refusesBasic && request.headers.authorization?.startsWith("Basic ")) {
    return response.writeHead(401).end(JSON.stringify({ error: "invalid_client" }));
  }
  if (!path.startsWith("/interaction/")) return handle(request, response);
  interact(request, response).catch((error) => response.writeHead(400).end(String(error)));
}

for await (const line of readline.createInterface({ input: process.stdin })) {
  const stateBefore = config?.state;
  config = JSON.parse(line);
  server ??= https.createServer({ cert: config.certificate, key: config.certificate }, answer);
  if (config.state !== stateBefore) server.closeAllConnections();
  if (config.state === "down") {
    server.close();
  } else if (!server.listening) {
    await once(server.listen(port || config.port, config.listen), "listening");
    port = server.address().port;
  }
  provider = newProvider();
  handle = provider.callback();
  process.stdout.write(`STATUS ${JSON.stringify({ port, requests })}\n`);
}
process.exit();
