# What volumes start with, who shares them, and which commands they survive.
files:
  data/from-host: {text: host, mode: 0640, uid: 101, gid: 50}
  single.conf: {text: single, mode: 0600, uid: 999}
  compose.yaml: |
    services:
      owner:
        image: probe
        init: true
        command: sleep 1d
        environment: [VERSION]
        volumes:
        - named:/srv/seeded
        - {type: volume, source: bare, target: /home/work, volume: {nocopy: true}}
        - /anonymous
        - ./data:/data
        - ./created:/created
        - ./single.conf:/etc/single.conf:ro
        - memory:/memory
        - shared:/shared
      borrower: {image: probe, init: true, command: sleep 1d, volumes_from: ['owner:ro']}
      of-image: {image: settings, init: true, user: root, entrypoint: sleep 1d, environment: [VERSION], stop_signal: SIGTERM}
      replicas: {image: settings, init: true, user: root, entrypoint: sleep 1d, environment: [VERSION], stop_signal: SIGTERM, restart: always, scale: 2}
    volumes:
      named: {labels: {a: b}}
      bare: {driver: local}
      memory: {driver_opts: {type: tmpfs, device: tmpfs, o: size=1m}}
      shared: {name: shared-by-name}
  neighbor/compose.yaml: |
    name: volumes-neighbor
    services:
      reader: {image: probe, command: [sh, -c, 'for v in named shared data; do echo "$$v: $$(ls /$$v | xargs)"; done'], volumes: ['named:/named', 'shared:/shared', './data:/data']}
    volumes:
      named:
      shared: {name: shared-by-name, external: true}
  marks.sh: |
    compose exec -T owner sh -c 'for path in /srv/seeded /anonymous /data /shared /memory /tmp; do echo "$path: $(cat $path/mark)"; done'
    compose exec -T of-image sh -c 'echo "VOLUME of the image: $(cat /srv/seeded/mark)"'
steps:
  up: |
    compose up -d
    compose exec -T owner probe /srv/seeded /home/work /anonymous /data /data/from-host /created /etc/single.conf /memory |
      grep -E '^(file|entries of|content of|can write|mount|size of) /(srv|home|anonymous|data|created|etc/single|memory)'
    inside owner 'for path in /srv/seeded /anonymous /data /shared /memory /tmp; do echo kept >$path/mark; done'
    inside of-image 'echo kept >/srv/seeded/mark'
  volumes_from: compose exec -T borrower probe /srv/seeded /anonymous /data /memory | grep -E '^(entries of|can write) /(srv|anonymous|data|memory)'
  another project: cd neighbor; compose run --rm -T reader
  update: VERSION=2 compose up -d owner of-image; . marks.sh
  replicas: |
    for i in 1 2; do compose exec -T --index $i replicas sh -c "echo $i >/srv/seeded/mark"; done
    VERSION=2 compose up -d --scale replicas=3 replicas
    for i in 1 2 3; do echo "replica $i: $(compose exec -T --index $i replicas cat /srv/seeded/mark)"; done
  renew: VERSION=2 compose up -d -V --force-recreate owner of-image; . marks.sh
  down: |
    inside owner 'echo again >/anonymous/mark'
    compose down; compose up -d owner of-image; . marks.sh
  down -v: compose down -v; compose up -d owner of-image; . marks.sh
