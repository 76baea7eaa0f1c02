// Runs oauth2-mock-server, which signs real JWTs, and makes it authenticate its clients.
//
// server.js PORT
//
// A token's subject is the client id. A client's secret is `ID-secret` and its tokens last an hour, unless
// `PUT /clients/ID` changes `secret`, `lifetime` (seconds) or `status` (of every token response).
// `GET /clients/ID` returns those settings, the number of token `requests` and the issued `tokens`.
'use strict';

const http = require('http');
const { json } = require('stream/consumers');

const port = Number(process.argv[2]);
const clients = new Map();

function client(id) {
  if (!clients.has(id)) {
    clients.set(id, { secret: `${id}-secret`, lifetime: 3600, status: 200, requests: 0, tokens: [] });
  }
  return clients.get(id);
}

function credentials(request) {
  const encoded = (request.headers.authorization ?? '').replace(/^Basic /, '');
  const [id, ...secret] = Buffer.from(encoded, 'base64').toString().split(':');
  return { id, secret: secret.join(':') };
}

function setClaims({ payload }, request) {
  const { id } = credentials(request);
  Object.assign(payload, { sub: id, aud: 'kafka', exp: payload.iat + client(id).lifetime });
}

function authenticate(response, request) {
  const { id, secret } = credentials(request);
  const known = client(id);
  known.requests += 1;
  if (known.status !== 200) {
    response.statusCode = known.status;
    response.body = { error: 'temporarily_unavailable' };
  } else if (secret !== known.secret) {
    // Some servers echo the secret, which must not reach a log.
    response.statusCode = 401;
    response.body = { error: 'invalid_client', error_description: `${secret} is not the secret of ${id}` };
  } else {
    response.body.expires_in = known.lifetime;
    known.tokens.push(response.body.access_token);
  }
}

async function administer(id, request, response) {
  if (request.method === 'PUT') {
    Object.assign(client(id), await json(request));
  }
  response.end(JSON.stringify(client(id)));
}

async function main() {
  // The package is an ES module, and only `require` searches NODE_PATH.
  const { OAuth2Issuer, OAuth2Service } = await import(require.resolve('oauth2-mock-server'));
  const issuer = new OAuth2Issuer();
  issuer.url = `http://127.0.0.1:${port}`;
  await issuer.keys.generate('RS256');
  const service = new OAuth2Service(issuer);
  service.on('beforeTokenSigning', setClaims);
  service.on('beforeResponse', authenticate);
  http.createServer((request, response) => {
    const id = request.url.match(/^\/clients\/(.+)$/)?.[1];
    if (id === undefined) {
      service.requestHandler(request, response);
    } else {
      administer(decodeURIComponent(id), request, response);
    }
  }).listen(port, '127.0.0.1');
}

main();
