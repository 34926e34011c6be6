services:
  nginx:
    image: nginx:alpine
    restart: always
    ports: ["8005:80"]
    configs:
      - source: site
        target: /etc/nginx/conf.d/default.conf
    networks: [default, proxy_net]

  db:
    image: example/whoami
    environment: {WHOAMI_NAME: db of gateway}

configs:
  site:
    content: |
      server {
          resolver 127.0.0.11 valid=1s;
          location ~ ^/(.+) { proxy_pass http://$$1/; }
      }

networks:
  proxy_net:
    external: true
