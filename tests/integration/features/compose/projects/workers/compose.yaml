# A worker counts its starts, and exits with the code that it gets from its queue.
x-worker: &worker
  image: redis:7
  init: true
  entrypoint: ["sh", "-ec"]
  command:
    - |
      echo "schema $$(redis-cli -h queue get schema)"
      redis-cli -h queue hincrby starts $$QUEUE 1 >/dev/null
      exit $$(redis-cli -h queue blpop $$QUEUE 0 | tail -n 1)
  depends_on:
    migrate:
      condition: service_completed_successfully

services:
  queue:
    image: redis:7
    restart: always
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      start_period: 5m
      start_interval: 200ms

  migrate:
    image: redis:7
    command: sh -c "sleep 0.5; redis-cli -e -h queue ${MIGRATION:-incr schema}"
    depends_on:
      queue:
        condition: service_healthy

  once:
    <<: *worker
    restart: "no"
    environment: [QUEUE=once]

  retrying:
    <<: *worker
    restart: on-failure
    environment: [QUEUE=retrying]

  forever:
    <<: *worker
    restart: always
    environment: [QUEUE=forever]
