services:
  proxy:
    image: nginx:alpine
    restart: unless-stopped
    ports:
      - 127.0.0.1:8002:80
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on:
      - api_server
      - static_site

  api_server:
    image: example/whoami
    restart: unless-stopped
    environment:
      WHOAMI_NAME: api ${API_VERSION:-1}
      WHOAMI_PORT: 3000

  static_site:
    image: httpd:2.4
