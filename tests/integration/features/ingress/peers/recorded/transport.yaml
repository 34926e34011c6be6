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
  request-headers:
  - request: '/ | User-Agent: test | Accept: */* | Accept-Encoding: gzip'
    client: {}
    a: {header Accept: '*/*', header Accept-Encoding: gzip, header User-Agent: test}
  - request: https:///
    client: {certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: 'https:/// | @http2 | cookie: a=1 | cookie: b=2 | te: trailers'
    client: {certificate: the default, header content-length: '6', header content-type: text/plain, header date: DATE, header strict-transport-security: max-age=31536000; includeSubDomains, header Connection: null, header Content-Length: null, header Content-Type: null, header Date: null}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header cookie: a=1; b=2}
  - request: http://request-headers.test:8080/
    client: {}
    a: {header Host: '$HOST:8080', header X-Forwarded-Host: '$HOST:8080'}
  - request: '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Host: forged | X-Forwarded-Proto: https | X-Forwarded-Port: 1 | X-Real-IP: 192.0.2.2'
    client: {}
    a: {header X-Original-Forwarded-For: 192.0.2.1}
  - request: '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-For: 192.0.2.2, 192.0.2.3'
    client: {}
    a: {header X-Original-Forwarded-For: '192.0.2.1, 192.0.2.2, 192.0.2.3'}
  - request: '/ | X-Original-Forwarded-For: 192.0.2.1 | X-Scheme: forged | X-Forwarded-Scheme: forged'
    client: {}
    a: {}
  - request: '/ | Forwarded: for=192.0.2.1'
    client: {}
    a: {header Forwarded: for=192.0.2.1}
  - request: '/ | X-Request-ID: mine'
    client: {}
    a: {header X-Request-ID: mine}
  - request: '/ | Proxy: http://x.test | Proxy-Authorization: Basic eA== | Proxy-Connection: keep-alive'
    client: {}
    a: {header Proxy-Authorization: Basic eA==, header Proxy-Connection: keep-alive}
  - request: '/ | Connection: keep-alive | Keep-Alive: timeout=5'
    client: {}
    a: {}
  - request: '/ | Connection: close'
    client: {header Connection: close}
    a: {}
  - request: '/ | Connection: x-hop | x-hop: 1'
    client: {}
    a: {header x-hop: '1'}
  - request: '/ | TE: gzip'
    client: {}
    a: {}
  - request: '/ | x_under: 1'
    client: {}
    a: {}
  - request: '/ | x.dot: 1'
    client: {}
    a: {}
  - request: "/ | x-empty: | x-twice: 1 | x-twice: 2 | x-text: \xE4 \"q\" ,;"
    client: {}
    a: {header x-empty: '', header x-text: "\xC3\xA4 \"q\" ,;", header x-twice: ['1', '2']}
  - request: '/ | Cookie: a=1 | Cookie: b=2'
    client: {}
    a: {header Cookie: [a=1, b=2]}
  - request: '/ | SOAPAction: x | X-Unheard-Of: 1 | content-type: text/plain'
    client: {}
    a: {header SOAPAction: x, header X-Unheard-Of: '1', header content-type: text/plain}
  - request: '/ | x bad: 1'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | @long-header: 7000'
    client: {}
    a: {header x-long: '7000 bytes, bad0f0b2'}
  - request: '/ | @long-header: 12000'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | @version: 1.0'
    client: {header Connection: close}
    a: {}
  - request: / | @no-host
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | @no-host | @version: 1.0'
    client: {backends: [], header Connection: close, status: 404, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | Host: other.test'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | Upgrade: h2c | Connection: Upgrade, HTTP2-Settings | HTTP2-Settings: AAMAAABk'
    client: {}
    a: {header Connection: upgrade, header HTTP2-Settings: AAMAAABk, header Upgrade: h2c}
  methods:
  - request: HEAD /
    client: {body: b''}
    a: {method: HEAD}
  - request: DELETE /
    client: {}
    a: {method: DELETE}
  - request: OPTIONS /
    client: {}
    a: {method: OPTIONS}
  - request: POST /
    client: {}
    a: {method: POST}
  - request: 'PROPFIND / | Depth: 1 | @body: 10'
    client: {}
    a: {body: b'xxxxxxxxxx', header Content-Length: '10', header Depth: '1', method: PROPFIND}
  - request: PURGE /
    client: {}
    a: {method: PURGE}
  - request: TRACE /
    client: {backends: [], header Connection: close, status: 405, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'CONNECT / | @target: methods.test:80'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'GET / | @body: 10'
    client: {}
    a: {body: b'xxxxxxxxxx', header Content-Length: '10'}
  bodies:
  - request: 'POST / | @body: 0'
    client: {}
    a: {header Content-Length: '0', method: POST}
  - request: 'POST / | @body: 500000'
    client: {}
    a: {body: '500000 bytes, c7adf628', header Content-Length: '500000', method: POST}
  - request: 'POST / | @body: 100 | @chunked'
    client: {}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST}
  - request: 'POST / | @body: 500000 | @chunked'
    client: {}
    a: {body: '500000 bytes, c7adf628', header Content-Length: '500000', method: POST}
  - request: 'POST / | @body: 100 | Expect: 100-continue'
    client: {interim statuses: ['100']}
    a: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST}
  - request: 'POST / | @body: 2000000 | Expect: 100-continue'
    client: {backends: [], header Connection: close, status: 413, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST https:/// | @body: 1000 | @http2'
    client: {certificate: the default, header content-length: '6', header content-type: text/plain, header date: DATE, header strict-transport-security: max-age=31536000; includeSubDomains, header Connection: null, header Content-Length: null, header Content-Type: null, header Date: null}
    a: {body: '1000 bytes, 44f83544', header Content-Length: '1000', header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, method: POST}
  - request: 'POST / | @chunked | Content-Length: 5'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST / | Content-Length: -1'
    client: {backends: [], header Connection: close, status: 400, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST /small | @body: 1024'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {body: '1024 bytes, 49abd65b', header Content-Length: '1024', method: POST, target: /small}
  - request: 'POST /small | @body: 1025'
    client: {backends: [], header Connection: close, status: 413, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST /small | @body: 1025 | @chunked'
    client: {backends: [], header Connection: close, status: 413, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST /small | @body: 1025 | Expect: 100-continue'
    client: {backends: [], header Connection: close, status: 413, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'POST /stream | @body: 2000000 | @chunked'
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {body: '2000000 bytes, be8889d3', header Transfer-Encoding: chunked, method: POST, target: /stream}
  - request: 'POST /stream | @body: 100 | Expect: 100-continue'
    client: {backends: [c], body: b'from c', header served-by: c, interim statuses: ['100']}
    c: {body: b'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', header Content-Length: '100', method: POST, target: /stream}
  - request: 'POST /buffered | @body: 2000000 | @chunked'
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {body: '2000000 bytes, be8889d3', header Content-Length: '2000000', method: POST, target: /buffered}
  responses:
  - request: '/ | reply-size: 300000'
    client: {body: '300000 bytes, 4fbf23ae', header Content-Length: '300000'}
    a: {header reply-size: '300000'}
  - request: '/ | reply-framing: chunked'
    client: {header Transfer-Encoding: chunked, header Content-Length: null}
    a: {header reply-framing: chunked}
  - request: '/ | reply-framing: close'
    client: {header Transfer-Encoding: chunked, header Content-Length: null}
    a: {header reply-framing: close}
  - request: '/ | reply-framing: chunked | @version: 1.0'
    client: {header Connection: close, header Content-Length: null}
    a: {header reply-framing: chunked}
  - request: 'https:/// | reply-framing: chunked | @http2'
    client: {certificate: the default, header content-type: text/plain, header date: DATE, header strict-transport-security: max-age=31536000; includeSubDomains, header Connection: null, header Content-Length: null, header Content-Type: null, header Date: null}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header reply-framing: chunked}
  - request: '/ | reply-status: 204'
    client: {body: b'', status: 204, header Content-Length: null, header Content-Type: null}
    a: {header reply-status: '204'}
  - request: '/ | reply-status: 304 | reply-header: ETag: "x"'
    client: {body: b'', header ETag: '"x"', status: 304, header Content-Length: null, header Content-Type: null}
    a: {header reply-header: 'ETag: "x"', header reply-status: '304'}
  - request: '/ | reply-status: 418'
    client: {status: 418}
    a: {header reply-status: '418'}
  - request: '/ | reply-status: 302 | reply-header: Location: /next'
    client: {header Location: /next, status: 302}
    a: {header reply-header: 'Location: /next', header reply-status: '302'}
  - request: '/ | reply-status: 302 | reply-header: Location: http://127.1.0.1/next'
    client: {header Location: 'http://127.1.0.1/next', status: 302}
    a: {header reply-header: 'Location: http://127.1.0.1/next', header reply-status: '302'}
  - request: '/ | reply-header: Server: Apache/2.4 | reply-header: X-Powered-By: PHP'
    client: {header X-Powered-By: PHP}
    a: {header reply-header: ['Server: Apache/2.4', 'X-Powered-By: PHP']}
  - request: '/ | reply-header: Set-Cookie: a=1 | reply-header: Set-Cookie: b=2; Path=/x'
    client: {header Set-Cookie: [a=1, b=2; path=/x]}
    a: {header reply-header: ['Set-Cookie: a=1', 'Set-Cookie: b=2; Path=/x']}
  - request: '/ | reply-header: Keep-Alive: timeout=5 | reply-header: Connection: Keep-Alive'
    client: {}
    a: {header reply-header: ['Keep-Alive: timeout=5', 'Connection: Keep-Alive']}
  - request: '/ | reply-header: Upgrade: h2,h2c | reply-header: Connection: Upgrade'
    client: {header Upgrade: 'h2,h2c'}
    a: {header reply-header: ['Upgrade: h2,h2c', 'Connection: Upgrade']}
  - request: '/ | reply-header: X-Accel-Buffering: no | reply-header: X-Accel-Expires: 0 | reply-header: X-Pad: x'
    client: {}
    a: {header reply-header: ['X-Accel-Buffering: no', 'X-Accel-Expires: 0', 'X-Pad: x']}
  - request: "/ | reply-header: X-Unheard-Of: \xE4 | reply-header: x_under: 1"
    client: {header X-Unheard-Of: "\xC3\xA4", header x_under: '1'}
    a: {header reply-header: ["X-Unheard-Of: \xC3\xA4", 'x_under: 1']}
  - request: '/ | Accept-Encoding: gzip | reply-size: 5000 | reply-header: Content-Type: text/html'
    client: {body: '5000 bytes, 18ee66a9', header Content-Length: '5000', header Content-Type: text/html}
    a: {header Accept-Encoding: gzip, header reply-header: 'Content-Type: text/html', header reply-size: '5000'}
  - request: '/ | reply-header: X-Accel-Redirect: /other'
    client: {backends: [a, mirror], body: b'from mirror', header Content-Length: '11', header served-by: mirror}
    a: {header reply-header: 'X-Accel-Redirect: /other'}
    mirror: {header reply-header: 'X-Accel-Redirect: /other', target: /other}
  - request: '/ | Range: bytes=0-1'
    client: {}
    a: {header Range: bytes=0-1}
  response-edits:
  - request: '/redirect | reply-status: 302 | reply-header: Location: http://inner.test/x?y'
    client: {header Location: 'https://outer.test/app/x?y', status: 302}
    a: {header reply-header: 'Location: http://inner.test/x?y', header reply-status: '302', target: /redirect}
  - request: '/redirect | reply-status: 302 | reply-header: Location: http://other.test/x'
    client: {header Location: 'http://other.test/x', status: 302}
    a: {header reply-header: 'Location: http://other.test/x', header reply-status: '302', target: /redirect}
  - request: '/redirect | reply-header: Refresh: 1; url=http://inner.test/x'
    client: {header Refresh: '1; url=https://outer.test/app/x'}
    a: {header reply-header: 'Refresh: 1; url=http://inner.test/x', target: /redirect}
  - request: '/cookies | reply-header: Set-Cookie: a=1; domain=.Inner.test; path=/inner/x | reply-header: Set-Cookie: b=2; Domain=x.inner.test; Path=/'
    client: {backends: [b], body: b'from b', header Set-Cookie: [a=1; domain=.outer.test; path=/outer/x, b=2; domain=x.inner.test; path=/], header served-by: b}
    b: {header reply-header: ['Set-Cookie: a=1; domain=.Inner.test; path=/inner/x', 'Set-Cookie: b=2; Domain=x.inner.test; Path=/'], target: /cookies}
  - request: /vhost
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {header Host: 'inner.test:81', target: /vhost}
  - request: /connection
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {header Connection: keep-alive, target: /connection}
  - request: /old
    client: {backends: [e], body: b'from e', header served-by: e}
    e: {target: /old, version: HTTP/1.0}
  timeouts:
  - request: '/ | reply-delay: 20'
    client: {status: 504, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
    a: {header reply-delay: '20'}
  - request: 'POST /patient | reply-status: close'
    client: {backends: [b], status: 502, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
    b: {header reply-status: close, method: POST, target: /patient}
  websockets:
  - request: / | @websocket
    client: {body: b'ping', header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Upgrade: websocket, status: 101, header Content-Length: null, header Content-Type: null}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Version: '13', header Upgrade: websocket}
  - request: https:/// | @websocket
    client: {body: b'ping', certificate: the default, header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header Upgrade: websocket, status: 101, header Content-Length: null, header Content-Type: null}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Version: '13', header Upgrade: websocket, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: '/app/ws?x=1 | @websocket | Sec-WebSocket-Protocol: chat'
    client: {backends: [b], body: b'ping', header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Upgrade: websocket, header served-by: b, status: 101, header Content-Length: null, header Content-Type: null}
    b: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Protocol: chat, header Sec-WebSocket-Version: '13', header Upgrade: websocket, target: '/ws?x=1'}
  - request: '/ | @websocket | reply-status: 403'
    client: {status: 403}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Sec-WebSocket-Version: '13', header Upgrade: websocket, header reply-status: '403'}
  - request: '/ | Upgrade: websocket | Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=='
    client: {body: b'ping', header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Upgrade: websocket, status: 101, header Content-Length: null, header Content-Type: null}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Upgrade: websocket}
  - request: '/ | Connection: keep-alive, Upgrade | Upgrade: websocket | Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=='
    client: {body: b'ping', header Connection: upgrade, header Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, header Upgrade: websocket, status: 101, header Content-Length: null, header Content-Type: null}
    a: {header Connection: upgrade, header Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==, header Upgrade: websocket}
  hsts:
  - request: https:///app
    client: {certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /app}
  - request: 'https:///app | reply-header: Strict-Transport-Security: max-age=1'
    client: {certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, header reply-header: 'Strict-Transport-Security: max-age=1', target: /app}
  - request: https:///empty
    client: {backends: [], certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 503, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: https:///unmatched
    client: {backends: [], certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 404, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: https://x.hsts.test/
    client: {backends: [b], body: b'from b', certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: b}
    b: {header Host: x.$HOST, header X-Forwarded-Host: x.$HOST, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: http://x.hsts.test/x
    client: {backends: [], header Location: 'https://x.$HOST/x', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: https://x.y.hsts.test/
    client: {backends: [c], body: b'from c', certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: c}
    c: {header Host: x.y.$HOST, header X-Forwarded-Host: x.y.$HOST, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: http://x.y.hsts.test/x
    client: {backends: [], header Location: 'https://x.y.$HOST/x', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: 'https:///app | @sni: other.test'
    client: {certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /app}
  - request: https://HSTS.test/app
    client: {certificate: CN=hsts-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header Host: HSTS.test, header X-Forwarded-Host: HSTS.test, header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /app}
  backend-tls:
  - request: /plain
    client: {backends: [secure], body: b'from secure', header Content-Length: '11', header served-by: secure}
    secure: {target: /plain}
  - request: http://verified.test/
    client: {backends: [secure], body: b'from secure', header Content-Length: '11', header served-by: secure}
    secure: {header Host: verified.test, header X-Forwarded-Host: verified.test, header tls-client: '(((''organizationName'', ''Example''),), ((''commonName'', ''alice''),))'}
  - request: http://wrong-name.test/
    client: {backends: [], status: 502, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: http://wrong-ca.test/
    client: {backends: [], status: 502, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: /not-tls
    client: {backends: [], status: 502, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
