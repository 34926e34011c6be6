# What survives each command: the container's own files, its log and its state.
exhaustive: true
files:
  compose.yaml: |
    x-counter: &counter
      image: probe
      command:
      - sh
      - -c
      - >-
        trap 'echo signal: HUP' HUP; trap 'exit 5' TERM; echo >>/starts; echo "start: $$(wc -l </starts) $$VERSION";
        while sleep 0.1; do :; done
      environment: [VERSION]
    services:
      once: *counter
      always: {<<: *counter, restart: always}
      optional: {image: probe, init: true, command: sleep 1d, profiles: [more]}
  orphan.yaml: |
    services:
      orphan: {image: probe, init: true, command: sleep 1d}
  copied.txt: {text: "copied\n", mode: 0640, uid: 101}
  started.sh: |
    await "[ \$(logs | grep -c 'start: $1') = 2 ]"
    states
steps:
  create: compose create; states
  start: compose start; . started.sh 1
  stop: compose stop; states; logs
  start again: compose start; . started.sh 2
  restart: compose restart -t 60; . started.sh 3; logs
  unchanged: compose up -d; VERSION=2 compose up -d --no-recreate; logs
  pause: |
    compose pause; states
    inside once true || echo "exec: fails"
  unpause: compose unpause; states
  cp: |
    compose cp copied.txt once:/tmp/in
    inside once 'stat -c "inside: %a %u:%g" /tmp/in'
    compose cp once:/tmp/in out.txt
    cat out.txt
  signal: compose kill -s HUP once; await 'logs once | grep HUP'; states
  kill: compose kill; await '! states | grep running'; states
  up after kill: compose up -d; . started.sh 4
  rm: compose rm --stop --force once; states
  update: VERSION=2 compose up -d; . started.sh '1 2'; logs
  down: compose -f compose.yaml -f orphan.yaml up -d optional orphan; compose down; states optional; compose ps -aq | wc -l
  down with orphans: compose down --remove-orphans; compose ps -aq | wc -l
  down with the profile: compose --profile more down; states; logs
