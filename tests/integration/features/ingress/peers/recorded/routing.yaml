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
    backends: []
    certificate: ''
    header Connection: keep-alive
    header Content-Length: '6'
    header Content-Type: text/plain
    header Date: DATE
    interim statuses: []
    status: 200
scenarios:
  path-types:
  - request: /
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: /api
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /api}
  - request: /api/
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /api/}
  - request: /api/x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /api/x}
  - request: /apix
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /apix}
  - request: /API
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /API}
  - request: /api/v1
    client: {header Location: 'http://$HOST/api/v1/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /api/v1?x=1
    client: {header Location: 'http://$HOST/api/v1/?x=1', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /api/v1/
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /api/v1/}
  - request: /api/v1/x
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /api/v1/x}
  - request: /api/v1x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /api/v1x}
  - request: /exact
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {target: /exact}
  - request: /exact/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /exact/}
  - request: /exact?x
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {target: '/exact?x'}
  - request: /exactly
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /exactly}
  - request: /text
    client: {backends: [e], body: b'from e', header served-by: e}
    e: {target: /text}
  - request: /text-7
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /text-7}
  - request: /text/x
    client: {backends: [e], body: b'from e', header served-by: e}
    e: {target: /text/x}
  - request: /tex
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /tex}
  no-root:
  - request: /
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /other
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /app
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /app}
  - request: /dir
    client: {header Location: 'http://$HOST/dir/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /dir/
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /dir/}
  - request: /dir/x
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /docs
    client: {header Location: 'http://$HOST/docs/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: POST /docs?a=%20b
    client: {header Location: 'http://$HOST/docs/?a=%20b', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /docs/x
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /docs/x}
  - request: http://no-root.test:80/docs
    client: {header Location: 'http://$HOST/docs/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: http://no-root.test:8080/docs
    client: {header Location: 'http://$HOST/docs/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: https:///docs
    client: {certificate: the default, header Location: 'https://$HOST/docs/', header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 301, header Content-Length: null, header Content-Type: null}
  same-path:
  - request: /x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x}
  - request: /x/1
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x/1}
  - request: /y
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /y}
  - request: /y/1
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /y/1}
  - request: /z
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /z}
  - request: /z/1
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /z/1}
  named-ports:
  - request: /name
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /name}
  - request: /number
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /number}
  - request: /wrong
    client: {status: 503, header Content-Length: null, header Content-Type: null}
  - request: /missing
    client: {status: 503, header Content-Length: null, header Content-Type: null}
  - request: /empty
    client: {status: 503, header Content-Length: null, header Content-Type: null}
  - request: /dead
    client: {status: 502, header Content-Length: null, header Content-Type: null}
  - request: '/half | @times: 4'
    client: {backends: [half, half, half, half], body: b'from half', header Content-Length: '9', header served-by: half, number of pods: 1, statuses: [200, 200, 200, 200]}
    half: {target: /half}
  - request: 'POST /half | @body: 5 | @times: 4'
    client: {backends: [half, half, half, half], body: b'from half', header Content-Length: '9', header served-by: half, number of pods: 1, statuses: [200, 200, 200, 200]}
    half: {body: b'xxxxx', header Content-Length: '5', method: POST, target: /half}
  hosts:
  - request: http://HOSTS.Test/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: HOSTS.Test, header X-Forwarded-Host: HOSTS.Test}
  - request: http://hosts.test./
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: $HOST., header X-Forwarded-Host: $HOST.}
  - request: http://hosts.test:8080/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: '$HOST:8080', header X-Forwarded-Host: '$HOST:8080'}
  - request: http://x.hosts.test/
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Host: x.$HOST, header X-Forwarded-Host: x.$HOST}
  - request: http://x.y.hosts.test/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://x_y.hosts.test/
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Host: x_y.$HOST, header X-Forwarded-Host: x_y.$HOST}
  - request: http://one.hosts.test/only
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {header Host: one.$HOST, header X-Forwarded-Host: one.$HOST, target: /only}
  - request: http://one.hosts.test/other
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://unknown.test/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: https://unknown.test/
    client: {certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://127.0.0.9/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://[::1]/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  default-backend:
  - request: /app
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /app}
  - request: /other
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /other}
  - request: /
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {}
  patterns:
  - request: /shop
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /shop}
  - request: /SHOPPING
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /SHOPPING}
  - request: /shop/a.css
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /shop/a.css}
  - request: /shop/a.css?v=1
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: '/shop/a.css?v=1'}
  - request: /item/12
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /item/12}
  - request: /item/12x
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /item/%31
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /item/%31}
  - request: /user/x
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {target: /user/x}
  - request: /admin/x
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /n/12
    client: {backends: [e], body: b'from e', header served-by: e}
    e: {target: /n/12}
  - request: /n/1
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  patterns-spread:
  - request: /plain
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /plain}
  - request: /plainer
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /plainer}
  - request: /PLAIN/x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /PLAIN/x}
  - request: /exact
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /exact}
  - request: /exact/more
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /exact/more}
  - request: /r/1
    client: {backends: [d], body: b'from d', header served-by: d}
    d: {target: /r/1}
  - request: /r/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /r/}
  rewrite-groups:
  - request: /app
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: /app/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: /app/x/y
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x/y}
  - request: /app/x?q=1&r=%20
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/x?q=1&r=%20'}
  - request: /app/x?
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x}
  - request: /apple
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: /APP/X
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /X}
  - request: /app/a%20b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a%20b}
  - request: /app/a%2Fb
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a/b}
  - request: /app/a%3Fb
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a%3Fb}
  - request: /app/a%23b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a%23b}
  - request: /app/a%25b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a%25b}
  - request: /app/a+b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a+b}
  - request: /app/a%2Bb
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a+b}
  - request: /app/%C3%A4
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /%C3%A4}
  - request: "/app/\xE4"
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /%C3%A4}
  - request: /app//x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x}
  - request: /app/x/../y
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /y}
  - request: /app/a;b=c
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a;b=c}
  - request: /app/a%0Ab
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a}
  - request: /app/a%22%3C%3E%5B%5D%7B%7D
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/a%22%3C%3E[]%7B%7D'}
  - request: /app/[a]{b}^`
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/[a]%7Bb%7D%5E%60'}
  - request: /app/a%26b%3Dc
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /a&b=c}
  - request: 'POST /app/x | @body: 10'
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {body: b'xxxxxxxxxx', header Content-Length: '10', method: POST, target: /x}
  rewrite-plain:
  - request: /old
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: /old/x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: /older?x=1
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/?x=1'}
  - request: /same/x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /same}
  - request: /grafana
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {}
  - request: /grafana/d/1
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /d/1}
  - request: /grafanax
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /x}
  rewrite-query:
  - request: /item/7
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=7'}
  - request: /item/7?x=1
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=7&x=1'}
  - request: /item/a%20b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=a%20b'}
  - request: /item/a%26b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=a%26b'}
  - request: /item/a+b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=a%2Bb'}
  - request: /item/a&b
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/show?id=a&b'}
  - request: /drop/x?y=1
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /drop/x}
  rewrite-to-url:
  - request: /go/x
    client: {header Location: 'https://other.test/x', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /go/x?y=1
    client: {header Location: 'https://other.test/x?y=1', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /go/a%20b
    client: {header Location: 'https://other.test/a%20b', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /go/%C3%A4
    client: {header Location: 'https://other.test/%C3%A4', status: 302, header Content-Length: null, header Content-Type: null}
  forwarded-prefix:
  - request: /app/x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header X-Forwarded-Prefix: /app, target: /x}
  - request: '/app/x | X-Forwarded-Prefix: /forged'
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header X-Forwarded-Prefix: /app, target: /x}
  - request: /plain/x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /plain/x}
  app-root:
  - request: /
    client: {header Location: 'http://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /?x=1
    client: {header Location: 'http://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /home
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /home}
  - request: //
    client: {header Location: 'http://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: POST /
    client: {header Location: 'http://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: http://app-root.test:8080/
    client: {header Location: 'http://$HOST:8080/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: https:///
    client: {certificate: the default, header Location: 'https://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  app-root-tls:
  - request: /
    client: {header Location: 'http://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: https:///
    client: {certificate: CN=app-root-tls-0, header Location: 'https://$HOST/home', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /home
    client: {header Location: 'https://$HOST/home', status: 308, header Content-Length: null, header Content-Type: null}
  redirects:
  - request: /permanent/x?y=1
    client: {header Location: 'https://new.test/page', status: 301, header Content-Length: null, header Content-Type: null}
  - request: POST /code
    client: {header Location: 'https://new.test', status: 308, header Content-Length: null, header Content-Type: null}
  - request: HEAD /code
    client: {header Location: 'https://new.test', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /temporal?c=d
    client: {header Location: 'http://new.test/t?a=b', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /variable/a%20b?x=1
    client: {header Location: 'https://new.test//variable/a%20b?x=1', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /both
    client: {header Location: 'https://t.test', status: 302, header Content-Length: null, header Content-Type: null}
  - request: /bad-code
    client: {header Location: 'https://new.test', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /no-service
    client: {header Location: 'https://new.test', status: 301, header Content-Length: null, header Content-Type: null}
  to-https:
  - request: /
    client: {header Location: 'https://$HOST', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /x
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /x/
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /x/?q=a/
    client: {header Location: 'https://$HOST/x/?q=a', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /a%20b//c?d=%2F
    client: {header Location: 'https://$HOST/a%20b//c?d=%2F', status: 308, header Content-Length: null, header Content-Type: null}
  - request: 'POST /x | @body: 3'
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: http://to-https.test:8080/x
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: http://TO-HTTPS.test/x
    client: {header Location: 'https://TO-HTTPS.test/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /plain
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /plain}
  - request: /other
    client: {header Location: 'https://$HOST/other', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /keep/
    client: {header Location: 'https://$HOST/keep/', status: 308, header Content-Length: null, header Content-Type: null}
  - request: /dir
    client: {header Location: 'http://$HOST/dir/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: /.well-known/acme-challenge/x
    client: {header Location: 'https://$HOST/.well-known/acme-challenge/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: https:///x
    client: {backends: [a], body: b'from a', certificate: CN=to-https-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /x}
  - request: '/x | X-Forwarded-Proto: https'
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  forced-https:
  - request: /x
    client: {header Location: 'https://$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: https:///x
    client: {backends: [a], body: b'from a', certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: a}
    a: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /x}
  - request: /.well-known/acme-challenge/x
    client: {header Location: 'https://$HOST/.well-known/acme-challenge/x', status: 308, header Content-Length: null, header Content-Type: null}
  redirect-and-https:
  - request: /moved
    client: {header Location: 'https://new.test/', status: 301, header Content-Length: null, header Content-Type: null}
  - request: https:///moved
    client: {certificate: CN=redirect-and-https-0, header Location: 'https://new.test/', header Strict-Transport-Security: max-age=31536000; includeSubDomains, status: 301, header Content-Length: null, header Content-Type: null}
  - request: /app/x
    client: {header Location: 'https://$HOST/app/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: https:///app/x
    client: {backends: [b], body: b'from b', certificate: CN=redirect-and-https-0, header Strict-Transport-Security: max-age=31536000; includeSubDomains, header served-by: b}
    b: {header X-Forwarded-Port: '443', header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /x}
  - request: /unmatched
    client: {header Location: 'https://new.test/', status: 301, header Content-Length: null, header Content-Type: null}
  www:
  - request: http://www.www.test/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://www.www.test/x/?y=1
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://www.www.test/x/
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://www.www.test:8080/x
    client: {status: 404, header Content-Length: null, header Content-Type: null}
  - request: http://with-www.test/x
    client: {header Location: 'http://www.with-$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  - request: https://with-www.test/x
    client: {certificate: CN=www-1, header Location: 'https://www.with-$HOST/x', status: 308, header Content-Length: null, header Content-Type: null}
  aliases:
  - request: http://one.aliases.test/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: one.$HOST, header X-Forwarded-Host: one.$HOST}
  - request: http://one.aliases.test/more
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header Host: one.$HOST, header X-Forwarded-Host: one.$HOST, target: /more}
  - request: http://x.wild.aliases.test/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: x.wild.$HOST, header X-Forwarded-Host: x.wild.$HOST}
  - request: http://x.y.wild.aliases.test/
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {header Host: x.y.wild.$HOST, header X-Forwarded-Host: x.y.wild.$HOST}
  - request: http://taken.aliases.test/
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {header Host: taken.$HOST, header X-Forwarded-Host: taken.$HOST}
  encodings:
  - request: /%61dmin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /%61dmin}
  - request: //admin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: //admin}
  - request: /./admin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /./admin}
  - request: /x/../admin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /x/../admin}
  - request: /x/%2e%2e/admin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /x/%2e%2e/admin}
  - request: /admin/../x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /admin/../x}
  - request: /admin%2Fx
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /admin%2Fx}
  - request: /admin/.
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /admin/.}
  - request: /admin/..
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /admin/..}
  - request: /x/..%2Fadmin
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /x/..%2Fadmin}
  - request: /../admin
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: /admin;x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /admin;x}
  - request: /admin\x
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /admin\x}
  - request: /a%2Db
    client: {backends: [c], body: b'from c', header served-by: c}
    c: {target: /a%2Db}
  - request: /%2561dmin
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /%2561dmin}
  - request: /x%00
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: /x%zz
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: /x%
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: "/\xE4"
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: "/\xC3\xA4"}
  - request: /%E4
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /%E4}
  - request: "/x?\xE4=%zz"
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: "/x?\xC3\xA4=%zz"}
  - request: /x#fragment
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: /x#fragment}
  - request: /admin#x
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /admin#x}
  - request: /x??a
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/x??a'}
  - request: /a b
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: /x?a="<>"
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {target: '/x?a="<>"'}
  - request: '/ | @target: http://encodings.test/admin'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {target: /admin}
  - request: '/ | @target: http://encodings.test'
    client: {backends: [a], body: b'from a', header served-by: a}
    a: {}
  - request: '/ | @target: admin'
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
  - request: 'OPTIONS / | @target: *'
    client: {header Connection: close, status: 400, header Content-Length: null, header Content-Type: null}
