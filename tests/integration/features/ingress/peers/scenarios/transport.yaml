# What a request and a response look like after they have passed the proxy. See README.md.
scenarios:
  request-headers:
    ingresses: [{}]
    requests:
    - '/ | User-Agent: test | Accept: */* | Accept-Encoding: gzip'
    - 'https:///'
    - 'https:/// | @http2 | cookie: a=1 | cookie: b=2 | te: trailers'
    - 'http://request-headers.test:8080/'
    - '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Host: forged | X-Forwarded-Proto: https | X-Forwarded-Port: 1 | X-Real-IP: 192.0.2.2'
    - '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-For: 192.0.2.2, 192.0.2.3'
    - '/ | X-Original-Forwarded-For: 192.0.2.1 | X-Scheme: forged | X-Forwarded-Scheme: forged'
    - '/ | Forwarded: for=192.0.2.1'
    - '/ | X-Request-ID: mine'
    - '/ | Proxy: http://x.test | Proxy-Authorization: Basic eA== | Proxy-Connection: keep-alive'
    - '/ | Connection: keep-alive | Keep-Alive: timeout=5'
    - '/ | Connection: close'
    - '/ | Connection: x-hop | x-hop: 1'
    - '/ | TE: gzip'
    - '/ | x_under: 1'
    - '/ | x.dot: 1'
    - '/ | x-empty: | x-twice: 1 | x-twice: 2 | x-text: ä "q" ,;'
    - '/ | Cookie: a=1 | Cookie: b=2'
    - '/ | SOAPAction: x | X-Unheard-Of: 1 | content-type: text/plain'
    - '/ | x bad: 1'
    - '/ | @long-header: 7000'
    - '/ | @long-header: 12000'
    - '/ | @version: 1.0'
    - '/ | @no-host'
    - '/ | @no-host | @version: 1.0'
    - '/ | Host: other.test'
    - '/ | Upgrade: h2c | Connection: Upgrade, HTTP2-Settings | HTTP2-Settings: AAMAAABk'
  methods:
    ingresses: [{}]
    requests: [HEAD /, DELETE /, OPTIONS /, POST /, 'PROPFIND / | Depth: 1 | @body: 10', PURGE /, TRACE /, 'CONNECT / | @target: methods.test:80',
      'GET / | @body: 10']
  bodies:
    ingresses:
    - {}
    - {proxy-body-size: 1k, paths: [/small b]}
    - {proxy-body-size: 0, proxy-request-buffering: 'off', paths: [/stream c]}
    - {proxy-body-size: 8m, proxy-request-buffering: 'on', paths: [/buffered d]}
    requests:
    - 'POST / | @body: 0'
    - 'POST / | @body: 500000'
    - 'POST / | @body: 100 | @chunked'
    - 'POST / | @body: 500000 | @chunked'
    - 'POST / | @body: 100 | Expect: 100-continue'
    - 'POST / | @body: 2000000 | Expect: 100-continue'
    - 'POST https:/// | @body: 1000 | @http2'
    - 'POST / | @chunked | Content-Length: 5'
    - 'POST / | Content-Length: -1'
    - 'POST /small | @body: 1024'
    - 'POST /small | @body: 1025'
    - 'POST /small | @body: 1025 | @chunked'
    - 'POST /small | @body: 1025 | Expect: 100-continue'
    - 'POST /stream | @body: 2000000 | @chunked'
    - 'POST /stream | @body: 100 | Expect: 100-continue'
    - 'POST /buffered | @body: 2000000 | @chunked'
  responses:
    ingresses: [{paths: [/ a, /other mirror]}]
    requests:
    - '/ | reply-size: 300000'
    - '/ | reply-framing: chunked'
    - '/ | reply-framing: close'
    - '/ | reply-framing: chunked | @version: 1.0'
    - 'https:/// | reply-framing: chunked | @http2'
    - '/ | reply-status: 204'
    - '/ | reply-status: 304 | reply-header: ETag: "x"'
    - '/ | reply-status: 418'
    - '/ | reply-status: 302 | reply-header: Location: /next'
    - '/ | reply-status: 302 | reply-header: Location: http://127.1.0.1/next'
    - '/ | reply-header: Server: Apache/2.4 | reply-header: X-Powered-By: PHP'
    - '/ | reply-header: Set-Cookie: a=1 | reply-header: Set-Cookie: b=2; Path=/x'
    - '/ | reply-header: Keep-Alive: timeout=5 | reply-header: Connection: Keep-Alive'
    - '/ | reply-header: Upgrade: h2,h2c | reply-header: Connection: Upgrade'
    - '/ | reply-header: X-Accel-Buffering: no | reply-header: X-Accel-Expires: 0 | reply-header: X-Pad: x'
    - '/ | reply-header: X-Unheard-Of: ä | reply-header: x_under: 1'
    - '/ | Accept-Encoding: gzip | reply-size: 5000 | reply-header: Content-Type: text/html'
    - '/ | reply-header: X-Accel-Redirect: /other'
    - '/ | Range: bytes=0-1'
  response-edits:
    ingresses:
    - {proxy-redirect-from: 'http://inner.test/', proxy-redirect-to: 'https://outer.test/app/', paths: [/redirect a]}
    - {proxy-cookie-domain: inner.test outer.test, proxy-cookie-path: /inner/ /outer/, paths: [/cookies b]}
    - {upstream-vhost: 'inner.test:81', paths: [/vhost c]}
    - {connection-proxy-header: keep-alive, paths: [/connection d]}
    - {proxy-http-version: '1.0', paths: [/old e]}
    requests:
    - '/redirect | reply-status: 302 | reply-header: Location: http://inner.test/x?y'
    - '/redirect | reply-status: 302 | reply-header: Location: http://other.test/x'
    - '/redirect | reply-header: Refresh: 1; url=http://inner.test/x'
    - '/cookies | reply-header: Set-Cookie: a=1; domain=.Inner.test; path=/inner/x | reply-header: Set-Cookie: b=2; Domain=x.inner.test; Path=/'
    - /vhost
    - /connection
    - /old
  timeouts:
    ingresses:
    - {proxy-read-timeout: 1, proxy-next-upstream: 'off'}
    - {proxy-next-upstream: 'off', paths: [/patient b]}
    requests: ['/ | reply-delay: 20', 'POST /patient | reply-status: close']
  websockets:
    ingresses:
    - {}
    - {rewrite-target: /$1, paths: ['/app/(.*) b ImplementationSpecific']}
    requests: ['/ | @websocket', 'https:/// | @websocket', '/app/ws?x=1 | @websocket | Sec-WebSocket-Protocol: chat', '/ | @websocket | reply-status: 403',
      '/ | Upgrade: websocket | Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
      '/ | Connection: keep-alive, Upgrade | Upgrade: websocket | Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==']
  hsts:
    ingresses:
    - {tls: [hsts.test, '*.hsts.test'], paths: [/app a, /empty empty, '*.hsts.test/ b', x.y.hsts.test/ c]}
    requests: ['https:///app', 'https:///app | reply-header: Strict-Transport-Security: max-age=1', 'https:///empty', 'https:///unmatched',
      'https://x.hsts.test/', 'http://x.hsts.test/x', 'https://x.y.hsts.test/', 'http://x.y.hsts.test/x', 'https:///app | @sni: other.test', 'https://HSTS.test/app']
  backend-tls:
    ingresses:
    - {backend-protocol: HTTPS, paths: [/plain secure]}
    - {backend-protocol: HTTPS, proxy-ssl-secret: default/client, proxy-ssl-verify: 'on', proxy-ssl-name: backend.test, paths: [verified.test/ secure]}
    - {backend-protocol: HTTPS, proxy-ssl-secret: default/client, proxy-ssl-verify: 'on', proxy-ssl-name: wrong.test, paths: [wrong-name.test/ secure]}
    - {backend-protocol: HTTPS, proxy-ssl-secret: default/other-ca, proxy-ssl-verify: 'on', proxy-ssl-name: backend.test, paths: [wrong-ca.test/ secure]}
    - {paths: [/not-tls secure]}
    requests: [/plain, 'http://verified.test/', 'http://wrong-name.test/', 'http://wrong-ca.test/', /not-tls]
