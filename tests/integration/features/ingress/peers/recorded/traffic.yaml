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
    body: b'from three'
    certificate: ''
    header Connection: keep-alive
    header Content-Length: '6'
    header Content-Type: text/plain
    header Date: DATE
    header served-by: three
    interim statuses: []
    status: 200
scenarios:
  round-robin:
  - request: '/ | @times: 6'
    client: {backends: [three, three, three, three, three, three], header Content-Length: '10', number of pods: 3, statuses: [200, 200, 200, 200, 200, 200]}
    three: {}
  affinity:
  - request: /app
    client: {backends: [three], header Content-Length: '10', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/app}
    three: {target: /app}
  - request: '/app | @cookies | @times: 6'
    client: {backends: [three, three, three, three, three, three], header Content-Length: '10', number of pods: 1, statuses: [200, 200, 200, 200, 200, 200]}
    three: {header Cookie: INGRESSCOOKIE=GENERATED, target: /app}
  - request: https:///app
    client: {backends: [three], certificate: the default, header Content-Length: '10', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/app; secure, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    three: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /app}
  - request: '/app | reply-header: Set-Cookie: own=1'
    client: {backends: [three], header Content-Length: '10', header Set-Cookie: [INGRESSCOOKIE=GENERATED; httponly; path=/app, own=1]}
    three: {header reply-header: 'Set-Cookie: own=1', target: /app}
  - request: '/app | reply-status: 500'
    client: {backends: [three], header Content-Length: '10', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/app, status: 500}
    three: {header reply-status: '500', target: /app}
  affinity-options:
  - request: /
    client: {backends: [three], header Content-Length: '10', header Set-Cookie: route=GENERATED; domain=$HOST; expires; httponly; max-age=600; path=/Path; samesite=strict; secure}
    three: {}
  - request: '/ | @cookies | @times: 6'
    client: {backends: [three, three, three, three, three, three], header Content-Length: '10', number of pods: 1, statuses: [200, 200, 200, 200, 200, 200]}
    three: {header Cookie: route=GENERATED}
  - request: '/ | Cookie: route=unknown'
    client: {backends: [three], header Content-Length: '10', header Set-Cookie: route=GENERATED; domain=$HOST; expires; httponly; max-age=600; path=/Path; samesite=strict; secure}
    three: {header Cookie: route=unknown}
  hashing:
  - request: '/one | @times: 6'
    client: {backends: [three, three, three, three, three, three], header Content-Length: '10', number of pods: 1, statuses: [200, 200, 200, 200, 200, 200]}
    three: {target: /one}
  - request: '/two?x | @times: 6'
    client: {backends: [three, three, three, three, three, three], header Content-Length: '10', number of pods: 1, statuses: [200, 200, 200, 200, 200, 200]}
    three: {target: '/two?x'}
  canary-header:
  - request: /
    client: {body: b'from a', header served-by: a}
    a: {}
  - request: '/ | x-canary: always'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header x-canary: always}
  - request: '/ | x-canary: never'
    client: {body: b'from a', header served-by: a}
    a: {header x-canary: never}
  - request: '/ | x-canary: Always'
    client: {body: b'from a', header served-by: a}
    a: {header x-canary: Always}
  - request: '/ | Cookie: beta=always'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Cookie: beta=always}
  - request: '/ | Cookie: a=b; beta=always'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Cookie: a=b; beta=always}
  - request: '/ | x-canary: never | Cookie: beta=always'
    client: {body: b'from a', header served-by: a}
    a: {header Cookie: beta=always, header x-canary: never}
  - request: '/ | x-canary: other | Cookie: beta=always'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Cookie: beta=always, header x-canary: other}
  - request: '/main | x-canary: always'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header x-canary: always, target: /main}
  canary-value:
  - request: '/value | x-group: test'
    client: {backends: [], header WWW-Authenticate: Basic realm="", status: 401, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/value | x-group: test | @user: alice:secret'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header x-group: test, target: /value}
  - request: '/value | x-group: always | @user: alice:secret'
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {header x-group: always, target: /value}
  - request: '/pattern | x-group: a text | @user: alice:secret'
    client: {backends: [e], body: b'from e', header served-by: e}
    e: {header x-group: a text, target: /pattern}
  - request: '/pattern | x-group: TEXT | @user: alice:secret'
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {header x-group: TEXT, target: /pattern}
  - request: /orphan
    client: {backends: [], header WWW-Authenticate: Basic realm="", status: 401, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  canary-weight:
  - request: '/all | @times: 3'
    client: {backends: [d, d, d], body: b'from d', header served-by: d, number of pods: 1, statuses: [200, 200, 200]}
    d: {target: /all}
  - request: '/all | x-canary: never'
    client: {body: b'from a', header served-by: a}
    a: {header x-canary: never, target: /all}
  - request: '/none | @times: 3'
    client: {backends: [b, b, b], body: b'from b', header served-by: b, number of pods: 1, statuses: [200, 200, 200]}
    b: {target: /none}
  - request: /empty
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /empty}
  canary-affinity:
  - request: '/app/x | x-canary: always'
    client: {backends: [b], body: b'from b', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/app, header served-by: b}
    b: {header x-canary: always, target: /x}
  - request: /app/x | @cookies
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Cookie: INGRESSCOOKIE=GENERATED, target: /x}
  - request: '/app/x | @cookies | x-canary: never'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Cookie: INGRESSCOOKIE=GENERATED, header x-canary: never, target: /x}
  affinity-paths:
  - request: /
    client: {body: b'from a', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/, header served-by: a}
    a: {}
  - request: /docs/x
    client: {backends: [b], body: b'from b', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/docs/, header served-by: b}
    b: {target: /docs/x}
  - request: /exact
    client: {backends: [c], body: b'from c', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/exact, header served-by: c}
    c: {target: /exact}
  - request: http://alias.affinity-paths.test/
    client: {body: b'from a', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/, header served-by: a}
    a: {header Host: alias.$HOST, header X-Forwarded-Host: alias.$HOST}
  - request: /old
    client: {backends: [d], body: b'from d', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/old; samesite=none, header served-by: d}
    d: {target: /old}
  - request: '/old | User-Agent: Chrome/60.0'
    client: {backends: [d], body: b'from d', header Set-Cookie: INGRESSCOOKIE=GENERATED; httponly; path=/old, header served-by: d}
    d: {header User-Agent: Chrome/60.0, target: /old}
  retries:
  - request: '/status | reply-status: 503'
    client: {backends: [three, three], header Content-Length: '10', status: 503}
    three: {header reply-status: '503', target: /status}
  - request: 'POST /status | reply-status: 503 | @body: 3'
    client: {backends: [three], header Content-Length: '10', status: 503}
    three: {body: b'xxx', header Content-Length: '3', header reply-status: '503', method: POST, target: /status}
  - request: '/status | reply-status: 502'
    client: {backends: [three], header Content-Length: '10', status: 502}
    three: {header reply-status: '502', target: /status}
  - request: '/default | reply-status: 503'
    client: {backends: [three], header Content-Length: '10', status: 503}
    three: {header reply-status: '503', target: /default}
  - request: '/off | reply-status: 503'
    client: {backends: [three], header Content-Length: '10', status: 503}
    three: {header reply-status: '503', target: /off}
  error-pages:
  - request: /app
    client: {body: b'from a', header served-by: a}
    a: {target: /app}
  - request: '/app/x?y=1 | reply-status: 404 | Accept: application/json | Cookie: a=b'
    client: {backends: [a, errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 404}
    a: {header Accept: application/json, header Cookie: a=b, header reply-status: '404', target: '/app/x?y=1'}
    errors: {header Accept: application/json, header Connection: close, header Cookie: a=b, header X-Code: '404', header X-Format: application/json, header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: '/app/x?y=1', header X-Service-Name: a-error-pages, header X-Service-Port: '80', header reply-status: '404', target: '/?y=1', version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: '/app | reply-status: 500'
    client: {body: b'from a', header served-by: a, status: 500}
    a: {header reply-status: '500', target: /app}
  - request: 'POST /app | reply-status: 503 | @body: 10'
    client: {backends: [a, errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 503}
    a: {body: b'xxxxxxxxxx', header Content-Length: '10', header reply-status: '503', method: POST, target: /app}
    errors: {body: b'xxxxxxxxxx', header Connection: close, header Content-Length: '10', header X-Code: '503', header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: /app, header X-Service-Name: a-error-pages, header X-Service-Port: '80', header reply-status: '503', method: POST, version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: 'HEAD /app | reply-status: 404'
    client: {backends: [a, errors], body: b'', header Content-Length: '11', header served-by: errors, status: 404}
    a: {header reply-status: '404', method: HEAD, target: /app}
    errors: {header Connection: close, header X-Code: '404', header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: /app, header X-Service-Name: a-error-pages, header X-Service-Port: '80', header reply-status: '404', method: HEAD, version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: '/app | reply-status: 401 | reply-header: WWW-Authenticate: Bearer | reply-header: X-Own: 1'
    client: {backends: [a, errors], body: b'from errors', header Content-Length: '11', header WWW-Authenticate: Bearer, header served-by: errors, status: 401}
    a: {header reply-header: ['WWW-Authenticate: Bearer', 'X-Own: 1'], header reply-status: '401', target: /app}
    errors: {header Connection: close, header X-Code: '401', header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: /app, header X-Service-Name: a-error-pages, header X-Service-Port: '80', header reply-header: ['WWW-Authenticate: Bearer', 'X-Own: 1'], header reply-status: '401', version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: /empty/x?y=1
    client: {backends: [errors, errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 503}
    errors: {header Connection: close, header X-Code: '503', header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: '/empty/x?y=1', header X-Service-Name: empty-error-pages, header X-Service-Port: '80', target: '/?y=1', version: HTTP/1.0}
  - request: /dead
    client: {backends: [errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 502}
    errors: {header Connection: close, header X-Code: '502', header X-Ingress-Name: error-pages-0, header X-Namespace: default, header X-Original-URI: /dead, header X-Service-Name: dead-error-pages, header X-Service-Port: '80', version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: /private
    client: {backends: [errors], body: b'from errors', header Content-Length: '11', header WWW-Authenticate: Basic realm="", header served-by: errors, status: 401}
    errors: {header Connection: close, header X-Code: '401', header X-Ingress-Name: error-pages-1, header X-Namespace: default, header X-Original-URI: /private, header X-Service-Name: a-error-pages, header X-Service-Port: '80', version: HTTP/1.0, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Scheme: null}
  - request: '/no-backend | reply-status: 404'
    client: {status: 404, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
    a: {header reply-status: '404', target: /no-backend}
  fallback:
  - request: '/empty/x?y=1 | Accept: text/html'
    client: {backends: [errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 503}
    errors: {header Accept: text/html, header X-Code: '503', header X-Format: text/html, header X-Ingress-Name: fallback-0, header X-Namespace: default, header X-Request-ID: [ID, ID], header X-Service-Name: empty-fallback, header X-Service-Port: '80', target: '/empty/x?y=1'}
  - request: 'POST /empty | @body: 5'
    client: {backends: [errors], body: b'from errors', header Content-Length: '11', header served-by: errors, status: 503}
    errors: {body: b'xxxxx', header Content-Length: '5', header X-Code: '503', header X-Ingress-Name: fallback-0, header X-Namespace: default, header X-Request-ID: [ID, ID], header X-Service-Name: empty-fallback, header X-Service-Port: '80', method: POST, target: /empty}
  - request: '/app | reply-status: 404'
    client: {body: b'from a', header served-by: a, status: 404}
    a: {header reply-status: '404', target: /app}
  - request: /unmatched
    client: {backends: [], status: 404, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  mirrors:
  - request: '/copy/x?y=1 | Cookie: a=b | @mirrored'
    client: {backends: [a, mirror], body: b'from a', header served-by: a}
    a: {header Cookie: a=b, target: '/copy/x?y=1'}
    mirror: {header Connection: close, header Cookie: a=b, header Host: mirror.default.svc.cluster.local, target: '/copy/x?y=1', version: HTTP/1.0, header X-Forwarded-For: null, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Request-ID: null, header X-Scheme: null}
  - request: 'POST /copy | @body: 100 | @mirrored'
    client: {backends: [a, mirror], body: b'from a', header served-by: a}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST, target: /copy}
    mirror: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Connection: close, header Content-Length: '100', header Host: mirror.default.svc.cluster.local, method: POST, target: /copy, version: HTTP/1.0, header X-Forwarded-For: null, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Request-ID: null, header X-Scheme: null}
  - request: /fixed?y=1 | @mirrored
    client: {backends: [a, mirror], body: b'from a', header served-by: a}
    a: {target: '/fixed?y=1'}
    mirror: {header Connection: close, header Host: copy.test, target: '/fixed?y=1', version: HTTP/1.0, header X-Forwarded-For: null, header X-Forwarded-Host: null, header X-Forwarded-Port: null, header X-Forwarded-Proto: null, header X-Forwarded-Scheme: null, header X-Real-IP: null, header X-Request-ID: null, header X-Scheme: null}
  snippets:
  - request: '/ | reply-header: X-Powered-By: PHP'
    client: {body: b'from a', header X-Cache: $HOST, header X-Frame-Options: DENY, header served-by: a}
    a: {header X-Script-Name: /app, header reply-header: 'X-Powered-By: PHP'}
  - request: '/ | reply-status: 404 | X-Script-Name: forged'
    client: {body: b'from a', header X-Frame-Options: DENY, header served-by: a, status: 404}
    a: {header X-Script-Name: /app, header reply-status: '404'}
  - request: '/ | User-Agent: Bot'
    client: {backends: [], header X-Frame-Options: DENY, status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: /old/a%20b?x=1
    client: {backends: [], header Location: 'http://$HOST/new/a%20b?x=1', header X-Cache: $HOST, header X-Frame-Options: DENY, status: 301, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: /robots.txt
    client: {backends: [], body: b'none', header Content-Length: '4', header served-by: null}
  - request: /PRIVATE/x
    client: {backends: [], status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: /.well-known/carddav
    client: {backends: [], header Location: 'http://$HOST/remote.php/dav', status: 301, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: https:///
    client: {body: b'from a', certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header X-Cache: $HOST, header X-Frame-Options: DENY, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header X-Script-Name: /app}
  - request: https:///robots.txt
    client: {backends: [], body: b'none', certificate: the default, header Content-Length: '4', header served-by: null}
  - request: https:///old/x
    client: {backends: [], certificate: the default, header Location: 'https://$HOST/new/x', header Strict-Transport-Security: max-age=31536000; includeSubDomains, header X-Cache: $HOST, header X-Frame-Options: DENY, status: 301, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
