services:
  web:
    image: example/notes
    init: true
    restart: unless-stopped
    ports:
      - "${WEB_PORT:-8001}:8000"
    environment:
      - PGHOST=db
      - PGUSER=${DB_USER}
      - PGDATABASE=postgres
      - PGCONNECT_TIMEOUT=2
      - DB_PASSWORD_FILE=/run/secrets/db_password
    secrets:
      - db_password
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:${POSTGRES_VERSION:?set it in .env}
    restart: always
    shm_size: 128mb
    command: -c max_connections=20
    environment:
      POSTGRES_USER: ${DB_USER}
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets:
      - db_password
    volumes:
      - db_data:/var/lib/postgresql/data
      - ./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h localhost -U $${POSTGRES_USER} -d postgres"]
      interval: 30s
      start_period: 5m
      start_interval: 300ms
    # The server stops slowly, so that a successor which started too early would meet it.
    pre_stop:
      - command: sleep 1
    stop_grace_period: 5m

volumes:
  db_data:

secrets:
  db_password:
    file: ./db_password.txt
