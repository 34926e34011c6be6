services:
  web:
    image: nginx:alpine
    restart: always
    configs:
      - source: site
        target: /etc/nginx/conf.d/default.conf
    healthcheck:
      test: wget -q --spider http://127.0.0.1
      start_period: 5m
      start_interval: 200ms
    deploy:
      replicas: 2
      update_config:
        order: start-first
    x-orchestra:
      host: www.home.arpa

configs:
  site:
    content: |
      server { return 200 "${VERSION:-1} $$hostname"; }
