"""Compose projects that together use every key and every rule of loading.

tests/integration/features/compose/test_loader.py compares their models with those of Docker Compose, and checks that it
refuses those in REFUSED. The first-tier tests use the same projects.
"""

from dataclasses import dataclass, field
from textwrap import dedent

from orchestra.features.compose.loading import MemoryReader, load_project
from orchestra.features.compose.project import Project


@dataclass(frozen=True)
class Example:
    # The text of each file, by its path below the working directory.
    texts: dict[str, str]
    # Further arguments of `load_project`.
    options: dict = field(default_factory=dict)

    @property
    def files(self) -> dict[str, bytes]:
        return {name: dedent(text).removeprefix("\n").encode() for name, text in self.texts.items()}

    def load(self, **changes) -> Project:
        options = {"environment": {}, **self.options, **changes}
        options["environment"] = {"HOME": "/home/user", **options["environment"]}
        return load_project(reader=MemoryReader(self.files, "/srv/shop"), **options)


def single(text: str, **options) -> Example:
    return Example({"compose.yaml": text}, options)


def service(settings: str) -> Example:
    """Returns a project with one service, `web`, whose settings begin on line 4."""
    indented = "".join(f"    {line}\n" for line in dedent(settings).strip().split("\n"))
    return single(f"services:\n  web:\n    image: nginx\n{indented}")


