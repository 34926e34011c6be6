# The start order, health checks, hooks, restart policies and stop signals.
files:
  record.sh: |
    # Notes each signal, and exits at any of them.
    for signal in TERM INT USR1; do trap "echo signal: $signal; exit 7" $signal; done
    echo started: "$(cat /order/* | xargs)"
    touch /tmp/ready
    while sleep 0.1; do :; done
  compose.yaml: |
    x-recorder: &recorder
      image: probe
      entrypoint: sh /record.sh
      volumes: ['./record.sh:/record.sh:ro', 'order:/order']
      healthcheck: {test: test -e /tmp/ready, interval: 0.3s, timeout: 60s, retries: 1000}
    services:
      first:
        <<: *recorder
        entrypoint: sh -c 'sleep 0.5; echo first >/order/1'
        healthcheck: {disable: true}
      default-signal:
        <<: *recorder
        restart: unless-stopped
        depends_on: {first: {condition: service_completed_successfully}}
        post_start: [{command: [sh, -c, 'echo "$$(id -u) $$PWD $$HOOK" >/tmp/hook'], user: redis, working_dir: /srv, environment: {HOOK: set}}]
        pre_stop: [{command: [sh, -c, 'echo hook: pre_stop >/proc/1/fd/1']}]
      image-signal:
        <<: *recorder
        image: settings
        depends_on: {default-signal: {condition: service_healthy}}
      own-signal: {<<: *recorder, init: true, stop_signal: SIGINT, depends_on: {first: {condition: service_completed_successfully}}}
      stubborn:
        image: probe
        command: [sh, -c, 'trap "echo signal: ignored" TERM; echo started; while sleep 0.1; do :; done']
        stop_grace_period: 1s
        healthcheck: {test: [CMD, 'false'], interval: 0.3s, retries: 1}
      retried:
        image: probe
        command: [sh, -c, 'echo run >>/runs; echo "runs: $$(wc -l </runs)"; exit 3']
        restart: on-failure:2
        profiles: [failing]
    volumes:
      order:
steps:
  up: |
    compose up -d
    await '[ $(states | grep -c healthy) = 4 ]'
    states
  hook: "inside default-signal 'until [ -s /tmp/hook ]; do sleep 0.1; done; echo post_start: $(cat /tmp/hook)'"
  retries: |
    compose up -d retried || true
    await 'logs retried | grep "runs: 3" && states retried | grep exited'
  stop: compose --profile failing stop; states
  logs: compose --profile failing logs --no-color
