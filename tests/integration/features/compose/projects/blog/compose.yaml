services:
  web:
    image: example/whoami
    container_name: my_blog
    restart: always
    environment: {WHOAMI_NAME: blog}
    networks: [default, proxy]

  db:
    image: example/whoami
    environment: {WHOAMI_NAME: db of blog}

networks:
  proxy:
    name: proxy_net
    external: true
