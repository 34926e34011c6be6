# Global settings for a cluster behind another HTTP proxy. See README.md.
settings: {use-forwarded-headers: true, compute-full-forwarded-for: true, proxy-real-ip-cidr: '127.2.0.0/16,10.0.0.0/8'}
scenarios:
  forwarded:
    ingresses: [{}]
    requests:
    - /
    - '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https | X-Forwarded-Host: public.test | X-Forwarded-Port: 8443'
    - '/ | X-Forwarded-Proto: https'
    - 'https:/// | X-Forwarded-Proto: http'
    - '/ | X-Forwarded-Host: one.test, two.test'
    - '/ | X-Forwarded-For: 192.0.2.1, 192.0.2.2, 10.0.0.1'
    - '/ | X-Forwarded-For: 10.0.0.2,10.0.0.1'
    - '/ | X-Forwarded-For: 192.0.2.1 | X-Forwarded-For: 10.0.0.1'
    - '/ | X-Forwarded-For: 2001:db8::1'
    - '/ | X-Forwarded-For: 192.0.2.1:4711'
    - '/ | X-Forwarded-For: unknown'
    - '/ | @from: 127.3.0.1 | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https'
  forwarded-redirects:
    ingresses:
    - {force-ssl-redirect: true, from-to-www-redirect: true, paths: [/ a, /dir/ b]}
    - {app-root: /home, paths: [forwarded-root.test/ a]}
    requests: [/x, '/x | X-Forwarded-Proto: https', '/x | X-Forwarded-Host: public.test:8080', 'https:///x | X-Forwarded-Proto: http',
      'http://www.forwarded-redirects.test/x | X-Forwarded-Proto: https', '/dir | X-Forwarded-Proto: https',
      'http://forwarded-root.test/ | X-Forwarded-Proto: https']
  forwarded-access:
    ingresses:
    - {whitelist-source-range: 192.0.2.0/24}
    - {auth-url: 'http://auth.default.svc.cluster.local/', auth-signin: 'https://login.test/', paths: [/auth b]}
    - {limit-rpm: 1, limit-burst-multiplier: 1, paths: [/limited c]}
    requests: [/, '/ | X-Forwarded-For: 192.0.2.1', '/ | X-Forwarded-For: 192.0.2.1, 198.51.100.1', '/ | X-Forwarded-For: 192.0.2.1 | @from: 127.3.0.1',
      '/auth | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: https', '/auth | X-Forwarded-Proto: https | X-Forwarded-Host: public.test | auth-status: 401',
      '/limited | X-Forwarded-For: 192.0.2.1 | @times: 3', '/limited | X-Forwarded-For: 192.0.2.2']