EVERY_KEY = r"""
version: "3.9"
name: Every.Key
x-top: {list: [1, 2.5, true, null, text], since: 2024-01-31}
services:
  web:
    image: nginx
    x-note: {a: 1}
    annotations: [a=1, b]
    attach: false
    blkio_config:
      weight: 250
      weight_device: [{path: /dev/vdb, weight: 600}]
      device_read_bps: [{path: /dev/vdb, rate: 8mb}]
      device_read_iops: [{path: /dev/vdb, rate: 90}]
      device_write_bps: [{path: /dev/vdb, rate: 640k}]
      device_write_iops: [{path: /dev/vdb, rate: 45}]
    cap_add: [NET_ADMIN, NET_ADMIN, SYS_TIME]
    cap_drop: [ALL]
    cgroup: private
    cgroup_parent: slice
    command: serve --title "two words" 'it''s' a\ b "" $$(date +%s) "tab\there"
    configs: [inline, {source: from_file, target: /etc/a, uid: "1", gid: "2", mode: 0440}, {source: from_variable, mode: "644"}]
    container_name: the_web
    cpu_count: 2
    cpu_percent: 50
    cpu_period: "100000"
    cpu_quota: 50000
    cpu_rt_period: 1000
    cpu_rt_runtime: 400
    cpu_shares: 512
    cpus: 0.1
    cpuset: 0-3
    credential_spec: {file: spec.json}
    depends_on:
      db: {condition: service_healthy, restart: true}
      job: {condition: service_completed_successfully, required: "false"}
    develop:
      watch:
        - {path: ./src, action: sync, target: /src, ignore: "*.tmp", include: ["*.py"], initial_sync: true}
        - {path: conf, action: sync+exec, target: /conf, exec: {command: kill -HUP 1}}
    device_cgroup_rules: ["c 189:* rwm"]
    devices: [/dev/dri, "/dev/ttyUSB0:/dev/zigbee", "/dev/sda:/dev/xvda:r", {source: /dev/a, target: /dev/b}]
    dns: 192.0.2.53
    dns_opt: [use-vc]
    dns_search: [a.example, b.example]
    domainname: example
    entrypoint: []
    environment: {TEXT: a, NUMBER: 1.10, OCTAL: 0755, LARGE: 12345678.0, WORD: no, YES: true, SSH: 22:22, DAY: 2024-01-31, UNSET: null, HOME: null, EMPTY: ""}
    expose: [80, "80", 53/udp, 8000-8010]
    external_links: ["other:alias"]
    extra_hosts: ["b:192.0.2.1", "a=[::1]", "c=192.0.2.2,192.0.2.3", "host.docker.internal:host-gateway"]
    gpus: all
    group_add: [video, 44]
    healthcheck: {test: curl -f localhost || exit 1, interval: 90s, timeout: 1.5s, retries: 0, start_period: 1d, start_interval: 500ms}
    hostname: www
    init: "yes"
    ipc: shareable
    isolation: default
    labels: [a=b=c, flag]
    links: ["cache:redis"]
    logging: {driver: json-file, options: {max-size: 10m, max-file: 3}}
    mac_address: 02:42:ac:11:00:02
    mem_limit: 1.5GB
    mem_reservation: 64 MiB
    mem_swappiness: 10
    memswap_limit: -1
    models: [small]
    networks:
      front:
      back: {aliases: [a, b], ipv4_address: 172.28.0.5, ipv6_address: "fd00::5", link_local_ips: [169.254.0.1], mac_address: "02:42:ac:11:00:03", priority: 10, gw_priority: 1, interface_name: eth7, driver_opts: {a: 1}}
    oom_kill_disable: true
    oom_score_adj: -500
    pids_limit: -1
    platform: linux/arm64
    ports:
      - 3000
      - 22:22
      - 8098-8101:98-101/UDP
      - 9000-9010:9000
      - 127.0.0.1::5000
      - "[::1]:6001:6001"
      - ::1:6002:6002
      - {name: web, target: "80", published: 8080, host_ip: 127.0.0.1, app_protocol: http, mode: host}
    post_start: [{command: ./ready.sh now, user: root, privileged: true, working_dir: /, environment: [A=1]}]
    pre_start: [{command: [migrate], per_replica: true}, {image: busybox}]
    pre_stop: [{command: [drain]}]
    privileged: false
    pull_policy: if_not_present
    read_only: true
    restart: no
    runtime: runc
    secrets: [password, {source: token, target: api_token, mode: 0o400}]
    security_opt: [no-new-privileges:true]
    shm_size: 268435456
    stdin_open: true
    stop_grace_period: 0s
    stop_signal: SIGINT
    storage_opt: {size: 20G}
    sysctls: [net.core.somaxconn=1024]
    tmpfs: /run:size=1m
    tty: true
    ulimits: {nproc: "65535", core: 0, nofile: {soft: 0, hard: 40000}}
    use_api_socket: true
    user: 1000:1000
    userns_mode: host
    uts: host
    volumes:
      - /anonymous/
      - data:/data:nocopy,ro
      - ./html/:/html:ro,z
      - ../shared:/shared:rshared,cached
      - ~/photos:/photos
      - /etc//localtime:/etc/localtime
      - C:\Users\me:/windows
      - ./old:/replaced
      - ./new:/replaced
      - {type: bind, source: conf, target: /conf/, consistency: cached, bind: {create_host_path: false, recursive: readonly}}
      - {type: volume, source: bound, target: /bound, volume: {subpath: a, labels: [a=1]}, x-note: 1}
      - {type: volume, source: old_style, target: /old}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1g, mode: 01777}}
      - {type: image, source: busybox, target: /tools, image: {subpath: bin}}
    volumes_from: ["db:ro", "container:outside"]
    working_dir: /srv
  db:
    build: ./db
    healthcheck: {test: [CMD, pg_isready], disable: false}
    extra_hosts: {a: 192.0.2.1, b: [192.0.2.2, "::2"]}
    gpus: [{driver: nvidia, device_ids: ["0"], capabilities: [gpu], options: {a: 1}}]
    deploy:
      mode: replicated
      replicas: 0
      endpoint_mode: dnsrr
      labels: {a: null}
      update_config: {parallelism: 0, delay: 0s, failure_action: rollback, monitor: 1h, max_failure_ratio: 0.3, order: start-first}
      rollback_config: {}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
      placement: {constraints: [node.role==manager], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 1}
      resources:
        limits: {cpus: "0.50", memory: 50M, pids: 10}
        reservations:
          cpus: 1
          memory: 20M
          devices: [{capabilities: [gpu]}, {capabilities: [tpu], count: 2}]
          generic_resources: [{discrete_resource_spec: {kind: ssd, value: 2}}]
  job:
    network_mode: service:db
    pid: service:db
    command: ""
    scale: 2
    deploy: {mode: replicated}
    build:
      dockerfile_inline: FROM scratch
      args: [A=1, HOME, UNSET]
      additional_contexts: [base=service:db, files=./files, image=docker-image://busybox]
      cache_from: [a]
      cache_to: [b]
      entitlements: [network.host]
      extra_hosts: [a=192.0.2.1]
      isolation: default
      labels: [a=1]
      network: host
      no_cache: true
      no_cache_filter: stage
      platforms: [linux/amd64]
      privileged: true
      provenance: false
      pull: true
      sbom: generator=x
      secrets: [token]
      shm_size: 2g
      ssh: [default]
      tags: [a:1]
      target: final
      ulimits: {nofile: 1024}
  cache:
    provider: {type: cloud, options: {size: 1, zones: [a, b]}}
    deploy:
networks:
  front: {external: true}
  back:
    name: backend
    driver: bridge
    driver_opts: {mtu: 1400}
    attachable: true
    internal: true
    enable_ipv4: false
    enable_ipv6: true
    labels: [a=1]
    ipam: {driver: default, options: {a: b}, config: [{subnet: 172.28.0.0/16, gateway: 172.28.0.1, ip_range: 172.28.5.0/24, aux_addresses: {a: 172.28.1.5}}]}
  unused:
volumes:
  data:
  bound: {driver: local, driver_opts: {type: none, o: bind, device: ./bound}, labels: {a: 1}, x-note: 1}
  old_style: {external: {name: elsewhere}}
  unused:
secrets:
  password: {file: ./password.txt}
  token: {environment: HOME}
configs:
  inline: {content: "price: $$5\nhome: $HOME\n"}
  from_file: {file: ~/a.conf, template_driver: golang}
  from_variable: {environment: HOME, name: named}
models:
  small: {model: ai/smollm2, context_size: 1024, runtime_flags: [--verbose]}
"""

