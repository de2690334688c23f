// An OAuth identity provider on loopback: node issuer.js PORT. Prints a token for alice once it listens.
// /keys serves its JWKS. /token issues a token to any client whose secret is `secret` (RFC 6749, 4.4), and
// /token?FAULT an invalid one.
'use strict'
const crypto = require('node:crypto')
const http = require('node:http')

const pair = () => crypto.generateKeyPairSync('rsa', { modulusLength: 2048 })
const { publicKey, privateKey } = pair()
const encoded = object => Buffer.from(JSON.stringify(object)).toString('base64url')

function token(sub, fault) {
  const now = Math.floor(Date.now() / 1000)
  const wrong = { expired: { iat: now - 900, exp: now - 600 }, audience: { aud: 'other' }, issuer: { iss: 'other' } }[fault]
  const head = { alg: fault === 'unsigned' ? 'none' : 'RS256', kid: 'first' }
  const signed = `${encoded(head)}.${encoded({ iss: 'interop', aud: 'kafka', sub, iat: now, exp: now + 3600, ...wrong })}`
  const key = fault === 'forged' ? pair().privateKey : privateKey
  return `${signed}.${fault === 'unsigned' ? '' : crypto.sign('sha256', Buffer.from(signed), key).toString('base64url')}`
}

http.createServer((request, response) => {
  const respond = (status, object) => response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(object))
  const [path, fault] = request.url.split('?')
  const [name, secret] = Buffer.from((request.headers.authorization ?? '').slice('Basic '.length), 'base64').toString().split(':')
  if (path === '/keys') respond(200, { keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'first', use: 'sig' }] })
  else if (secret === 'secret') respond(200, { access_token: token(name, fault), token_type: 'Bearer', expires_in: 3600 })
  else respond(401, { error: 'invalid_client' })
}).listen(process.argv[2], '127.0.0.1', () => console.log(token('alice')))
