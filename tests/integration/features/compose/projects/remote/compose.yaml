services:
  web:
    image: nginx:alpine
    restart: always
    ports: ["8011:80"]
    volumes:
      - ./conf.d:/etc/nginx/conf.d:ro
    depends_on: [api]
    x-orchestra: {node: a}

  api:
    image: example/whoami
    restart: always
    environment: {WHOAMI_NAME: api}
    x-orchestra: {node: b}

  redis:
    image: redis:7
    restart: always
    command: --appendonly yes
    volumes:
      - ./data:/data
    secrets: [key]

secrets:
  key: {file: key}
