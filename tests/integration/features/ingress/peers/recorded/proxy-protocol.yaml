# What clients and backends saw through ingress-nginx 1.11.0. ../record_ingress_nginx.py writes this file.
# It ran in Debian's nginx, with an adjusted template and with the stand-ins of ../resty for three Lua libraries.
usual:
  backend:
    body: b''
    header Host: $HOST
    header X-Forwarded-For: 192.0.2.1
    header X-Forwarded-Host: $HOST
    header X-Forwarded-Port: '443'
    header X-Forwarded-Proto: http
    header X-Forwarded-Scheme: http
    header X-Real-IP: 192.0.2.1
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
  balanced:
  - request: '/ | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 80'
    client: {}
    a: {header X-Forwarded-Port: '80'}
  - request: '/ | @proxy-protocol: 192.0.2.2 192.0.2.9 4711 80 | X-Forwarded-For: 192.0.2.1'
    client: {backends: [], status: 403, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/ | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 8080'
    client: {}
    a: {header X-Forwarded-Port: '8080'}
  - request: 'https:/// | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 443'
    client: {certificate: the default, header Strict-Transport-Security: max-age=31536000; includeSubDomains}
    a: {header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https}
  - request: '/secure | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 80'
    client: {backends: [], header Location: 'https://$HOST/secure', status: 308, body: null, header Content-Length: null, header Content-Type: null, header served-by: null}
  - request: '/secure | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 443'
    client: {backends: [b], body: b'from b', header served-by: b}
    b: {header X-Forwarded-Proto: https, header X-Forwarded-Scheme: https, header X-Scheme: https, target: /secure}
  - request: /
    client: {backends: [], status: no response, body: null, certificate: null, header Connection: null, header Content-Length: null, header Content-Type: null, header Date: null, header served-by: null, interim statuses: null}
