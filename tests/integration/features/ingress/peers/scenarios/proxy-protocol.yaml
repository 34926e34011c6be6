# Global settings for a cluster behind a TCP load balancer. See README.md.
settings: {use-proxy-protocol: true, proxy-real-ip-cidr: 127.2.0.0/16}
probe: 'https:/// | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 443'
scenarios:
  balanced:
    ingresses:
    - {whitelist-source-range: 192.0.2.1}
    - {force-ssl-redirect: true, paths: [/secure b]}
    requests:
    - '/ | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 80'
    - '/ | @proxy-protocol: 192.0.2.2 192.0.2.9 4711 80 | X-Forwarded-For: 192.0.2.1'
    - '/ | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 8080'
    - 'https:/// | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 443'
    - '/secure | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 80'
    - '/secure | @proxy-protocol: 192.0.2.1 192.0.2.9 4711 443'
    - /
