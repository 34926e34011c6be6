# The output and the exit status of `run`, `exec`, `wait` and `up`.
exhaustive: true
files:
  extra/file: mounted
  compose.yaml: |
    services:
      app: {image: settings, init: true, entrypoint: '', command: sleep 1d, stop_signal: SIGTERM, environment: {OWN: service}}
      fails: {image: probe, command: [sh, -c, 'sleep 1; echo failing; exit 4'], profiles: [other]}
      silent: {image: probe, command: echo silent, attach: false, profiles: [other]}
steps:
  up: compose up -d; compose ps --services; compose config --services
  exec: |
    compose exec -T -u nginx -w /tmp -e OWN=flag app sh -c 'echo "settings: $(id -u):$(id -g) $PWD $OWN $KEPT $HOME"; echo hidden >&2; exit 3' || echo "status: $?"
    compose exec -T app no-such-program >/dev/null || echo "missing program: $?"
    compose exec -T fails true || echo "no container: $?"
  score: "inside app 'echo oom_score_adj: $(cat /proc/1/oom_score_adj)'"
  exec streams: printf 'a\0b\r\nno newline' | compose exec -T app cat | od -An -c
  exec -d: compose exec -d app touch /tmp/detached; await 'inside app "test -e /tmp/detached"'
  run: |
    compose run --rm -T -u nginx -w /tmp -e OWN=flag -v "$PWD/extra:/extra:ro" app \
      sh -c 'echo "settings: $(id -u):$(id -g) $PWD $OWN $KEPT $(cat /extra/file)"; echo hidden >&2; exit 3' || echo "status: $?"
    compose run --rm -T app no-such-program || echo "missing program: $?"
  run streams: printf 'a\0b\r\nno newline' | compose run --rm -T --entrypoint cat app | od -An -c
  exit code from: 'compose up --exit-code-from fails fails >/dev/null || echo "status: $?"'
  attach: compose up silent fails | grep '|' | sed 's/.*| //'
  # Docker's `wait` fails if the container has exited before it.
  wait: await 'compose start fails; compose wait fails; [ $? = 4 ]'
  unknown service: 'compose logs nothing || echo "status: $?"'
  after: states