PROJECTS = {
    "every_key": single(EVERY_KEY),
    "variables": Example(
        {
            "compose.yaml": r"""
                name: ${NAME:-fallback}
                x-shared: &shared.settings
                  image: app:${TAG}
                  environment: &variables
                    PLAIN: $SET and ${SET}, $$SET, $UNSET, 5$ $1
                    DEFAULTS: ${UNSET:-a}|${EMPTY:-b}|${UNSET-c}|${EMPTY-d}|${SET:-e}
                    ALTERNATIVES: ${SET:+a}|${EMPTY:+b}|${EMPTY+c}|${UNSET+d}
                    REQUIRED: ${SET:?is needed}${EMPTY?is needed}
                    NESTED: ${UNSET:-${EMPTY:-${SET}}/x} ${UNSET:-{"a":1}} ${SET:-${UNSET:?unused}} ${UNSET:-{}}
                    $SET: keys stay as they are
                    PLACE: $COMPOSE_PROJECT_NAME $PWD
                services:
                  web:
                    <<: *shared.settings
                    dns: ${UNSET:-}
                    environment:
                      <<: [*variables, {PLAIN: loses, OTHER: wins}]
                      FROM_FILE: overridden
                      SHADOWED:
                      SET:
                    env_file: [app.env, {path: missing.env, required: false}, {path: raw.env, format: raw}]
                    label_file: [labels.txt, more-labels.txt]
                    labels: {b: written}
            """,
            ".env": "NAME=Shop\nTAG=from-file\nSET=value\nEMPTY=\nDERIVED=${TAG}-${SET}\n",
            "app.env": r"""
                # A comment.
                export EXPORTED=1
                  SPACED = a b  # comment
                HASH=a#b
                COLON: value
                SINGLE='$SET \n it\'s' # comment
                DOUBLE="$SET \$SET \"q\" \t\\ \d \0101"
                LINES="one
                two"
                REFERENCES=$EXPORTED $DERIVED $FROM_FILE
                FROM_FILE=loses
                SHADOWED=loses too
                TAG
                UNSET
                dotted.name-1[0]=x
            """,
            "raw.env": '# A comment.\nRAW="$SET" # all of it \nDERIVED\n',
            "labels.txt": "a=1\nb=2\n",
            "more-labels.txt": "c=${a}0\n",
        },
        {"environment": {"TAG": "from-shell"}},
    ),
    "overrides": Example(
        {
            "docker-compose.yml": """
                services:
                  web:
                    image: nginx
                    build: .
                    command: [a, b]
                    entrypoint: a
                    environment: {A: 1, B: 2, C: 3, D: 4}
                    labels: [a=1]
                    ports: ["80:80", "443:443"]
                    volumes: [./a:/a, ./b:/b]
                    devices: [/dev/a:/dev/x]
                    dns: 192.0.2.1
                    cap_add: [A]
                    security_opt: [a]
                    extra_hosts: [a=192.0.2.1]
                    expose: [1]
                    healthcheck: {test: [CMD, a], interval: 1s}
                    logging: {driver: syslog, options: {a: 1}}
                    ulimits: {a: 1, b: {soft: 1, hard: 2}}
                    depends_on: {db: {condition: service_healthy, required: false}}
                    networks: [a]
                    user: root
                  db: {image: postgres, logging: {options: {a: 1}}}
                  gone: {image: busybox}
                networks:
                  a: {ipam: {config: [{subnet: 10.1.0.0/16, gateway: 10.1.0.1}]}}
            """,
            "docker-compose.override.yml": """
                services:
                  web:
                    build: {target: dev}
                    command: c
                    entrypoint:
                    environment: {B: two, C: null, D: !reset null}
                    labels: {b: 2}
                    ports: ["80:80", "8080:80"]
                    volumes: [./other:/a:ro, ./replaced:/b, ./b:/b, ./c:/c]
                    devices: [/dev/b:/dev/x]
                    dns: [192.0.2.2]
                    cap_add: !override [B]
                    security_opt: [a, b]
                    extra_hosts: {a: 192.0.2.2}
                    expose: !reset []
                    healthcheck: {test: [CMD, b]}
                    logging: {driver: local}
                    ulimits: {a: {soft: 3, hard: 4}, b: {soft: 2}}
                    depends_on: {db: {restart: true}}
                    networks: {a: {aliases: [www]}, default: null}
                    user:
                  db: {logging: {driver: local, options: {b: 2}}}
                  gone: !reset
                ---
                name: second-document
                networks:
                  a: {ipam: {config: [{subnet: 10.1.0.0/16, ip_range: 10.1.1.0/24}, {subnet: 10.2.0.0/16}]}}
            """,
        }
    ),
    "extends_and_include": Example(
        {
            "compose.yaml": """
                include:
                  - db/compose.yaml
                  - path: [tools/a.yaml, tools/b.yaml]
                    project_directory: elsewhere
                    env_file: tools/tools.env
                services:
                  web:
                    extends: {file: common/base.yaml, service: app}
                    environment: [B=web]
                    ports: !override ["81:80"]
                  worker:
                    extends: web
                    ports: !reset []
                    volumes: [./jobs:/code]
                  db:
                    environment: {ADDED: 1}
            """,
            ".env": "SHARED=main\n",
            "common/base.yaml": """
                services:
                  app:
                    extends: {file: deeper/root.yaml, service: root}
                    environment: {A: $SHARED, B: base}
                    ports: ["80:80"]
                    env_file: base.env
                  invalid: {unknown: key}
            """,
            "common/base.env": "FROM_BASE=1\n",
            "common/deeper/root.yaml": "services: {root: {build: {dockerfile: Other}, volumes: [./code:/code]}}",
            "db/compose.yaml": """
                name: ignored
                include: [../tools/shared.yaml]
                services:
                  db: {build: {}, environment: [SHARED, OWN], volumes: [data:/data, ./init:/init], secrets: [password]}
                volumes: {data: {}}
                secrets: {password: {environment: OWN}}
            """,
            "db/.env": "SHARED=db\nOWN=db\n",
            "tools/a.yaml": "services: {tool: {image: 'tool:$VERSION', volumes: [./work:/work]}}",
            "tools/b.yaml": "services: {tool: {tty: true}}",
            "tools/shared.yaml": "services: {shared: {image: busybox, ports: [1]}}",
            "elsewhere/README": "Docker Compose needs this directory to exist.",
            "tools/tools.env": "VERSION=7\n",
        }
    ),
    "settings_in_dotenv": Example(
        {
            ".env": "COMPOSE_FILE=deploy/a.yaml,deploy/b.yaml\nCOMPOSE_PATH_SEPARATOR=,\nCOMPOSE_PROFILES=x, y\nA=outer\n",
            "deploy/.env": "COMPOSE_PROJECT_NAME=named\nA=inner\nB=inner\n",
            "deploy/a.yaml": "name: loses\nservices: {a: {image: $A$B, profiles: [y], volumes: [.:/here]}}",
            "deploy/b.yaml": "services: {b: {profiles: [z], env_file: missing.env}}",
        }
    ),
    "selected_services": Example(
        {
            "app/stack.yml": """
                services:
                  web: {image: $IMAGE, volumes: [data:/data]}
                  db: {image: postgres, volumes: [./db:/db]}
                  metrics: {image: exporter, profiles: [monitoring]}
                  backup:
                    image: $IMAGE
                    profiles: [tools]
                    depends_on: {db: {condition: service_started}, metrics: {condition: service_started, required: false}}
                  shell: {image: busybox, profiles: [tools]}
                volumes: {data: {}}
            """,
            "app/.env": "IMAGE=unused\n",
            "one.env": "IMAGE=one\n",
            "two.env": "IMAGE=${IMAGE}-two\n",
        },
        {
            "files": ("app/stack.yml",),
            "env_files": ("one.env", "two.env"),
            "services": ("backup",),
            "name": "given",
            "project_directory": "state",
        },
    ),
}

