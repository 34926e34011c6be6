services:
  db:
    image: example/whoami
    init: true
    restart: always
    command: sh -c 'sleep 1; echo -n db > /tmp/index.html; exec httpd -f -h /tmp'
    healthcheck:
      test: wget -q --spider http://127.0.0.1
      start_period: 5m
      start_interval: 200ms

  # It exits permanently if it starts before its database.
  app:
    image: example/whoami
    init: true
    command: sh -ec 'wget -qO /tmp/index.html db; echo connected; exec httpd -f -h /tmp'
    depends_on:
      db:
        condition: service_healthy

  proxy:
    image: nginx:alpine
    restart: always
    ports: ["8014:80"]
    configs:
      - source: site
        target: /etc/nginx/conf.d/default.conf
    depends_on: [app]

configs:
  site:
    content: |
      server { location / { proxy_pass http://app; } }
