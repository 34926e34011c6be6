# The streams, signals and flags of `run` and `exec`.
exhaustive: true
files:
  site/page: {text: live}
  draft/page: {text: draft}
  compose.yaml: |
    services:
      web:
        image: probe
        init: true
        command: httpd -f -p 80 -h /site
        ports: ['${PORT}:80']
        volumes: ['./site:/site', 'cache:/cache', /scratch]
        networks: {default: {aliases: [www]}}
      tool: {image: probe}
    volumes: {cache: {}, spare: {}}
steps:
  up: compose up -d web >/dev/null; compose exec -T web touch /cache/kept /scratch/private
  streams: |
    compose run --rm -T tool sh -c 'echo remark >&2; printf payload; exit 3' 2>errors || echo " $?"
    grep -x remark errors
  mounts: |
    compose run --rm -T -v ./draft:/site:ro -v cache:/again -v spare:/spare web sh -c 'cat /site/page; ls /again /scratch /spare'
    cd draft; compose run --rm -T -v ./:/here tool ls /here
  closed pipe: |
    compose run --rm -T web sh -c 'head -c 5000000 /dev/zero && touch /cache/run' 2>errors | head -c 1 >/dev/null || true
    compose exec -T web sh -c 'head -c 5000000 /dev/zero && touch /cache/exec' | head -c 1 >/dev/null || true
    compose exec -T web sh -c 'until [ -e /cache/run -a -e /cache/exec ]; do sleep 0.1; done; echo both have finished'
  signal: |
    $COMPOSE run --rm -T -v ./draft:/draft tool sh -c 'trap "echo caught; exit 7" TERM; echo ready; sleep 1d & wait' >said &
    until grep -q ready said; do sleep 0.1; done
    kill $!; wait $! || echo "$?"
    grep caught said
  detached: |
    compose exec -d web sh -c 'seq 100000 && touch /cache/detached'
    compose exec -T web sh -c 'until [ -e /cache/detached ]; do sleep 0.1; done; echo finished'
    compose exec -d web no-such-program || echo "$?"
  ports and names: |
    compose stop web
    compose run -d --rm --service-ports --use-aliases -v ./draft:/site web >/dev/null
    until busybox wget -qO- 127.0.0.1:$PORT/page; do sleep 0.1; done
    compose run --rm -T tool sh -c 'for name in web www; do until wget -qO- $name/page; do sleep 0.1; done; done'
  down: compose down -v --remove-orphans; compose ps -aq
