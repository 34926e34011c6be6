"""The workloads, containers and pods of a converted Compose project."""

import copy
import json

import pytest

from orchestra.features.compose.conversion.builds import plan_builds
from orchestra.features.compose.conversion.labels import containers_of
from orchestra.features.compose.conversion.target import ImageFacts
from orchestra.features.compose.loading import MemoryReader, load_project
from orchestra.objects.codec import to_json
from orchestra.objects.pods import start_order
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, storage
from orchestra_agent.pod_model.spec.environment import command_of, expand
from tests.unit.features.compose.conversion.converting import node, run, service


@pytest.mark.parametrize(
    ("keys", "kind", "spec"),
    [
        ("", "Job", {"backoffLimit": 0, "completions": 1}),
        ("restart: 'on-failure:3'", "Job", {"backoffLimit": 0}),
        ("restart: on-failure", "Job", {"backoffLimit": 2**31 - 1}),
        ("scale: 3", "Job", {"parallelism": 3, "backoffLimitPerIndex": 0}),
        ("scale: 0", "Job", {"parallelism": 0}),
        ("restart: always, deploy: {restart_policy: {condition: none}}", "Job", {"backoffLimit": 0}),
        ("restart: unless-stopped", "Deployment", {"strategy": {"type": "Recreate"}}),
        ("restart: always, volumes: ['/srv:/srv:ro', /etc/localtime:/etc/localtime]", "Deployment", {}),
        (
            "restart: always, deploy: {update_config: {order: start-first}}",
            "Deployment",
            {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}},
        ),
        (
            "deploy: {replicas: 4, restart_policy: {condition: any}, update_config: {parallelism: 2, delay: 5s}}",
            "Deployment",
            {
                "minReadySeconds": 5,
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 2}},
            },
        ),
        ("restart: always, volumes: [/data]", "StatefulSet", {"podManagementPolicy": "Parallel"}),
        ("restart: always, devices: [/dev/ttyUSB0]", "StatefulSet", {}),
        ("deploy: {mode: global}, volumes: ['/var/log:/logs']", "DaemonSet", {}),
    ],
)
def test_the_kind_follows_the_restart_policy_and_the_volumes(keys: str, kind: str, spec: dict) -> None:
    result = run(service(keys))
    assert result.conversion.services["app"].kind == kind
    assert spec.items() <= to_json(result.workload("app").spec).items()
    assert not result.notes("warning")


@pytest.mark.parametrize("restart", ["always", "'no'"])
def test_a_pod_that_writes_data_waits_for_its_predecessor(restart: str) -> None:
    keys = f"restart: {restart}, volumes: ['/srv/db:/db'], deploy: {{update_config: {{order: start-first}}}}"
    result = run(service(keys))
    template = result.template("app")
    assert [gate.name for gate in template.spec.schedulingGates] == [start_order.START_ORDER_GATE]
    assert template.metadata.annotations[start_order.EXCLUSIVE] == "true"
    assert template.metadata.annotations[AT_MOST_ONE] == "pinned"
    assert "the old container is stopped first" in result.notes("warning")


@pytest.mark.parametrize(
    ("keys", "runs_once"),
    [
        ("", False),
        ("restart: on-failure", False),
        ("restart: 'no'", True),
        ("deploy: {restart_policy: {condition: none}}", True),
    ],
)
def test_only_an_explicit_no_keeps_an_interrupted_service_from_starting_again(keys, runs_once) -> None:
    assert jobs.runs_once(run(service(keys)).workload("app")) == runs_once


@pytest.mark.parametrize("restart", ["always", "on-failure"])
def test_a_service_that_runs_once_cannot_share_a_pod_that_is_replaced(restart: str) -> None:
    text = "services: {vpn: {image: a, restart: %s}, app: {image: b, network_mode: 'service:vpn', %s}}"
    assert "app shares a pod with vpn" in run(text % (restart, "restart: 'no'"), may_fail=True).notes("error")
    assert not run(text % (restart, "")).notes("error")


@pytest.mark.parametrize(("class_name", "is_pinned"), [("local", True), ("replicated", False)])
def test_a_service_without_restart_is_fenced_by_the_class_of_its_volume(class_name, is_pinned) -> None:
    text = "{services: {app: {image: db, volumes: ['data:/data']}}, volumes: {data: {}}}"
    first = run(text)
    assert AT_MOST_ONE not in first.template("app").metadata.annotations
    stored = copy.deepcopy(first.stored)
    for obj in stored:
        if isinstance(obj, batch.Job):
            obj.spec.template.metadata.annotations[AT_MOST_ONE] = "pinned"
        elif isinstance(obj, storage.PersistentVolumeClaim):
            obj.spec.storageClassName = class_name
    assert (AT_MOST_ONE in run(text, after=stored).template("app").metadata.annotations) == is_pinned


def test_limited_restarts_happen_within_one_pod() -> None:
    result = run(service("restart: 'on-failure:3'"))
    assert result.template("app").spec.restartPolicy == "Never"
    assert result.container("app").restartPolicy == "OnFailure"
    assert result.options("app") == {"maxRestarts": 3}


