# Other global settings, and rules without a host. See README.md.
settings:
  add-headers: default/headers
  proxy-set-headers: default/headers
  hide-headers: X-Powered-By
  allow-backend-server-header: true
  enable-underscores-in-headers: true
  global-allowed-response-headers: X-Frame-Options,Cache-Control
  global-auth-url: http://auth.default.svc.cluster.local/global
  global-auth-response-headers: X-Auth-Request-User
  no-auth-locations: /open
  block-cidrs: 127.9.0.0/16
  block-user-agents: '~*badbot'
  block-referers: http://spam.test/
  hsts-max-age: 600
  hsts-preload: true
  hsts-include-subdomains: false
  http-redirect-code: 301
  limit-req-status-code: 429
  proxy-body-size: 2k
  proxy-add-original-uri-header: true
  use-gzip: true
scenarios:
  global:
    ingresses:
    - {paths: [/ a, /open b]}
    - {enable-global-auth: false, paths: [/own c]}
    - {enable-global-auth: false, limit-rpm: 1, limit-burst-multiplier: 1, proxy-body-size: 4k, paths: [/limited d]}
    - {enable-global-auth: false, custom-headers: default/headers, tls: [global-tls.test], paths: [global-tls.test/ e]}
    requests:
    - '/x?y | auth-header: X-Auth-Request-User: alice'
    - '/x | auth-status: 401'
    - '/open | auth-status: 401'
    - '/own | x_under: 1 | Cache-Control: no-cache | reply-header: Server: Apache | reply-header: X-Powered-By: PHP | reply-header: Cache-Control: public'
    - '/own | @from: 127.9.0.1'
    - '/own | User-Agent: A BadBot'
    - '/own | Referer: http://spam.test/'
    - 'POST /own | @body: 3000'
    - 'POST /limited | @body: 3000 | @times: 3'
    - '/own | Accept-Encoding: gzip | reply-size: 5000'
    - '/own | Accept-Encoding: gzip'
    - '/own | reply-size: 5000'
    - '/own | Accept-Encoding: gzip | reply-size: 5000 | reply-header: Content-Type: image/png'
    - http://global-tls.test/x
    - https://global-tls.test/x
  any-host:
    ingresses:
    - {enable-global-auth: false, paths: [ANY/any a, /app b]}
    - {enable-global-auth: false, paths: [], default: c}
    requests: ['http://unknown.test/any', 'http://unknown.test/other', /any, /app, 'https://unknown.test/any']
