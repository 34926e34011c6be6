services:
  proxy:
    image: example/whoami
    environment: {WHOAMI_NAME: proxy}
    ports: ["8004:80"]
    networks: [frontend]

  app:
    image: example/whoami
    container_name: tiers_app
    environment: {WHOAMI_NAME: app}
    networks:
      frontend:
        aliases: [api.example.test]
      backend:

  db:
    image: example/whoami
    hostname: primary
    environment: {WHOAMI_NAME: db}
    networks:
      backend:
        aliases: [database]

networks:
  frontend:
  backend:
    internal: true
