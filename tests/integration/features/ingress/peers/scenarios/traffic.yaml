# Sticky sessions, hashing, canaries, retries, error pages, mirrors and snippets. See README.md.
scenarios:
  round-robin:
    ingresses:
    - paths: [/ three]
    requests: ['/ | @times: 6']
  affinity:
    ingresses:
    - {affinity: cookie, paths: ['/app three']}
    requests: [/app, '/app | @cookies | @times: 6', 'https:///app', '/app | reply-header: Set-Cookie: own=1', '/app | reply-status: 500']
  affinity-options:
    ingresses:
    - {affinity: cookie, affinity-mode: persistent, session-cookie-name: route, session-cookie-path: /Path, session-cookie-max-age: 600,
       session-cookie-expires: 600, session-cookie-samesite: Strict, session-cookie-secure: true,
       session-cookie-domain: affinity-options.test, paths: [/ three]}
    requests: [/, '/ | @cookies | @times: 6', '/ | Cookie: route=unknown']
  hashing:
    ingresses:
    - {upstream-hash-by: $request_uri, paths: [/ three]}
    requests: ['/one | @times: 6', '/two?x | @times: 6']
  canary-header:
    ingresses:
    - {paths: [/ a, /main a]}
    - {canary: true, canary-by-header: x-canary, canary-by-cookie: beta, paths: [/ b]}
    requests: [/, '/ | x-canary: always', '/ | x-canary: never', '/ | x-canary: Always', '/ | Cookie: beta=always', '/ | Cookie: a=b; beta=always',
      '/ | x-canary: never | Cookie: beta=always', '/ | x-canary: other | Cookie: beta=always', '/main | x-canary: always']
  canary-value:
    ingresses:
    - {paths: [/value c, /pattern d], auth-type: basic, auth-secret: passwords}
    - {canary: true, canary-by-header: x-group, canary-by-header-value: test, paths: [/value b]}
    - {canary: true, canary-by-header: x-group, canary-by-header-pattern: 'te.t$', paths: [/pattern e]}
    - {canary: true, canary-weight: 100, paths: [/orphan a]}
    requests: ['/value | x-group: test', '/value | x-group: test | @user: alice:secret', '/value | x-group: always | @user: alice:secret',
      '/pattern | x-group: a text | @user: alice:secret', '/pattern | x-group: TEXT | @user: alice:secret', /orphan]
  canary-weight:
    ingresses:
    - {paths: ['/all a', '/none b', '/empty c']}
    - {canary: true, canary-weight: 200, canary-weight-total: 200, canary-by-header: x-canary, paths: ['/all d']}
    - {canary: true, canary-weight: 0, paths: ['/none e']}
    - {canary: true, canary-weight: 100, paths: ['/empty empty']}
    requests: ['/all | @times: 3', '/all | x-canary: never', '/none | @times: 3', /empty]
  canary-affinity:
    ingresses:
    - {affinity: cookie, rewrite-target: /$1, paths: ['/app/(.*) a ImplementationSpecific'], session-cookie-path: /app}
    - {canary: true, canary-by-header: x-canary, paths: ['/app/(.*) b ImplementationSpecific']}
    requests: ['/app/x | x-canary: always', '/app/x | @cookies', '/app/x | @cookies | x-canary: never']
  affinity-paths:
    ingresses:
    - {affinity: cookie, paths: [/ a, /docs/ b, /exact c Exact], server-alias: alias.affinity-paths.test}
    - {affinity: cookie, session-cookie-samesite: None, session-cookie-conditional-samesite-none: true, paths: [/old d]}
    requests: [/, /docs/x, /exact, 'http://alias.affinity-paths.test/', /old, '/old | User-Agent: Chrome/60.0']
  retries:
    ingresses:
    - {proxy-next-upstream: error timeout http_503, proxy-next-upstream-tries: 2, paths: [/status three]}
    - {paths: [/default three]}
    - {proxy-next-upstream: 'off', paths: [/off three]}
    requests: ['/status | reply-status: 503', 'POST /status | reply-status: 503 | @body: 3', '/status | reply-status: 502',
      '/default | reply-status: 503', '/off | reply-status: 503']
  error-pages:
    ingresses:
    - {custom-http-errors: '404,503,401,502', default-backend: errors, paths: [/app a, /empty empty, /dead dead]}
    - {custom-http-errors: 401, default-backend: errors, auth-type: basic, auth-secret: passwords, paths: [/private a]}
    - {custom-http-errors: 404, paths: [/no-backend a]}
    requests: [/app, '/app/x?y=1 | reply-status: 404 | Accept: application/json | Cookie: a=b', '/app | reply-status: 500',
      'POST /app | reply-status: 503 | @body: 10', 'HEAD /app | reply-status: 404',
      '/app | reply-status: 401 | reply-header: WWW-Authenticate: Bearer | reply-header: X-Own: 1', '/empty/x?y=1', /dead, /private,
      '/no-backend | reply-status: 404']
  fallback:
    ingresses:
    - {default-backend: errors, paths: [/empty empty, /app a]}
    requests: ['/empty/x?y=1 | Accept: text/html', 'POST /empty | @body: 5', '/app | reply-status: 404', /unmatched]
  mirrors:
    traefik: false
    ingresses:
    - {mirror-target: 'http://mirror.default.svc.cluster.local$request_uri', paths: [/copy a]}
    - {mirror-target: 'http://mirror.default.svc.cluster.local/fixed', mirror-request-body: 'off', mirror-host: copy.test, paths: [/fixed a]}
    requests: ['/copy/x?y=1 | Cookie: a=b | @mirrored', 'POST /copy | @body: 100 | @mirrored', '/fixed?y=1 | @mirrored']
  snippets:
    ingresses:
    - paths: [/ a]
      configuration-snippet: |
        more_set_headers "X-Frame-Options: DENY";
        more_clear_headers X-Powered-By;
        add_header X-Cache $host;
        proxy_set_header X-Script-Name /app;
        if ($http_user_agent ~* bot) { return 403; }
        rewrite ^/old/(.*)$ /new/$1 permanent;
      server-snippet: |
        location = /robots.txt { return 200 "none"; }
        location ~* ^/private { deny all; }
        location = /.well-known/carddav { return 301 $scheme://$host/remote.php/dav; }
    requests: ['/ | reply-header: X-Powered-By: PHP', '/ | reply-status: 404 | X-Script-Name: forged', '/ | User-Agent: Bot', '/old/a%20b?x=1',
      /robots.txt, /PRIVATE/x, /.well-known/carddav, 'https:///', 'https:///robots.txt', 'https:///old/x']
