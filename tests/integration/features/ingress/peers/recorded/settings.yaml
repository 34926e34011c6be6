# What clients and backends saw through ingress-nginx 1.11.0. ../record_ingress_nginx.py writes this file.
# It ran in Debian's nginx, with an adjusted template and with the stand-ins of ../resty for three Lua libraries.
usual:
  backend:
    body: b''
    header Cache-Control: no-store
    header Host: $HOST
    header X-Forwarded-For: 127.2.0.1
    header X-Forwarded-Host: $HOST
    header X-Forwarded-Port: '80'
    header X-Forwarded-Proto: http
    header X-Forwarded-Scheme: http
    header X-Frame-Options: DENY
    header X-Original-URI: /own
    header X-Real-IP: 127.2.0.1
    header X-Request-ID: ID
    header X-Scheme: http
    method: GET
    target: /own
    version: HTTP/1.1
  client:
    backends:
    - c
    certificate: ''
    header Cache-Control: no-store
    header Connection: keep-alive
    header Content-Length: '6'
    header Content-Type: text/plain
    header Date: DATE
    header X-Frame-Options: DENY
    interim statuses: []
    status: 200
scenarios:
  global:
  - request: '/x?y | auth-header: X-Auth-Request-User: alice'
    client: {backends: [a, auth], body: b'from a', header served-by: a}
    a: {header X-Auth-Request-User: alice, header X-Original-URI: '/x?y', header auth-header: 'X-Auth-Request-User: alice', target: '/x?y'}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/x?y', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x?y', header X-Sent-From: nginx-ingress-controller, header auth-header: 'X-Auth-Request-User: alice', target: /global, header Cache-Control: null, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Frame-Options: null, header X-Original-URI: null, header X-Scheme: null}
  - request: '/x | auth-status: 401'
    client: {backends: [auth], status: 401, header Content-Length: null, header Content-Type: null}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', target: /global, header Cache-Control: null, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Frame-Options: null, header X-Original-URI: null, header X-Scheme: null}
  - request: '/open | auth-status: 401'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header X-Original-URI: /open, header auth-status: '401', target: /open}
  - request: '/own | x_under: 1 | Cache-Control: no-cache | reply-header: Server: Apache | reply-header: X-Powered-By: PHP | reply-header: Cache-Control: public'
    client: {body: b'from c', header served-by: c}
    c: {header reply-header: ['Server: Apache', 'X-Powered-By: PHP', 'Cache-Control: public'], header x_under: '1'}
  - request: '/own | @from: 127.9.0.1'
    client: {backends: [], status: 403, header Content-Length: null, header Content-Type: null}
  - request: '/own | User-Agent: A BadBot'
    client: {backends: [], status: 403, header Content-Length: null, header Content-Type: null}
  - request: '/own | Referer: http://spam.test/'
    client: {backends: [], status: 403, header Content-Length: null, header Content-Type: null}
  - request: 'POST /own | @body: 3000'
    client: {backends: [], header Connection: close, status: 413, header Content-Length: null, header Content-Type: null}
  - request: 'POST /limited | @body: 3000 | @times: 3'
    client: {backends: [d, d], number of pods: 1, status: 429, statuses: [200, 200, 429], header Content-Length: null, header Content-Type: null}
    d: {body: '3000 bytes, e1630f84', header Content-Length: '3000', header X-Original-URI: /limited, method: POST, target: /limited}
  - request: '/own | Accept-Encoding: gzip | reply-size: 5000'
    client: {body: '5000 bytes, f7888fa8', header Content-Encoding: gzip, header Transfer-Encoding: chunked, header Vary: Accept-Encoding, header served-by: c, header Content-Length: null}
    c: {header Accept-Encoding: gzip, header reply-size: '5000'}
  - request: '/own | Accept-Encoding: gzip'
    client: {body: b'from c', header served-by: c}
    c: {header Accept-Encoding: gzip}
  - request: '/own | reply-size: 5000'
    client: {body: '5000 bytes, f7888fa8', header Content-Length: '5000', header Vary: Accept-Encoding, header served-by: c}
    c: {header reply-size: '5000'}
  - request: '/own | Accept-Encoding: gzip | reply-size: 5000 | reply-header: Content-Type: image/png'
    client: {body: '5000 bytes, f7888fa8', header Content-Length: '5000', header Content-Type: image/png, header served-by: c}
    c: {header Accept-Encoding: gzip, header reply-header: 'Content-Type: image/png', header reply-size: '5000'}
  - request: http://global-tls.test/x
    client: {backends: [], header Location: 'https://global-tls.test/x', status: 301, header Content-Length: null, header Content-Type: null}
  - request: https://global-tls.test/x
    client: {backends: [e], body: b'from e', certificate: CN=global-3, header Strict-Transport-Security: max-age=600; preload, header served-by: e}
    e: {header Host: global-tls.test, header X-Forwarded-Host: global-tls.test, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Original-URI: /x, header X-Scheme: https, target: /x}
  any-host:
  - request: http://unknown.test/any
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: unknown.test, header X-Forwarded-Host: unknown.test, header X-Original-URI: /any, target: /any}
  - request: http://unknown.test/other
    client: {body: b'from c', header served-by: c}
    c: {header Host: unknown.test, header X-Forwarded-Host: unknown.test, header X-Original-URI: /other, target: /other}
  - request: /any
    client: {backends: [], status: 404, header Content-Length: null, header Content-Type: null}
  - request: /app
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header X-Original-URI: /app, target: /app}
  - request: https://unknown.test/any
    client: {backends: [a], body: b'from a', certificate: the default, header Strict-Transport-Security: max-age=600; preload, header served-by: a}
    a: {header Host: unknown.test, header X-Forwarded-Host: unknown.test, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Original-URI: /any, header X-Scheme: https, target: /any}
