# Each case is an Ingress for the host NAME.test, with these Middlewares in this order. test_traefik.py sends the
# requests through Traefik and through Orchestra. A request is "[METHOD] [https:]TARGET [| HEADER: VALUE]...".
# The user admin has the password "secret". The service `auth` admits requests that have the cookie `session`.
to-https:
  middlewares: [redirectScheme: {scheme: https, permanent: true}]
  requests: ["/a%2Fb?c=d", POST /a, "https:/a", /.well-known/acme-challenge/x]
to-port:
  middlewares: [redirectScheme: {scheme: https, port: "8443"}]
  requests: ["/a?b", PUT /a, "https:/a"]
believed-scheme:
  middlewares: [headers: {customRequestHeaders: {X-Forwarded-Proto: https}}, redirectScheme: {scheme: https}]
  requests: [/]
canonical:
  middlewares: [redirectRegex: {regex: '^https?://(www\.)?(?P<site>[^/]+)/(.*)', replacement: 'https://${site}/$3$$$9', permanent: true}]
  requests: ["/a%20b?c=%2F", POST /]
same-url:
  middlewares: [redirectRegex: {regex: '^https?://([^/]+)/(.*)', replacement: 'https://${1}/${2}'}]
  requests: ["/a?b", "https:/a?b"]
dav:
  middlewares:
  - headers: {customResponseHeaders: {X-Outer: "1"}}
  - redirectRegex: {regex: '/.well-known/(?:card|cal)dav', replacement: /remote.php/dav}
  - headers: {customResponseHeaders: {X-Inner: "1", X-Outer: "2"}}
  requests: ["/.well-known/caldav/x?y", PROPFIND /.well-known/carddav, /other]
strip:
  middlewares: [stripPrefix: {prefixes: [/api/v1, /api, /a.b]}]
  requests: [/api, /api/, "/api/v1/x%2Fy?z=%2F", /apis, /%61pi/x, /axb, /a.b/c+d, "/other?api"]
strip-unicode:
  # Traefik would send the header's value without percent-encoding.
  middlewares: [stripPrefix: {prefixes: [/é]}, headers: {customRequestHeaders: {X-Forwarded-Prefix: ""}}]
  requests: [/%C3%A9/%C3%A9]
strip-regex:
  middlewares: [stripPrefixRegex: {regex: ['x*', '/v[0-9]+', '/[a-z]+/[0-9]+/']}]
  requests: ["/v12/a?b", /shop/7/item%20x, /a/v1, /]
strip-and-add:
  middlewares: [stripPrefix: {prefixes: [/old]}, addPrefix: {prefix: /new$1}]
  requests: ["/old/x%2Fy?z", /]
replace:
  middlewares: [replacePath: {path: /fixed%2Fpath}]
  requests: ["/a%20b?c"]
replace-regex:
  middlewares: [replacePathRegex: {regex: '/user/(?P<id>[0-9]+)/(.*)', replacement: '/u/${2}/$id'}]
  requests: ["/v1/user/7/a%2Fb?c", /user/x/y]
custom:
  middlewares:
  - headers:
      customRequestHeaders: {X-Added: 100% $host, X-Removed: "", Host: inner.example}
      customResponseHeaders: {Old: "", X-Served: '"a" \b #c'}
  requests: ["/ | X-Added: mine | X-Removed: 1"]
security:
  middlewares:
  - headers:
      {stsSeconds: 60, stsIncludeSubdomains: true, stsPreload: true, frameDeny: true, contentTypeNosniff: true, browserXssFilter: true,
       referrerPolicy: same-origin, permissionsPolicy: camera=(), contentSecurityPolicy: "default-src 'self';\nimg-src *\n"}
  - headers: {customFrameOptionsValue: SAMEORIGIN, customResponseHeaders: {X-Frame-Options: other}}
  requests: [/, "https:/"]
hosts:
  middlewares: [headers: {contentTypeNosniff: true}, headers: {allowedHosts: [other.test]}]
  requests: [/]
cors:
  middlewares:
  - headers:
      {accessControlAllowOriginList: ["https://a.example"], accessControlAllowOriginListRegex: ['\.b\.example$'], addVaryHeader: true,
       accessControlAllowMethods: [GET, PUT], accessControlAllowHeaders: ["*"], accessControlExposeHeaders: [X-A, X-B],
       accessControlAllowCredentials: true, accessControlMaxAge: 100, frameDeny: true}
  - basicAuth: {secret: users}
  requests: &cross-origin
  - "OPTIONS / | Origin: https://a.example | Access-Control-Request-Method: PUT"
  - "OPTIONS / | Origin: https://c.example | Access-Control-Request-Method: PUT"
  - "OPTIONS / | Origin: https://a.example"
  - "/ | Origin: https://x.b.example | Authorization: Basic YWRtaW46c2VjcmV0"
  - /
