# Passwords, external authentication, source ranges, rate limits, client certificates and CORS. See README.md.
scenarios:
  basic:
    ingresses:
    - {auth-type: basic, auth-secret: passwords, auth-realm: Members only}
    - {auth-type: basic, auth-secret: password-map, auth-secret-type: auth-map, paths: [/map b]}
    - {auth-type: basic, auth-secret: nothing, paths: [/no-secret c]}
    - {paths: [/public d]}
    requests:
    - /
    - '/ | @user: alice:secret'
    - '/ | @user: alice:wrong'
    - '/ | @user: Alice:secret'
    - '/ | @user: bob:a:b'
    - '/ | @user: alice'
    - '/ | Authorization: basic YWxpY2U6c2VjcmV0'
    - '/ | Authorization: Basic   YWxpY2U6c2VjcmV0'
    - '/ | Authorization: Basic !!!'
    - '/ | Authorization: Bearer token'
    - OPTIONS /
    - 'POST / | @body: 100 | @user: alice:secret'
    - /map
    - '/map | @user: alice:secret'
    - '/no-secret | @user: alice:secret'
    - '/public | @user: alice:secret'
    - /public/../x
    - /public/%2e%2e/x
    - /.well-known/acme-challenge/x
  basic-order:
    ingresses:
    - {auth-type: basic, auth-secret: passwords, tls: true, app-root: /home}
    - {auth-type: basic, auth-secret: passwords, permanent-redirect: 'https://new.test/', paths: [/moved a]}
    - {auth-type: basic, auth-secret: passwords, paths: [/empty empty, /dir/ a]}
    - {auth-type: basic, auth-secret: passwords, proxy-body-size: 1k, paths: [/small a]}
    requests: [/x, 'https:///x', 'https:///', 'https:///moved', 'https:///empty', 'https:///dir', 'POST https:///small | @body: 2000']
  ranges:
    ingresses:
    - {whitelist-source-range: '127.2.0.0/24, 127.3.0.1'}
    - {denylist-source-range: 127.2.0.1, paths: [/deny b]}
    - {allowlist-source-range: 127.2.0.0/16, denylist-source-range: 127.2.0.1, paths: [/both c]}
    - {whitelist-source-range: nonsense, paths: [/invalid d]}
    requests: [/, '/ | @from: 127.3.0.1', '/ | @from: 127.3.0.2', '/ | @from: 127.3.0.2 | X-Forwarded-For: 127.2.0.1', /deny,
      '/deny | @from: 127.3.0.1', /both, '/both | @from: 127.2.0.2', '/both | @from: 127.3.0.1', /invalid]
  satisfy:
    traefik: false
    ingresses:
    - {whitelist-source-range: 127.2.0.1, auth-type: basic, auth-secret: passwords, satisfy: any, paths: [/any a]}
    - {whitelist-source-range: 127.2.0.1, auth-type: basic, auth-secret: passwords, paths: [/all b]}
    - {auth-url: &auth 'http://auth.default.svc.cluster.local/verify', auth-type: basic, auth-secret: passwords, satisfy: any, paths: [/either c]}
    requests: [/any, '/any | @user: alice:wrong', '/any | @from: 127.3.0.1', '/any | @from: 127.3.0.1 | @user: alice:secret', /all,
      '/all | @from: 127.3.0.1', '/all | @from: 127.3.0.1 | @user: alice:secret', '/all | @user: alice:secret',
      '/either | auth-status: 401', '/either | auth-status: 403', /either, '/either | auth-status: 401 | @user: alice:secret']
  external:
    ingresses:
    - {auth-url: *auth, auth-response-headers: 'X-Auth-Request-User, X-Auth-Request-Email,Authorization'}
    - {auth-url: 'http://dead.default.svc.cluster.local/', paths: [/down b]}
    requests:
    - '/x?y=1 | Cookie: a=b | Accept: text/html'
    - 'POST /x | @body: 100 | Content-Type: text/plain'
    - 'POST /x | @body: 100 | @chunked'
    - HEAD /x
    - 'https:///x | @http2'
    - '/x | auth-header: X-Auth-Request-User: alice | auth-header: X-Other: 1'
    - '/x | X-Auth-Request-User: forged | Authorization: Bearer mine'
    - '/x | auth-header: X-Auth-Request-User: a | auth-header: X-Auth-Request-User: b'
    - '/x | X-Forwarded-For: 192.0.2.1 | X-Original-URL: forged'
    - '/x | auth-header: Set-Cookie: s=1 | reply-header: Set-Cookie: app=2'
    - '/x | auth-header: Set-Cookie: s=1 | reply-status: 404'
    - '/x | auth-status: 204'
    - '/x | auth-status: 401'
    - '/x | auth-status: 401 | auth-header: WWW-Authenticate: Bearer | auth-header: Set-Cookie: s=1'
    - '/x | auth-status: 403'
    - '/x | auth-status: 302 | auth-header: Location: /login'
    - '/x | auth-status: 404'
    - '/x | auth-status: 503'
    - '/x | auth-framing: chunked | auth-size: 20000'
    - '/x | @websocket'
    - /down
  external-options:
    ingresses:
    - {auth-url: 'http://auth.default.svc.cluster.local/v?host=$host&uri=$request_uri', paths: [/variables a]}
    - {auth-url: *auth, auth-method: POST, auth-request-redirect: /back, paths: [/method b]}
    - {auth-url: *auth, auth-proxy-set-headers: default/headers, auth-always-set-cookie: true, paths: [/headers c]}
    - {auth-url: *auth, auth-snippet: 'proxy_set_header X-Forwarded-Method $request_method; proxy_set_header X-Forwarded-Host $http_host;', paths: [/snippet d]}
    - {auth-url: *auth, auth-cache-key: $http_authorization, paths: [/cached e]}
    - {auth-url: 'http://auth.default.svc.cluster.local', paths: [/no-path a]}
    requests: ['/variables/a%20b?x=1', /method, /headers, '/headers | auth-header: Set-Cookie: s=1 | reply-status: 404',
      '/headers | auth-header: Set-Cookie: s=1 | auth-status: 401', 'PUT /snippet', '/cached | Authorization: one | @times: 3',
      '/cached | Authorization: two | auth-status: 401 | @times: 2', /no-path]
  sign-in:
    ingresses:
    - {auth-url: *auth, auth-signin: 'https://login.test/start'}
    - {auth-url: *auth, auth-signin: 'https://$host/oauth2/start?rd=$escaped_request_uri', paths: [/escaped b]}
    - {auth-url: *auth, auth-signin: 'https://login.test/?a=b', auth-signin-redirect-param: next, paths: [/param c]}
    - {auth-url: *auth, auth-signin: 'https://login.test/?rd=$scheme://$host$request_uri', paths: [/raw d]}
    requests: [/x, '/x/a%20b?y=1&z=%2F~*() | auth-status: 401', 'POST /x | auth-status: 401 | auth-header: Set-Cookie: s=1', '/x | auth-status: 403',
      '/x | reply-status: 401', '/escaped?a=b&c=d | auth-status: 401', '/param | auth-status: 401', '/raw?a=b | auth-status: 401',
      'https://sign-in.test:8443/x | auth-status: 401']
  rates:
    ingresses:
    - {limit-rpm: 1, paths: [/minute a, /shared b]}
    - {limit-rpm: 2, limit-burst-multiplier: 1, limit-whitelist: 127.3.0.0/24, paths: [/burst c]}
    - {limit-connections: 1, paths: [/connections d]}
    requests: ['/minute | @times: 8', /shared, '/minute | @from: 127.3.0.1', '/burst | @times: 5', '/burst | @times: 5 | @from: 127.3.0.1',
      '/connections | @times: 3']
  certificates:
    ingresses:
    - {tls: true, auth-tls-secret: default/ca, auth-tls-pass-certificate-to-upstream: true}
    - {paths: [/other b]}
    requests: ['https:///', 'https:/// | @certificate: alice', 'https:/// | @certificate: stranger', 'https:///other', /x,
      'https:/// | @certificate: alice | @http2 | ssl-client-subject-dn: forged', 'https:/// | @sni: ready.test',
      'https://ready.test/ | @sni: certificates.test | @certificate: alice', 'https:///other | @certificate: bob']
  certificates-optional:
    ingresses:
    - {tls: true, auth-tls-secret: default/ca, auth-tls-verify-client: optional, ssl-redirect: false}
    requests: ['https:/// | ssl-client-verify: SUCCESS | ssl-client-subject-dn: forged', 'https:/// | @certificate: bob',
      'https:/// | @certificate: stranger', '/ | ssl-client-verify: SUCCESS']
  certificates-any:
    ingresses:
    - {tls: true, auth-tls-secret: default/ca, auth-tls-verify-client: optional_no_ca}
    requests: ['https:///', 'https:/// | @certificate: stranger', 'https:/// | @certificate: bob']
  certificates-named:
    ingresses:
    - {tls: true, auth-tls-secret: default/ca, auth-tls-match-cn: CN=alice}
    - {paths: [error-page.test/ a], tls: [error-page.test], auth-tls-secret: default/ca, auth-tls-error-page: 'https://help.test/'}
    - {paths: [no-ca.test/ a], tls: [no-ca.test], auth-tls-secret: default/nothing}
    requests: ['https:/// | @certificate: alice', 'https:/// | @certificate: bob', 'https:///', 'https://error-page.test/',
      'https://error-page.test/ | @certificate: stranger', 'https://no-ca.test/ | @certificate: alice']
  cors:
    ingresses:
    - {enable-cors: true}
    - {enable-cors: true, auth-type: basic, auth-secret: passwords, paths: [/private b]}
    - {enable-cors: true, paths: [/empty empty]}
    - {enable-cors: true, whitelist-source-range: 192.0.2.1, paths: [/denied b]}
    requests: [/, '/ | Origin: https://x.test', OPTIONS /, 'OPTIONS / | Origin: https://x.test | Access-Control-Request-Method: PUT',
      '/ | Origin: https://x.test | reply-status: 500 | reply-header: Access-Control-Allow-Origin: https://own.test | reply-header: Vary: Accept',
      'OPTIONS /private | Origin: https://x.test', '/private | Origin: https://x.test', '/empty | Origin: https://x.test',
      'OPTIONS /denied | Origin: https://x.test', '/denied | Origin: https://x.test']
  cors-origins:
    ingresses:
    - enable-cors: true
      cors-allow-origin: 'https://one.test, http://two.test:8080,https://*.wild.test'
      cors-allow-methods: GET, PUT
      cors-allow-headers: X-One,X-Two
      cors-expose-headers: '*, X-Three'
      cors-allow-credentials: false
      cors-max-age: 60
    requests: [/, '/ | Origin: https://one.test', '/ | Origin: HTTPS://ONE.test', '/ | Origin: https://one.test.other.test', '/ | Origin: http://two.test:8080',
      '/ | Origin: http://two.test', '/ | Origin: https://a.wild.test', '/ | Origin: https://a.b.wild.test', '/ | Origin: null',
      'OPTIONS / | Origin: https://one.test', 'OPTIONS / | Origin: https://other.test', OPTIONS /,
      '/ | Origin: https://other.test | reply-header: Access-Control-Allow-Origin: *']
