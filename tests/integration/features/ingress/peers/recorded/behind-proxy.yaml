# What clients and backends saw through ingress-nginx 1.11.0. ../record_ingress_nginx.py writes this file.
# It ran in Debian's nginx, with an adjusted template and with the stand-ins of ../resty for three Lua libraries.
usual:
  backend:
    body: b''
    header Host: $HOST
    header X-Forwarded-For: 127.2.0.1
    header X-Forwarded-Host: $HOST
    header X-Forwarded-Port: '80'
    header X-Forwarded-Proto: http
    header X-Forwarded-Scheme: http
    header X-Real-IP: 127.2.0.1
    header X-Request-ID: ID
    header X-Scheme: http
    method: GET
    target: /
    version: HTTP/1.1
  client:
    backends:
    - a
    body: b'from a'
    certificate: ''
    header Connection: keep-alive
    header Content-Length: '6'
    header Content-Type: text/plain
    header Date: DATE
    header served-by: a
    interim statuses: []
    status: 200
scenarios:
  forwarded:
  - request: /
    client: {}
    a: {}
  - request: '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https | X-Forwarded-Host: public.test | X-Forwarded-Port: 8443'
    client: {}
    a: {header Host: public.test, header X-Forwarded-For: '192.0.2.1, 127.2.0.1', header X-Forwarded-Host: public.test, header X-Forwarded-Port: '8443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Original-Forwarded-For: 192.0.2.1, header X-Real-IP: 192.0.2.1, header X-Scheme: https}
  - request: '/ | X-Forwarded-Proto: https'
    client: {}
    a: {header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: 'https:/// | X-Forwarded-Proto: http'
    client: {certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Port: '443'}
  - request: '/ | X-Forwarded-Host: one.test, two.test'
    client: {}
    a: {header Host: one.test, header X-Forwarded-Host: one.test}
  - request: '/ | X-Forwarded-For: 192.0.2.1, 192.0.2.2, 10.0.0.1'
    client: {}
    a: {header X-Forwarded-For: '192.0.2.1, 192.0.2.2, 10.0.0.1, 127.2.0.1', header X-Original-Forwarded-For: '192.0.2.1, 192.0.2.2, 10.0.0.1', header X-Real-IP: 192.0.2.2}
  - request: '/ | X-Forwarded-For: 10.0.0.2,10.0.0.1'
    client: {}
    a: {header X-Forwarded-For: '10.0.0.2,10.0.0.1, 127.2.0.1', header X-Original-Forwarded-For: '10.0.0.2,10.0.0.1', header X-Real-IP: 10.0.0.2}
  - request: '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-For: 10.0.0.1'
    client: {}
    a: {header X-Forwarded-For: '192.0.2.1, 10.0.0.1, 127.2.0.1', header X-Original-Forwarded-For: '192.0.2.1, 10.0.0.1', header X-Real-IP: 192.0.2.1}
  - request: '/ | X-Forwarded-For: 2001:db8::1'
    client: {}
    a: {header X-Forwarded-For: '2001:db8::1, 127.2.0.1', header X-Original-Forwarded-For: '2001:db8::1', header X-Real-IP: '2001:db8::1'}
  - request: '/ | X-Forwarded-For: 192.0.2.1:4711'
    client: {}
    a: {header X-Forwarded-For: '192.0.2.1:4711, 127.2.0.1', header X-Original-Forwarded-For: '192.0.2.1:4711', header X-Real-IP: 192.0.2.1}
  - request: '/ | X-Forwarded-For: unknown'
    client: {}
    a: {header X-Forwarded-For: 'unknown, 127.2.0.1', header X-Original-Forwarded-For: unknown}
  - request: '/ | @from: 127.3.0.1 | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https'
    client: {}
    a: {header X-Forwarded-For: '192.0.2.1, 127.3.0.1', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Original-Forwarded-For: 192.0.2.1, header X-Real-IP: 127.3.0.1, header X-Scheme: https}
  forwarded-redirects:
  - request: /x
    client: {backends: [], header Location: 'https://$HOST/x', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/x | X-Forwarded-Proto: https'
    client: {}
    a: {header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /x}
  - request: '/x | X-Forwarded-Host: public.test:8080'
    client: {backends: [], header Location: 'https://public.test/x', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'https:///x | X-Forwarded-Proto: http'
    client: {backends: [], certificate: the default, header Location: 'https://$HOST/x', header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'http://www.forwarded-redirects.test/x | X-Forwarded-Proto: https'
    client: {backends: [], header Location: 'https://$HOST/x', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/dir | X-Forwarded-Proto: https'
    client: {backends: [], header Location: 'http://$HOST/dir/', status: 301, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'http://forwarded-root.test/ | X-Forwarded-Proto: https'
    client: {backends: [], header Location: 'http://forwarded-root.test/home', status: 302, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  forwarded-access:
  - request: /
    client: {backends: [], status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | X-Forwarded-For: 192.0.2.1'
    client: {}
    a: {header X-Forwarded-For: '192.0.2.1, 127.2.0.1', header X-Original-Forwarded-For: 192.0.2.1, header X-Real-IP: 192.0.2.1}
  - request: '/ | X-Forwarded-For: 192.0.2.1, 198.51.100.1'
    client: {backends: [], status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | X-Forwarded-For: 192.0.2.1 | @from: 127.3.0.1'
    client: {backends: [], status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/auth | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https'
    client: {backends: [auth, b], body: b'from b', header served-by: b}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /auth, header X-Forwarded-For: '192.0.2.1, 127.2.0.1', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/auth', header X-Real-IP: 192.0.2.1, header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    b: {header X-Forwarded-For: '192.0.2.1, 127.2.0.1', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Original-Forwarded-For: 192.0.2.1, header X-Real-IP: 192.0.2.1, header X-Scheme: https, target: /auth}
  - request: '/auth | X-Forwarded-Proto: https | X-Forwarded-Host: public.test | auth-status: 401'
    client: {backends: [auth], header Location: 'https://login.test/?rd=https://$HOST%2Fauth', status: 302, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /auth, header X-Forwarded-Host: public.test, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/auth', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/limited | X-Forwarded-For: 192.0.2.1 | @times: 3'
    client: {backends: [c, c], number of pods: 1, status: 503, statuses: [200, 200, 503], body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
    c: {header X-Forwarded-For: '192.0.2.1, 127.2.0.1', header X-Original-Forwarded-For: 192.0.2.1, header X-Real-IP: 192.0.2.1, target: /limited}
  - request: '/limited | X-Forwarded-For: 192.0.2.2'
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {header X-Forwarded-For: '192.0.2.2, 127.2.0.1', header X-Original-Forwarded-For: 192.0.2.2, header X-Real-IP: 192.0.2.2, target: /limited}
