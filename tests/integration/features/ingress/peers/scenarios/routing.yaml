# Which backend gets a request, with which path, and which requests are redirected. See README.md.
scenarios:
  path-types:
    ingresses:
    - paths: [/ a, /api b, /api/v1/ c, /exact d Exact, /text e ImplementationSpecific]
    requests: [/, /api, /api/, /api/x, /apix, /API, /api/v1, '/api/v1?x=1', /api/v1/, /api/v1/x, /api/v1x, /exact, /exact/,
      '/exact?x', /exactly, /text, /text-7, /text/x, /tex]
  no-root:
    ingresses:
    - paths: [/app a, /dir/ b Exact, /docs/ c ImplementationSpecific]
    requests: [/, /other, /app, /dir, /dir/, /dir/x, /docs, 'POST /docs?a=%20b', /docs/x, 'http://no-root.test:80/docs',
      'http://no-root.test:8080/docs', 'https:///docs']
  same-path:
    # Traefik picks either Ingress at random.
    traefik: false
    ingresses:
    - paths: [/x a, /y a Exact, /z a]
    - paths: [/x b, /y b, /z b Exact]
    requests: [/x, /x/1, /y, /y/1, /z, /z/1]
  named-ports:
    ingresses:
    - paths: ['/name a:http', '/number b:80', '/wrong c:81', /missing nothing, /empty empty, /dead dead, /half half]
    requests: [/name, /number, /wrong, /missing, /empty, /dead, '/half | @times: 4', 'POST /half | @body: 5 | @times: 4']
  hosts:
    ingresses:
    - paths: [/ a, '*.hosts.test/ b', one.hosts.test/only c]
    requests: ['http://HOSTS.Test/', 'http://hosts.test./', 'http://hosts.test:8080/', 'http://x.hosts.test/',
      'http://x.y.hosts.test/', 'http://x_y.hosts.test/', 'http://one.hosts.test/only', 'http://one.hosts.test/other',
      'http://unknown.test/', 'https://unknown.test/', 'http://127.0.0.9/', 'http://[::1]/']
  default-backend:
    ingresses:
    - {paths: [/app a], default: b}
    requests: [/app, /other, /]
  patterns:
    ingresses:
    - use-regex: true
      paths: ['/shop a ImplementationSpecific', '/.*\.css$ b ImplementationSpecific', '/item/[0-9]+$ c ImplementationSpecific',
        '/(?!admin)[a-z]+/x d ImplementationSpecific', '/n/\d{2,3}$ e ImplementationSpecific']
    requests: [/shop, /SHOPPING, /shop/a.css, '/shop/a.css?v=1', /item/12, /item/12x, /item/%31, /user/x, /admin/x, /n/12, /n/1, /]
  patterns-spread:
    ingresses:
    - paths: [/ a, /plain b, /exact c Exact]
    - {use-regex: true, paths: ['/r/.+ d ImplementationSpecific']}
    requests: [/plain, /plainer, /PLAIN/x, /exact, /exact/more, /r/1, /r/]
  rewrite-groups:
    ingresses:
    - {rewrite-target: /$2, paths: ['/app(/|$)(.*) a ImplementationSpecific']}
    requests: [/app, /app/, /app/x/y, '/app/x?q=1&r=%20', '/app/x?', /apple, /APP/X, /app/a%20b, /app/a%2Fb, /app/a%3Fb, /app/a%23b,
      /app/a%25b, /app/a+b, /app/a%2Bb, /app/%C3%A4, /app/ä, /app//x, /app/x/../y, /app/a;b=c, /app/a%0Ab, '/app/a%22%3C%3E%5B%5D%7B%7D',
      '/app/[a]{b}^`', '/app/a%26b%3Dc', 'POST /app/x | @body: 10']
  rewrite-plain:
    ingresses:
    - {rewrite-target: /, paths: [/old a]}
    - {rewrite-target: /same, paths: [/same b]}
    - {rewrite-target: /$1, paths: ['/grafana/?(.*) c']}
    requests: [/old, /old/x, '/older?x=1', /same/x, /grafana, /grafana/d/1, /grafanax]
  rewrite-query:
    ingresses:
    - {rewrite-target: '/show?id=$1', paths: ['/item/(.*) a ImplementationSpecific']}
    - {rewrite-target: '/drop/$1?', paths: ['/drop/(.*) b ImplementationSpecific']}
    requests: [/item/7, '/item/7?x=1', /item/a%20b, /item/a%26b, /item/a+b, '/item/a&b', '/drop/x?y=1']
  rewrite-to-url:
    ingresses:
    - {rewrite-target: 'https://other.test/$1', paths: ['/go/(.*) a ImplementationSpecific']}
    requests: [/go/x, '/go/x?y=1', /go/a%20b, /go/%C3%A4]
  forwarded-prefix:
    ingresses:
    - {rewrite-target: /$1, x-forwarded-prefix: /app, paths: ['/app/(.*) a ImplementationSpecific']}
    - {x-forwarded-prefix: /plain, paths: [/plain b]}
    requests: [/app/x, '/app/x | X-Forwarded-Prefix: /forged', /plain/x]
  app-root:
    ingresses:
    - {app-root: /home}
    requests: [/, '/?x=1', /home, //, 'POST /', 'http://app-root.test:8080/', 'https:///']
  app-root-tls:
    ingresses:
    - {app-root: /home, tls: true, paths: [/home a]}
    requests: [/, 'https:///', /home]
  redirects:
    ingresses:
    - {permanent-redirect: 'https://new.test/page', paths: [/permanent a]}
    - {permanent-redirect: 'https://new.test', permanent-redirect-code: 308, paths: [/code a]}
    - {temporal-redirect: 'http://new.test/t?a=b', paths: [/temporal a]}
    - {permanent-redirect: 'https://new.test/$request_uri', paths: [/variable a]}
    - {permanent-redirect: 'https://p.test', temporal-redirect: 'https://t.test', paths: [/both a]}
    - {permanent-redirect: 'https://new.test', permanent-redirect-code: 200, paths: [/bad-code a]}
    - {permanent-redirect: 'https://new.test', paths: [/no-service nothing]}
    requests: ['/permanent/x?y=1', 'POST /code', 'HEAD /code', '/temporal?c=d', '/variable/a%20b?x=1', /both, /bad-code, /no-service]
  to-https:
    ingresses:
    - {tls: true, paths: [/ a, /dir/ a]}
    - {ssl-redirect: false, paths: [/plain b]}
    - {paths: [/other c]}
    - {preserve-trailing-slash: true, paths: [/keep d]}
    requests: [/, /x, /x/, '/x/?q=a/', '/a%20b//c?d=%2F', 'POST /x | @body: 3', 'http://to-https.test:8080/x', 'http://TO-HTTPS.test/x', /plain, /other,
      /keep/, /dir, /.well-known/acme-challenge/x, 'https:///x', '/x | X-Forwarded-Proto: https']
  forced-https:
    ingresses:
    - {force-ssl-redirect: true}
    requests: [/x, 'https:///x', /.well-known/acme-challenge/x]
  redirect-and-https:
    ingresses:
    - {tls: true, permanent-redirect: 'https://new.test/', paths: [/moved a]}
    - {rewrite-target: /$1, paths: ['/app/(.*) b ImplementationSpecific']}
    requests: [/moved, 'https:///moved', /app/x, 'https:///app/x', /unmatched]
  www:
    ingresses:
    - {from-to-www-redirect: true}
    - {from-to-www-redirect: true, paths: [www.with-www.test/ b], tls: [www.with-www.test, with-www.test]}
    requests: ['http://www.www.test/', 'http://www.www.test/x/?y=1', 'http://www.www.test/x/', 'http://www.www.test:8080/x', 'http://with-www.test/x',
      'https://with-www.test/x']
  aliases:
    ingresses:
    - {server-alias: 'one.aliases.test, *.wild.aliases.test,taken.aliases.test', paths: [/ a]}
    - paths: [/more b, taken.aliases.test/ c]
    requests: ['http://one.aliases.test/', 'http://one.aliases.test/more', 'http://x.wild.aliases.test/',
      'http://x.y.wild.aliases.test/', 'http://taken.aliases.test/']
  encodings:
    ingresses:
    - paths: [/ a, /admin b, /a-b c]
    requests: [/%61dmin, //admin, /./admin, /x/../admin, /x/%2e%2e/admin, /admin/../x, /admin%2Fx, /admin/., /admin/.., /x/..%2Fadmin,
      /../admin, /admin;x, '/admin\x', /a%2Db, /%2561dmin, /x%00, /x%zz, /x%, /ä, /%E4, '/x?ä=%zz', '/x#fragment', '/admin#x', '/x??a',
      '/a b', '/x?a="<>"', '/ | @target: http://encodings.test/admin', '/ | @target: http://encodings.test', '/ | @target: admin',
      'OPTIONS / | @target: *']
