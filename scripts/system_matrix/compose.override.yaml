# Adds a web service behind HTTPS to scripts/virtual/compose.yaml.
services:
  web:
    image: shop-postgres:1
    restart: unless-stopped
    init: true
    entrypoint: [sh, -ec]
    command:
      - |
        mkdir -p /tmp/www/cgi-bin && cd /tmp/www/cgi-bin
        page() { printf '#!/bin/sh\necho Content-Type: text/plain\necho\n%s 2>&1\n' "$$2" >"$$1"; chmod +x "$$1"; }
        page orders "$$(command -v psql) -h db -U postgres -Atc 'select item from orders'"
        page outside "wget -q -O - http://mirror.lan/greeting"
        exec httpd -f -p 8080 -h /tmp/www
    environment:
      PGPASSWORD: example
      PGCONNECT_TIMEOUT: 5
    ports: ["8080:8080"]
    x-orchestra: {host: shop.test, port: 8080}