# Projects that Docker Compose refuses too, each with Orchestra's message.
REFUSED = [
    (service("port: [80]"), 'compose.yaml:4: services.web.port: unknown key, did you mean "ports"?'),
    (service("user: 1000"), "compose.yaml:4: services.web.user: must be a string: put it in quotes"),
    (service("ports: 80:80"), 'compose.yaml:4: services.web.ports: must be a list whose entries begin with "- ", not "80:80"'),
    (service("volumes:"), 'compose.yaml:4: services.web.volumes: is empty, but must be a list whose entries begin with "- "'),
    (service("tty: maybe"), 'compose.yaml:4: services.web.tty: must be true or false, not "maybe"'),
    (service("cgroup: none"), 'compose.yaml:4: services.web.cgroup: must be host or private, not "none"'),
    (service("scale: -1"), "compose.yaml:4: services.web.scale: must be at least 0"),
    (service("mem_limit: lots"), 'compose.yaml:4: services.web.mem_limit: "lots" is not a size; write it like 512m or 2g'),
    (service("healthcheck: {interval: 30}"), "compose.yaml:4: services.web.healthcheck.interval: must be a duration with a unit, such as 30s, not 30"),
    (service("healthcheck: {test: [curl]}"), "compose.yaml:4: services.web.healthcheck.test: a list must begin with CMD, CMD-SHELL or NONE"),
    (service("command: echo 'a"), "compose.yaml:4: services.web.command: the command lacks a closing quote (')"),
    (service("ports:\n- 80\n- 70000:80"), 'compose.yaml:6: services.web.ports[1]: "70000" in "70000:80" is not a port up to 65535, or a range such as 8000-8010'),
    (service("ports: [localhost:80:80]"), 'compose.yaml:4: services.web.ports[0]: "localhost" in "localhost:80:80" is not an IP address'),
    (service("ports: [1-2:1-3]"), 'compose.yaml:4: services.web.ports[0]: the two port ranges in "1-2:1-3" must have the same length'),
    (service("ports: [{published: 80}]"), 'compose.yaml:4: services.web.ports[0]: lacks the key "target"'),
    (service("volumes: ['$UNSET:/data']"), 'compose.yaml:4: services.web.volumes[0]: ":/data" has an empty part: write SOURCE:TARGET, and check its variables'),
    (service("volumes: [data:/data]"), 'compose.yaml:4: services.web.volumes[0]: "data" is not defined under the top-level key "volumes": define it there, or write "./data" for a directory'),
    (service("tmpfs: /a\nvolumes: [/a]"), "compose.yaml:5: services.web.volumes[0]: another entry of volumes or tmpfs is mounted at /a too"),
    (service("networks: [defualt]"), 'compose.yaml:4: services.web.networks.defualt: "defualt" is not defined under the top-level key "networks", did you mean "default"?'),
    (service("secrets: [key]"), 'compose.yaml:4: services.web.secrets[0]: "key" is not defined under the top-level key "secrets"'),
    (service("network_mode: host\nnetworks: [default]"), 'compose.yaml:4: services.web.network_mode: cannot be combined with "networks"'),
    (service("environment:\n- A: 1"), 'compose.yaml:5: services.web.environment[0]: must be a string: an entry with ": " in it needs quotes'),
    (service("environment: [A =1]"), 'compose.yaml:4: services.web.environment: remove the space after the name "A"'),
    (service("environment: {80: a}"), 'compose.yaml:4: a key must be a string: write "80" in quotes'),
    (service("image: again"), 'compose.yaml:4: services.web: duplicate key "image": it is on line 3 and again on line 4'),
    (service("user: ${WHO:?name a user}"), "compose.yaml:4: services.web.user: the required variable WHO has no value: name a user"),
    (service("user: ${WHO"), 'compose.yaml:4: services.web.user: "${" must be followed by a name and "}" or ":-"; write "$$" for a dollar sign'),
    (service("env_file: app.env"), "compose.yaml:4: services.web.env_file[0]: the file app.env does not exist"),
    (service("links: [wbe]"), 'compose.yaml:4: services.web.depends_on.wbe: there is no service "wbe"'),
    (service("depends_on: [web]"), "compose.yaml:4: services.web.depends_on.web: the services depend on each other: web -> web"),
    (service("extends: web"), "compose.yaml:4: services.web.extends: the services extend each other: web extends web"),
    (service("extends: {file: base.yaml, service: a}"), "compose.yaml:4: services.web.extends: cannot read base.yaml: No such file or directory"),
    (service("container_name: web\nscale: 2"), "compose.yaml:4: services.web.container_name: cannot name 2 replicas: remove it"),
    (service("cpus: 1\ndeploy: {resources: {limits: {cpus: 2}}}"), "compose.yaml:4: services.web.cpus: differs from deploy.resources.limits.cpus: set only the latter"),
    (single("services: {web: {tty: true}}"), 'compose.yaml:1: services.web: needs "image" or "build"'),
    (single("services: {a: {image: a, depends_on: [b]}, b: {image: b, profiles: [p]}}"), 'compose.yaml:1: services.a.depends_on.b: the service "b" is disabled: enable it with --profile p'),
    (single("services: {a: {image: a, container_name: cc}, b: {image: b, container_name: cc}}"), 'compose.yaml:1: services.b.container_name: the service "a" has this name too'),
    (single("secrets: {a: {file: a, environment: A}}"), 'compose.yaml:1: secrets.a: has both "file" and "environment": keep one'),
    (single("volumes: {a: {external: true, driver: nfs}}"), 'compose.yaml:1: volumes.a: an external volume exists already, so it cannot have "driver"'),
    (single("include: a.yaml"), 'compose.yaml:1: include: must be a list whose entries begin with "- ", not "a.yaml"'),
    (service("extends: [a]"), "compose.yaml:4: services.web.extends: must be a mapping, not a list"),
    (single("include: [compose.yaml]"), "compose.yaml:1: include[0]: the files include each other: compose.yaml includes compose.yaml"),
    (single("services:\n\tweb: {}"), "compose.yaml:2: not YAML: a tab in the indentation: use spaces"),
    (single("web: {image: a}"), 'compose.yaml:1: web: unknown key: a service must be indented under the key "services"'),
    (single("services: {volumes: {data: }}"), 'compose.yaml:1: services.volumes.data: unknown key: "volumes" is indented like a service, but belongs at the top level'),
    (single("kind: Pod"), "compose.yaml:1: kind: is a key of Kubernetes manifests, not of Compose files: use `orchestra apply` for those"),
    (service("tty: |\n  a"), r'compose.yaml:4: services.web.tty: must be true or false, not "a\n"'),
    (single("- services"), 'compose.yaml:1: a Compose file must be a mapping, with a key such as "services"'),
    (single("# Nothing.\n"), 'compose.yaml: the file is empty: it needs the key "services"'),
    (single("services: {web: {image: a}}", services=("webb",)), 'there is no service "webb", did you mean "web"?'),
    (single("services: {}", name="My Shop"), 'the project name "My Shop" is invalid: it may contain only lower-case letters, digits, "-" and "_", and must begin with a letter or a digit'),
    (Example({"compose.yaml": "services: {}", ".env": "A=1\nB='secret\n"}), ".env:2: the value lacks its closing quote (')"),
    (Example({"compose.yaml": "services: {}", ".env": "# A.\nset A=secret\n"}), ".env:2: a variable's name cannot contain a space: write NAME=value, or # for a comment"),
]  # fmt: skip