def test_scaling_changes_no_pod() -> None:
    one, three = (run(service(f"restart: always, scale: {count}")).template("app") for count in (1, 3))
    assert one == three


DEPENDENT = """
services:
  web:
    image: web
    restart: always
    depends_on:
      db: {condition: service_healthy, restart: %s}
      migrate: {condition: service_completed_successfully}
      unused: {condition: service_started}
  migrate: {image: web, depends_on: [db]}
  db: {image: "db:%s", restart: always}
  unused: {image: web, scale: 0}
"""


def test_dependencies_name_workloads_and_come_first() -> None:
    result = run(DEPENDENT % ("false", 1))
    waits = start_order.parse_dependencies(
        result.template("web").metadata.annotations[start_order.DEPENDS_ON]
    )
    assert waits == [
        ("Deployment", "db", "healthy", True),
        ("Job", "migrate", "completed", True),
    ]
    assert [name for name in result.conversion.services if name != "unused"] == ["db", "migrate", "web"]


@pytest.mark.parametrize("restart", [False, True])
def test_a_changed_dependency_replaces_only_those_that_ask_for_it(restart: bool) -> None:
    old, new = (run(DEPENDENT % (json.dumps(restart), tag)).template("web") for tag in (1, 2))
    assert (old != new) == restart


def test_dollar_signs_reach_the_process_as_they_are() -> None:
    result = run(service("command: [echo, '$$(A) $$$$ $$'], environment: {A: '$$(B)$$$$', B: '$$x'}"))
    container = result.container("app")
    variables = {each.name: expand(each.value, {"B": "wrong"}) for each in container.env}
    assert variables == {"A": "$(B)$$", "B": "$x"}
    assert command_of(container, variables) == ["echo", "$(A) $$ $"]


@pytest.mark.parametrize(
    ("keys", "command", "args", "options"),
    [
        ("command: a b", [], ["a", "b"], {}),
        ("entrypoint: a, command: []", ["a"], [], {}),
        ("entrypoint: '', command: a", [], ["a"], {"ignoreEntrypoint": True}),
        ("entrypoint: ['']", [], [], {"ignoreEntrypoint": True}),
    ],
)
def test_entrypoint_and_command(keys: str, command: list[str], args: list[str], options: dict) -> None:
    result = run(service(keys))
    container = result.container("app")
    assert (list(container.command), list(container.args), result.options("app")) == (command, args, options)


def test_secret_variables_and_those_of_env_files_are_in_a_secret() -> None:
    text = service(
        "env_file: app.env, environment: {DB_PASSWORD: p, URL: 'pg://u:p@db', KEY_FILE: /k, TZ: UTC, UNSET: }"
    )
    result = run(text, files={"app.env": b"COLOR=red\nTZ=ignored\n"})
    [secret] = result.all("Secret").values()
    assert dict(secret.data) == {"COLOR": b"red", "DB_PASSWORD": b"p", "URL": b"pg://u:p@db"}
    assert [each.name for each in result.container("app").env] == ["KEY_FILE", "TZ"]
    assert run(text, files={"app.env": b"COLOR=blue\n"}, after=result).template("app") != result.template(
        "app"
    )


def test_the_name_of_a_secret_does_not_reveal_its_content() -> None:
    text = service("environment: {DB_PASSWORD: guess}")
    first = run(text)
    assert run(text).all("Secret").keys() != first.all("Secret").keys()
    assert run(text, after=first).workload("app") == first.workload("app")
    assert run(text, existing=None).workload("app") == run(text, existing=None).workload("app")


