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
    target: /verify
    version: HTTP/1.1
  client:
    backends: []
    certificate: ''
    header Connection: keep-alive
    header Date: DATE
    interim statuses: []
    status: 200
scenarios:
  basic:
  - request: /
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: '/ | @user: alice:secret'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | @user: alice:wrong'
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: '/ | @user: Alice:secret'
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: '/ | @user: bob:a:b'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | @user: alice'
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: '/ | Authorization: basic YWxpY2U6c2VjcmV0'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | Authorization: Basic   YWxpY2U6c2VjcmV0'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | Authorization: Basic !!!'
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: '/ | Authorization: Bearer token'
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: OPTIONS /
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: 'POST / | @body: 100 | @user: alice:secret'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST, target: /}
  - request: /map
    client: {header WWW-Authenticate: Basic realm="", status: 401}
  - request: '/map | @user: alice:secret'
    client: {backends: [b], body: b'from b', header Content-Length: '6', header Content-Type: text/plain, header served-by: b}
    b: {target: /map}
  - request: '/no-secret | @user: alice:secret'
    client: {status: 503}
  - request: '/public | @user: alice:secret'
    client: {backends: [d], body: b'from d', header Content-Length: '6', header Content-Type: text/plain, header served-by: d}
    d: {header Authorization: Basic YWxpY2U6c2VjcmV0, target: /public}
  - request: /public/../x
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: /public/%2e%2e/x
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  - request: /.well-known/acme-challenge/x
    client: {header WWW-Authenticate: Basic realm="Members only", status: 401}
  basic-order:
  - request: /x
    client: {header Location: 'https://$HOST/x', status: 308}
  - request: https:///x
    client: {certificate: CN=basic-order-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header WWW-Authenticate: Basic realm="", status: 401}
  - request: https:///
    client: {certificate: CN=basic-order-0, header Location: 'https://$HOST/home', status: 302}
  - request: https:///moved
    client: {certificate: CN=basic-order-0, header Location: 'https://new.test/', header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 301}
  - request: https:///empty
    client: {certificate: CN=basic-order-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 503}
  - request: https:///dir
    client: {certificate: CN=basic-order-0, header Location: 'https://$HOST/dir/', header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 301}
  - request: 'POST https:///small | @body: 2000'
    client: {certificate: CN=basic-order-0, header Connection: close, header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 413}
  ranges:
  - request: /
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | @from: 127.3.0.1'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Forwarded-For: 127.3.0.1, header X-Real-IP: 127.3.0.1, target: /}
  - request: '/ | @from: 127.3.0.2'
    client: {status: 403}
  - request: '/ | @from: 127.3.0.2 | X-Forwarded-For: 127.2.0.1'
    client: {status: 403}
  - request: /deny
    client: {status: 403}
  - request: '/deny | @from: 127.3.0.1'
    client: {backends: [b], body: b'from b', header Content-Length: '6', header Content-Type: text/plain, header served-by: b}
    b: {header X-Forwarded-For: 127.3.0.1, header X-Real-IP: 127.3.0.1, target: /deny}
  - request: /both
    client: {status: 403}
  - request: '/both | @from: 127.2.0.2'
    client: {backends: [c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header served-by: c}
    c: {header X-Forwarded-For: 127.2.0.2, header X-Real-IP: 127.2.0.2, target: /both}
  - request: '/both | @from: 127.3.0.1'
    client: {status: 403}
  - request: /invalid
    client: {status: 503}
  satisfy:
  - request: /any
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /any}
  - request: '/any | @user: alice:wrong'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /any}
  - request: '/any | @from: 127.3.0.1'
    client: {header WWW-Authenticate: Basic realm="", status: 401}
  - request: '/any | @from: 127.3.0.1 | @user: alice:secret'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Forwarded-For: 127.3.0.1, header X-Real-IP: 127.3.0.1, target: /any}
  - request: /all
    client: {header WWW-Authenticate: Basic realm="", status: 401}
  - request: '/all | @from: 127.3.0.1'
    client: {status: 403}
  - request: '/all | @from: 127.3.0.1 | @user: alice:secret'
    client: {status: 403}
  - request: '/all | @user: alice:secret'
    client: {backends: [b], body: b'from b', header Content-Length: '6', header Content-Type: text/plain, header served-by: b}
    b: {target: /all}
  - request: '/either | auth-status: 401'
    client: {backends: [auth], header WWW-Authenticate: Basic realm="", status: 401}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /either, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/either', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/either | auth-status: 403'
    client: {backends: [auth], header WWW-Authenticate: Basic realm="", status: 401}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /either, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/either', header X-Sent-From: nginx-ingress-controller, header auth-status: '403', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: /either
    client: {backends: [auth, c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header served-by: c}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /either, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/either', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    c: {target: /either}
  - request: '/either | auth-status: 401 | @user: alice:secret'
    client: {backends: [c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header served-by: c}
    c: {header auth-status: '401', target: /either}
  external:
  - request: '/x?y=1 | Cookie: a=b | Accept: text/html'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Accept: text/html, header Cookie: a=b, target: '/x?y=1'}
    auth: {header Accept: text/html, header Connection: close, header Cookie: a=b, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/x?y=1', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x?y=1', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: 'POST /x | @body: 100 | Content-Type: text/plain'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', header Content-Type: text/plain, method: POST, target: /x}
    auth: {header Connection: close, header Content-Type: text/plain, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: POST, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: 'POST /x | @body: 100 | @chunked'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST, target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: POST, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: HEAD /x
    client: {backends: [a, auth], body: b'', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {method: HEAD, target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: HEAD, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: https:///x | @http2
    client: {backends: [a, auth], body: b'from a', certificate: the default, header content-length: '6', header content-type: text/plain, header date: DATE, header served-by: a, header strict-transport-security: max-age=31536000; includeSubDomains, header Connection: null, header Date: null}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'https://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-header: X-Auth-Request-User: alice | auth-header: X-Other: 1'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Auth-Request-User: alice, header auth-header: ['X-Auth-Request-User: alice', 'X-Other: 1'], target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: ['X-Auth-Request-User: alice', 'X-Other: 1'], header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | X-Auth-Request-User: forged | Authorization: Bearer mine'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /x}
    auth: {header Authorization: Bearer mine, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Auth-Request-User: forged, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-header: X-Auth-Request-User: a | auth-header: X-Auth-Request-User: b'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Auth-Request-User: a, header auth-header: ['X-Auth-Request-User: a', 'X-Auth-Request-User: b'], target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: ['X-Auth-Request-User: a', 'X-Auth-Request-User: b'], header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | X-Forwarded-For: 192.0.2.1 | X-Original-URL: forged'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Original-Forwarded-For: 192.0.2.1, header X-Original-URL: forged, target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-header: Set-Cookie: s=1 | reply-header: Set-Cookie: app=2'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header Set-Cookie: [app=2, s=1], header served-by: a}
    a: {header auth-header: 'Set-Cookie: s=1', header reply-header: 'Set-Cookie: app=2', target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Set-Cookie: s=1', header reply-header: 'Set-Cookie: app=2', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-header: Set-Cookie: s=1 | reply-status: 404'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a, status: 404}
    a: {header auth-header: 'Set-Cookie: s=1', header reply-status: '404', target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Set-Cookie: s=1', header reply-status: '404', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 204'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header auth-status: '204', target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '204', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 401'
    client: {backends: [auth], status: 401}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 401 | auth-header: WWW-Authenticate: Bearer | auth-header: Set-Cookie: s=1'
    client: {backends: [auth], header WWW-Authenticate: Bearer, status: 401}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: ['WWW-Authenticate: Bearer', 'Set-Cookie: s=1'], header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 403'
    client: {backends: [auth], status: 403}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '403', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 302 | auth-header: Location: /login'
    client: {backends: [auth], header Connection: close, status: 500}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Location: /login', header auth-status: '302', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 404'
    client: {backends: [auth], header Connection: close, status: 500}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '404', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 503'
    client: {backends: [auth], header Connection: close, status: 500}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '503', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-framing: chunked | auth-size: 20000'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header auth-framing: chunked, header auth-size: '20000', target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-framing: chunked, header auth-size: '20000', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: /x | @websocket
    client: {backends: [a, auth], body: b'ping', header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Upgrade: websocket, header served-by: a, status: 101}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Version: '13', header Upgrade: websocket, target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Version: '13', header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: /down
    client: {header Connection: close, status: 500}
  external-options:
  - request: /variables/a%20b?x=1
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: '/variables/a%20b?x=1'}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/variables/a%20b?x=1', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/variables/a%20b?x=1', header X-Sent-From: nginx-ingress-controller, target: '/v?host=$HOST&uri=/variables/a%20b?x=1', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: /method
    client: {backends: [auth, b], body: b'from b', header Content-Length: '6', header Content-Type: text/plain, header served-by: b}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /back, header X-Original-Method: GET, header X-Original-URI: /method, header X-Original-URL: 'http://$HOST/method', header X-Sent-From: nginx-ingress-controller, method: POST, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null}
    b: {target: /method}
  - request: /headers
    client: {backends: [auth, c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header served-by: c}
    auth: {header Cache-Control: no-store, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /headers, header X-Frame-Options: DENY, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/headers', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    c: {target: /headers}
  - request: '/headers | auth-header: Set-Cookie: s=1 | reply-status: 404'
    client: {backends: [auth, c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header Set-Cookie: s=1, header served-by: c, status: 404}
    auth: {header Cache-Control: no-store, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /headers, header X-Frame-Options: DENY, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/headers', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Set-Cookie: s=1', header reply-status: '404', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    c: {header auth-header: 'Set-Cookie: s=1', header reply-status: '404', target: /headers}
  - request: '/headers | auth-header: Set-Cookie: s=1 | auth-status: 401'
    client: {backends: [auth], header Set-Cookie: s=1, status: 401}
    auth: {header Cache-Control: no-store, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /headers, header X-Frame-Options: DENY, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/headers', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Set-Cookie: s=1', header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: PUT /snippet
    client: {backends: [auth, d], body: b'from d', header Content-Length: '6', header Content-Type: text/plain, header served-by: d}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /snippet, header X-Forwarded-Method: PUT, header X-Original-Method: PUT, header X-Original-URL: 'http://$HOST/snippet', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    d: {method: PUT, target: /snippet}
  - request: '/cached | Authorization: one | @times: 3'
    client: {backends: [auth, e, e, e], body: b'from e', header Content-Length: '6', header Content-Type: text/plain, header served-by: e, number of pods: 2, statuses: [200, 200, 200]}
    auth: {header Authorization: one, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /cached, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/cached', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
    e: {header Authorization: one, target: /cached}
  - request: '/cached | Authorization: two | auth-status: 401 | @times: 2'
    client: {backends: [auth], number of pods: 1, status: 401, statuses: [401, 401]}
    auth: {header Authorization: two, header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /cached, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/cached', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: /no-path
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /no-path}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /no-path, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/no-path', header X-Sent-From: nginx-ingress-controller, target: /_external-auth-L25vLXBhdGg-Exact, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  sign-in:
  - request: /x
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x/a%20b?y=1&z=%2F~*() | auth-status: 401'
    client: {backends: [auth], header Location: 'https://login.test/start?rd=http://$HOST%2Fx%2Fa%2520b%3Fy%3D1%26z%3D%252F~*()', status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/x/a%20b?y=1&z=%2F~*()', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x/a%20b?y=1&z=%2F~*()', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: 'POST /x | auth-status: 401 | auth-header: Set-Cookie: s=1'
    client: {backends: [auth], header Location: 'https://login.test/start?rd=http://$HOST%2Fx', header Set-Cookie: s=1, status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: POST, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-header: 'Set-Cookie: s=1', header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | auth-status: 403'
    client: {backends: [auth], status: 403}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '403', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/x | reply-status: 401'
    client: {backends: [a, auth], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a, status: 401}
    a: {header reply-status: '401', target: /x}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/x', header X-Sent-From: nginx-ingress-controller, header reply-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/escaped?a=b&c=d | auth-status: 401'
    client: {backends: [auth], header Location: 'https://$HOST/oauth2/start?rd=%2Fescaped%3Fa%3Db%26c%3Dd', status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/escaped?a=b&c=d', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/escaped?a=b&c=d', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/param | auth-status: 401'
    client: {backends: [auth], header Location: 'https://login.test/?a=b&next=http://$HOST%2Fparam', status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /param, header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/param', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: '/raw?a=b | auth-status: 401'
    client: {backends: [auth], header Location: 'https://login.test/?rd=http://$HOST/raw?a=b', status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: '/raw?a=b', header X-Original-Method: GET, header X-Original-URL: 'http://$HOST/raw?a=b', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  - request: 'https://sign-in.test:8443/x | auth-status: 401'
    client: {backends: [auth], certificate: the default, header Location: 'https://login.test/start?rd=https://$HOST:8443%2Fx', status: 302}
    auth: {header Connection: close, header Host: auth.default.svc.cluster.local, header X-Auth-Request-Redirect: /x, header X-Original-Method: GET, header X-Original-URL: 'https://$HOST:8443/x', header X-Sent-From: nginx-ingress-controller, header auth-status: '401', header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Scheme: null}
  rates:
  - request: '/minute | @times: 8'
    client: {backends: [a, a, a, a, a, a], number of pods: 1, status: 503, statuses: [200, 200, 200, 200, 200, 200, 503, 503]}
    a: {target: /minute}
  - request: /shared
    client: {status: 503}
  - request: '/minute | @from: 127.3.0.1'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header X-Forwarded-For: 127.3.0.1, header X-Real-IP: 127.3.0.1, target: /minute}
  - request: '/burst | @times: 5'
    client: {backends: [c, c, c], number of pods: 1, status: 503, statuses: [200, 200, 200, 503, 503]}
    c: {target: /burst}
  - request: '/burst | @times: 5 | @from: 127.3.0.1'
    client: {backends: [c, c, c, c, c], body: b'from c', header Content-Length: '6', header Content-Type: text/plain, header served-by: c, number of pods: 1, statuses: [200, 200, 200, 200, 200]}
    c: {header X-Forwarded-For: 127.3.0.1, header X-Real-IP: 127.3.0.1, target: /burst}
  - request: '/connections | @times: 3'
    client: {backends: [d, d, d], body: b'from d', header Content-Length: '6', header Content-Type: text/plain, header served-by: d, number of pods: 1, statuses: [200, 200, 200]}
    d: {target: /connections}
  certificates:
  - request: https:///
    client: {certificate: CN=certificates-0, header Connection: close, status: 400}
  - request: 'https:/// | @certificate: alice'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-cert: CERTIFICATE OF alice, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: 'CN=alice,O=Example', header ssl-client-verify: SUCCESS, target: /}
  - request: 'https:/// | @certificate: stranger'
    client: {certificate: CN=certificates-0, header Connection: close, status: 400}
  - request: https:///other
    client: {certificate: CN=certificates-0, header Connection: close, status: 400}
  - request: /x
    client: {header Location: 'https://$HOST/x', status: 308}
  - request: 'https:/// | @certificate: alice | @http2 | ssl-client-subject-dn: forged'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-0, header content-length: '6', header content-type: text/plain, header date: DATE, header served-by: a, header strict-transport-security: max-age=31536000; includeSubDomains, header Connection: null, header Date: null}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-cert: CERTIFICATE OF alice, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: 'CN=alice,O=Example', header ssl-client-verify: SUCCESS, target: /}
  - request: 'https:/// | @sni: ready.test'
    client: {certificate: CN=ready-0, header Connection: close, status: 421}
  - request: 'https://ready.test/ | @sni: certificates.test | @certificate: alice'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header Host: ready.test, header X-Forwarded-Host: ready.test, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /}
  - request: 'https:///other | @certificate: bob'
    client: {backends: [b], body: b'from b', certificate: CN=certificates-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: b}
    b: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-cert: CERTIFICATE OF bob, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: CN=bob, header ssl-client-verify: SUCCESS, target: /other}
  certificates-optional:
  - request: 'https:/// | ssl-client-verify: SUCCESS | ssl-client-subject-dn: forged'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-optional-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-verify: NONE, target: /}
  - request: 'https:/// | @certificate: bob'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-optional-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: CN=bob, header ssl-client-verify: SUCCESS, target: /}
  - request: 'https:/// | @certificate: stranger'
    client: {certificate: CN=certificates-optional-0, header Connection: close, status: 400}
  - request: '/ | ssl-client-verify: SUCCESS'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  certificates-any:
  - request: https:///
    client: {backends: [a], body: b'from a', certificate: CN=certificates-any-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-verify: NONE, target: /}
  - request: 'https:/// | @certificate: stranger'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-any-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-issuer-dn: CN=other, header ssl-client-subject-dn: CN=stranger, header ssl-client-verify: 'FAILED:unable to verify the first certificate', target: /}
  - request: 'https:/// | @certificate: bob'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-any-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: CN=bob, header ssl-client-verify: SUCCESS, target: /}
  certificates-named:
  - request: 'https:/// | @certificate: alice'
    client: {backends: [a], body: b'from a', certificate: CN=certificates-named-0, header Content-Length: '6', header Content-Type: text/plain, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header ssl-client-issuer-dn: CN=ca, header ssl-client-subject-dn: 'CN=alice,O=Example', header ssl-client-verify: SUCCESS, target: /}
  - request: 'https:/// | @certificate: bob'
    client: {certificate: CN=certificates-named-0, status: 403}
  - request: https:///
    client: {certificate: CN=certificates-named-0, header Connection: close, status: 400}
  - request: https://error-page.test/
    client: {certificate: CN=certificates-named-1, header Connection: close, header Location: 'https://help.test/', status: 302}
  - request: 'https://error-page.test/ | @certificate: stranger'
    client: {certificate: CN=certificates-named-1, header Connection: close, header Location: 'https://help.test/', status: 302}
  - request: 'https://no-ca.test/ | @certificate: alice'
    client: {certificate: CN=certificates-named-2, status: 403}
  cors:
  - request: /
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | Origin: https://x.test'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://x.test', target: /}
  - request: OPTIONS /
    client: {body: b'', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '0', status: 204}
  - request: 'OPTIONS / | Origin: https://x.test | Access-Control-Request-Method: PUT'
    client: {body: b'', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '0', status: 204}
  - request: '/ | Origin: https://x.test | reply-status: 500 | reply-header: Access-Control-Allow-Origin: https://own.test | reply-header: Vary: Accept'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '6', header Content-Type: text/plain, header Vary: Accept, header served-by: a, status: 500}
    a: {header Origin: 'https://x.test', header reply-header: ['Access-Control-Allow-Origin: https://own.test', 'Vary: Accept'], header reply-status: '500', target: /}
  - request: 'OPTIONS /private | Origin: https://x.test'
    client: {body: b'', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '0', status: 204}
  - request: '/private | Origin: https://x.test'
    client: {header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header WWW-Authenticate: Basic realm="", status: 401}
  - request: '/empty | Origin: https://x.test'
    client: {header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', status: 503}
  - request: 'OPTIONS /denied | Origin: https://x.test'
    client: {body: b'', header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', header Content-Length: '0', status: 204}
  - request: '/denied | Origin: https://x.test'
    client: {header Access-Control-Allow-Credentials: 'true', header Access-Control-Allow-Headers: 'DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization', header Access-Control-Allow-Methods: 'GET, PUT, POST, DELETE, PATCH, OPTIONS', header Access-Control-Allow-Origin: '*', header Access-Control-Max-Age: '1728000', status: 403}
  cors-origins:
  - request: /
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {target: /}
  - request: '/ | Origin: https://one.test'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Headers: 'X-One,X-Two', header Access-Control-Allow-Methods: 'GET, PUT', header Access-Control-Allow-Origin: 'https://one.test', header Access-Control-Expose-Headers: '*, X-Three', header Access-Control-Max-Age: '60', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://one.test', target: /}
  - request: '/ | Origin: HTTPS://ONE.test'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Headers: 'X-One,X-Two', header Access-Control-Allow-Methods: 'GET, PUT', header Access-Control-Allow-Origin: 'HTTPS://ONE.test', header Access-Control-Expose-Headers: '*, X-Three', header Access-Control-Max-Age: '60', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'HTTPS://ONE.test', target: /}
  - request: '/ | Origin: https://one.test.other.test'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://one.test.other.test', target: /}
  - request: '/ | Origin: http://two.test:8080'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Headers: 'X-One,X-Two', header Access-Control-Allow-Methods: 'GET, PUT', header Access-Control-Allow-Origin: 'http://two.test:8080', header Access-Control-Expose-Headers: '*, X-Three', header Access-Control-Max-Age: '60', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'http://two.test:8080', target: /}
  - request: '/ | Origin: http://two.test'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'http://two.test', target: /}
  - request: '/ | Origin: https://a.wild.test'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Headers: 'X-One,X-Two', header Access-Control-Allow-Methods: 'GET, PUT', header Access-Control-Allow-Origin: 'https://a.wild.test', header Access-Control-Expose-Headers: '*, X-Three', header Access-Control-Max-Age: '60', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://a.wild.test', target: /}
  - request: '/ | Origin: https://a.b.wild.test'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://a.b.wild.test', target: /}
  - request: '/ | Origin: null'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'null', target: /}
  - request: 'OPTIONS / | Origin: https://one.test'
    client: {body: b'', header Access-Control-Allow-Headers: 'X-One,X-Two', header Access-Control-Allow-Methods: 'GET, PUT', header Access-Control-Allow-Origin: 'https://one.test', header Access-Control-Expose-Headers: '*, X-Three', header Access-Control-Max-Age: '60', header Content-Length: '0', status: 204}
  - request: 'OPTIONS / | Origin: https://other.test'
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://other.test', method: OPTIONS, target: /}
  - request: OPTIONS /
    client: {backends: [a], body: b'from a', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {method: OPTIONS, target: /}
  - request: '/ | Origin: https://other.test | reply-header: Access-Control-Allow-Origin: *'
    client: {backends: [a], body: b'from a', header Access-Control-Allow-Origin: '*', header Content-Length: '6', header Content-Type: text/plain, header served-by: a}
    a: {header Origin: 'https://other.test', header reply-header: 'Access-Control-Allow-Origin: *', target: /}
