name: notes
services:
  store:
    image: box:1
    command: [sleep, infinity]
    restart: always
    stop_grace_period: 1s
    environment: {STORE_PASSWORD: "${STORE_PASSWORD}"}
    volumes: [pages:/pages, uploads:/uploads]
  web:
    image: box:1
    command: [python3, -m, http.server, "8000", --directory, /pages]
    restart: always
    stop_grace_period: 1s
    depends_on: [store]
    ports: ["8088:8000"]
    volumes: [pages:/pages:ro]
volumes:
  pages:
  uploads:
    x-orchestra: {size: 10m}
