services:
  web:
    image: built-site
    build:
      context: ./site
      target: production
      args:
        TITLE: ${TITLE:-My site}
    init: true
    restart: always
    ports: ["8007:8000"]

  # It has no `build`, and uses the image that is built for `web`.
  worker:
    image: built-site
    init: true
    command: sleep 1d
    depends_on: [web]