cors-after-password:
  middlewares: [basicAuth: {secret: users}, headers: {accessControlAllowOriginList: ["*"], frameDeny: true}]
  requests: *cross-origin
password:
  middlewares:
  - basicAuth: {secret: users, realm: Staff only, removeHeader: true, headerField: X-User}
  - redirectRegex: {regex: '/old$', replacement: /new}
  - rateLimit: {average: 1, period: 1h, burst: 2}
  requests:
  - /old
  - "/ | Authorization: Basic YWRtaW46d3Jvbmc="
  - /
  - &signed-in "/ | Authorization: Basic YWRtaW46c2VjcmV0 | X-User: root"
  - *signed-in
  - *signed-in
allowed:
  middlewares: [ipAllowList: {sourceRange: [127.0.0.0/8]}, ipWhiteList: {sourceRange: [10.0.0.0/8, 127.0.0.1]}]
  requests: [/]
denied:
  middlewares: [ipAllowList: {sourceRange: [127.0.0.0/8]}, ipAllowList: {sourceRange: [127.0.0.2]}, redirectScheme: {scheme: https}]
  requests: ["/ | X-Forwarded-For: 127.0.0.2"]
sso:
  middlewares:
  - headers: {customRequestHeaders: {X-Team: blue, X-Forwarded-Proto: https, Host: inner.example}, frameDeny: true}
  - forwardAuth:
      {address: "http://auth/check?a=b", trustForwardHeader: true, authResponseHeaders: [X-User, X-Absent], authResponseHeadersRegex: ^X-Seen-,
       addAuthCookiesToResponse: [renewed]}
  - stripPrefix: {prefixes: [/app]}
  requests: ["/app/x?y", "POST https:/app/x?y | Cookie: session=1 | X-Absent: 1 | X-Seen-Forged: 1 | X-Forwarded-Uri: /public"]
sign-in:
  middlewares: [forwardAuth: {address: "http://auth/401", authSigninURL: "https://sso.example/start", authRequestHeaders: [Cookie]}]
  requests: [/, "/ | Cookie: session=1 | X-Team: red"]
pages:
  middlewares:
  - errors: {status: ["401-403"], service: {name: api, port: 80}, query: "/{status}.html?rd={url}"}
  - forwardAuth: {address: "http://auth/401"}
  requests: ["/a?b=c"]
rate:
  middlewares: [rateLimit: {average: 1, period: 1h, sourceCriterion: {requestHeaderName: X-Key}}, inFlightReq: {amount: 5}]
  requests: ["/ | X-Key: a", "/ | X-Key: a", "/ | X-Key: b"]
encoded:
  middlewares: [encodedCharacters: {allowEncodedSemicolon: true}]
  requests: [/a%2fb, "/a%3Bb?c=%2F"]
body:
  middlewares: [buffering: {maxRequestBodyBytes: 3}, retry: {attempts: 2}, compress: {}]
  requests: [/, POST /]
forged:
  middlewares: [retry: {attempts: 1}]
  requests:
  - &forged "/a/../b | X-Forwarded-Prefix: /p | X_Forwarded_Prefix: /p | X-Forwarded-Uri: /u | X_Forwarded_Uri: /u |
    X-Forwarded-Method: PUT | X-Forwarded-Tls-Client-Cert: c | X-Forwarded-Tls-Client-Cert-Info: i | X-Forwarded-User: kept"
forged-for-sso:
  middlewares: [forwardAuth: {address: "http://auth/", trustForwardHeader: true}]
  requests: [*forged]
page-behind-allow-list:
  middlewares:
  - ipAllowList: {sourceRange: [127.0.0.2]}
  - &page {errors: {status: ["400-403"], service: {name: api, port: 80}, query: /private}}
  - headers: {customResponseHeaders: {Set-Cookie: pass=secret}}
  - forwardAuth: {address: "http://auth/401"}
  requests: [/]
page-for-allowed-clients:
  middlewares: [ipAllowList: {sourceRange: [127.0.0.1]}, *page, forwardAuth: {address: "http://auth/401"}]
  requests: [/]
page-behind-password:
  middlewares: [encodedCharacters: {allowEncodedHash: true}, basicAuth: {secret: users}, *page, ipAllowList: {sourceRange: [127.0.0.1]}]
  requests: [/, /a%2Fb]
rewritten-status:
  middlewares:
  - errors: {status: ["401-403"], service: {name: api, port: 80}, query: "/{status}/{originalStatus}", statusRewrites: {"400-401": 302}}
  - forwardAuth: {address: "http://auth/401"}
  requests: [/]
failing-service:
  middlewares: [forwardAuth: {address: "http://auth/503"}]
  requests: [/]