def test_a_pod_has_dockers_defaults_and_limits_reserve_nothing() -> None:
    result = run(
        service("cpus: 0.35, mem_limit: 1g, stop_signal: int, cap_drop: [ALL], cap_add: [cap_chown]")
    )
    spec = result.template("app").spec
    assert (
        spec.terminationGracePeriodSeconds,
        spec.enableServiceLinks,
        spec.automountServiceAccountToken,
    ) == (10, False, False)
    assert to_json(result.container("app")) == {
        "name": "app",
        "image": "app",
        "imagePullPolicy": "IfNotPresent",
        "resources": {"limits": {"cpu": "350m", "memory": "1Gi"}, "requests": {"cpu": "0", "memory": "0"}},
        "lifecycle": {"stopSignal": "SIGINT"},
        "securityContext": {
            "capabilities": {"add": ["CHOWN"], "drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }


def test_hooks_need_a_shell_only_if_there_are_several_or_they_have_settings() -> None:
    keys = "post_start: [{command: [a, b c]}], pre_stop: [{command: a, working_dir: /x y}, {command: b, environment: [V=;]}]"
    lifecycle = run(service(keys)).container("app").lifecycle
    assert lifecycle.postStart.exec.command == ["a", "b c"]
    assert lifecycle.preStop.exec.command == [
        "/bin/sh",
        "-c",
        "(cd '/x y' && exec a) && (export 'V=;' && exec b)",
    ]


VPN = """
services:
  vpn: {image: vpn, restart: always, ports: ["8080:80"]}
  client:
    image: client
    restart: %s
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}}
"""


def test_a_service_in_anothers_network_shares_its_pod_and_waits_for_its_health() -> None:
    result = run(VPN % "always", images={"vpn": ImageFacts(health_test=["CMD", "check"])})
    template = result.template("client")
    [sidecar] = template.spec.initContainers
    assert (sidecar.name, sidecar.restartPolicy, sidecar.startupProbe.handler.exec.command) == (
        "vpn",
        "Always",
        ["check"],
    )
    assert {name: each.service for name, each in containers_of(template).items()} == {
        "vpn": "vpn",
        "client": "client",
    }
    assert not result.notes("warning")


def test_a_one_off_service_does_not_end_the_pod_that_it_shares() -> None:
    result = run(
        VPN.replace("    restart: %s\n", ""), images={"vpn": ImageFacts(health_test=["CMD", "check"])}
    )
    containers = result.template("client").spec.containers
    assert [(each.name, each.restartPolicy) for each in containers] == [("vpn", ""), ("client", "Never")]
    assert "waits only for the start of vpn" in result.notes("warning")


def test_a_shared_pod_does_not_wait_for_a_service_that_waits_for_it() -> None:
    result = run("""
        services:
          vpn: {image: a}
          db: {image: a, depends_on: [vpn]}
          client: {image: a, network_mode: "service:vpn", depends_on: [db]}
    """)
    assert start_order.DEPENDS_ON not in result.template("vpn").metadata.annotations
    assert "compose.yaml:4: services.client.depends_on.db: is not waited for" in result.notes("warning")


def test_a_platform_selects_nodes_unless_there_is_none() -> None:
    text = service("platform: linux/amd64")
    assert run(text, nodes=[node("n1"), node("pc", "amd64")]).nodes("app") == []
    result = run(text)
    assert (len(result.nodes("app")), "no node is amd64" in result.notes("warning")) == (3, True)


BUILT = """
services:
  worker: {image: shop/api}
  api: {image: shop/api, build: {context: ., additional_contexts: {base: "service:base"}}}
  base: {build: base, pull_policy: build}
"""


def test_builds_come_in_order_and_their_references_outlast_the_next_conversion() -> None:
    project = load_project(
        ["c.yaml"], reader=MemoryReader({"c.yaml": BUILT.encode()}), environment={}, name="shop"
    )
    builds = [
        (each.name, each.is_always_built, each.is_pulled_first) for each in plan_builds(project, ["worker"])
    ]
    assert builds == [("shop-base", True, False), ("shop/api", False, True)]
    first = run(BUILT, references={"api": "api@1", "base": "base@1"})
    assert first.container("worker").image == "api@1"
    assert run(BUILT, after=first).workload("api") == first.workload("api")
    assert run(BUILT.replace("shop/api", "other"), after=first).container("api").image == "other"


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("volumes: ['v:/data']", "volumes[0]: is read as a path of Windows"),
        ("cap_add: [NET_ADMN]", "cap_add[0]: NET_ADMN is not a Linux capability"),
        ("sysctls: {vm.swappiness: 1}", "sysctls: ['vm.swappiness']: belongs to no namespace"),
        ("tmpfs: ['/run:mode=9']", "tmpfs[0]: the option mode=9 has an invalid number"),
        ("network_mode: 'container:vpn'", "network_mode: container:vpn is not in this project"),
        ("runtime: runsc", "runtime: nodes have only their own runtime"),
        ("x-orchestra: {hots: a.org}", 'x-orchestra.hots: unknown key, did you mean "host"?'),
        ("x-orchestra: {host: a.org}", "x-orchestra.host: needs `port` beside it"),
        ("x-orchestra: {host: 'a b', port: 1}", "x-orchestra.host: invalid host 'a b'"),
        ("x-orchestra: {node: n9}", "x-orchestra.node: the cluster has no node n9: it has n1, n2, n3"),
        ("x-orchestra: app.org", "x-orchestra: must be a mapping"),
    ],
)
def test_an_error_has_its_file_line_and_key(keys: str, message: str) -> None:
    result = run(service(keys), may_fail=True)
    assert result.conversion.has_errors
    assert result.notes("error").startswith(f"error: compose.yaml:2: services.app.{message}")
    assert "\n" not in result.notes("error")


def test_what_only_the_api_server_would_refuse_is_an_error_too() -> None:
    assert "compose.yaml:2: services.app: gives an invalid Job" in run(
        service(f"dns_search: {[f'd{number}' for number in range(40)]}"), may_fail=True
    ).notes("error")


def test_values_without_an_effect_get_no_note() -> None:
    keys = (
        "logging: {driver: json-file, options: {max-size: 1m}}, runtime: runc, userns_mode: host, ipc: shareable, "
        "mem_limit: 1g, memswap_limit: 1g, security_opt: ['label:disable'], network_mode: host, ports: ['80:80'], "
        "volumes: ['/etc/localtime:/etc/localtime:ro,z']"
    )
    assert not run(service(keys), nodes=[node("n1")], local_nodes=["n1"]).conversion.notes
