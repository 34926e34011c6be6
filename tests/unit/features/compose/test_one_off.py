"""The objects of `compose run`, for each of its flags."""

import pytest

from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.loading.paths import Paths
from orchestra.features.compose.networks.names import names_in
from orchestra.features.compose.networks.pods import RUN_LABEL
from orchestra.features.compose.one_off.objects import folders_in_claims, plan_one_off
from orchestra.features.compose.one_off.overrides import Overrides, added_notes, with_overrides
from orchestra.objects.kinds import kind_of
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import core, networking
from tests.unit.features.compose.conversion.converting import HOME, NODES, MemoryFiles, run

PROJECT = """
services:
  app:
    image: app
    ports: ["8080:80"]
    volumes: ["data:/data", /scratch]
    cap_drop: [NET_RAW]
    networks: [front]
  db: {image: db, networks: [back], links: ["cache:memo"]}
  cache: {image: cache, networks: [back]}
  side: {image: side, network_mode: "service:db"}
networks: {front: {}, back: {internal: true}}
volumes: {data: {}, spare: {}}
"""
PATHS = Paths(f"{HOME}/shop/tools", HOME)


class Run:
    def __init__(self, service="app", *, local_nodes=("n1",), mates=(), **flags):
        overrides = Overrides(**flags)
        facts = {"nodes": NODES, "salt": "salt", "existing": (), "local_nodes": local_nodes}
        plain = run(PROJECT, salt="salt", local_nodes=local_nodes)
        project = with_overrides(plain.project, service, overrides, PATHS, pod_mates=mates)
        changed = convert(project, Target(files=MemoryFiles({}), **facts))
        notes = added_notes(plain.project, service, overrides, plain.conversion, changed)
        self.notes = "\n".join(map(str, notes))
        self.lost_folders = folders_in_claims(plain.conversion, changed)
        self.plan = plan_one_off(
            plain.conversion, changed, service, overrides, name="once", run_id="1d", waits=False
        )
        self.container = self.plan.pod.spec.containers[0]

    def source(self, target):
        name = next(each.name for each in self.container.volumeMounts if each.mountPath == target)
        return next(each.volumeSource for each in self.plan.pod.spec.volumes if each.name == name)

    def owned(self, kind):
        return [obj for obj in self.plan.owned if isinstance(obj, kind)]


def test_a_plain_run_shares_only_named_volumes_and_opens_no_port():
    done = Run()
    assert SERVICE_LABEL not in done.plan.pod.metadata.labels
    assert done.source("/data").persistentVolumeClaim.claimName == "data"
    assert done.source("/scratch").HasField("emptyDir")
    assert not done.owned(core.Service)
    assert not any(
        rule.ports for policy in done.owned(networking.NetworkPolicy) for rule in policy.spec.ingress
    )


@pytest.mark.parametrize(
    ("volume", "claim"), [("data", "data"), ("shop_data", "data"), ("spare", "spare"), ("my_own", "my-own")]
)
def test_a_volume_is_named_by_its_key_or_as_in_docker(volume, claim):
    done = Run(volumes=[f"{volume}:/more"])
    assert done.source("/more").persistentVolumeClaim.claimName.startswith(claim)
    assert done.source("/more").persistentVolumeClaim.claimName in [o.metadata.name for o in done.plan.shared]


def test_a_bind_mount_starts_at_the_working_directory_and_leaves_no_record():
    done = Run(volumes=["./out:/data"])
    assert done.source("/data").hostPath.path == f"{HOME}/shop/tools/out"
    assert "ConfigMap" not in {kind_of(obj).kind for obj in done.plan.shared}


def test_a_folder_that_no_node_sees_is_noticed():
    done = Run(local_nodes=(), volumes=["./out:/backup"])
    assert done.lost_folders == ["./tools/out"]
    assert "info: --volume ./out:/backup: " in done.notes


@pytest.mark.parametrize(("flags", "port"), [({"service_ports": True}, 8080), ({"ports": ["9090:80"]}, 9090)])
def test_published_ports_lead_to_the_pod_alone(flags, port):
    done = Run(**flags)
    (service,) = done.owned(core.Service)
    assert [(each.port, each.targetPort.intVal) for each in service.spec.ports] == [(port, 80)]
    assert service.spec.selector[RUN_LABEL] == "1d"
    assert service.spec.selector.items() <= done.plan.pod.metadata.labels.items()
    assert done.plan.pod.spec.schedulingGates


def test_a_service_runs_without_those_that_join_it_and_stays_internal():
    done = Run("db", mates=["side"])
    assert [each.name for each in (*done.plan.pod.spec.initContainers, *done.plan.pod.spec.containers)] == [
        "db"
    ]
    policies = done.owned(networking.NetworkPolicy)
    assert any("Egress" in policy.spec.policyTypes for policy in policies)
    for policy in policies:
        assert policy.spec.podSelector.matchLabels.items() <= done.plan.pod.metadata.labels.items()


@pytest.mark.parametrize("use_aliases", [False, True])
def test_a_run_has_the_links_of_its_service_and_on_request_its_names(use_aliases):
    (service,) = Run("db", mates=["side"], use_aliases=use_aliases).owned(core.Service)
    assert names_in(service).links["memo"] == "cache"
    assert ("db" in names_in(service).names) is use_aliases


def test_labels_and_capabilities_override_the_files():
    done = Run(labels={"purpose": "test"}, cap_add=["NET_RAW"], cap_drop=["CHOWN"])
    capabilities = done.container.securityContext.capabilities
    assert (list(capabilities.add), list(capabilities.drop)) == (["NET_RAW"], ["CHOWN"])
    assert done.plan.pod.metadata.labels["purpose"] == "test"


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        ({"volumes": ["data:/b:ro,fast"]}, 'unknown option "fast"'),
        ({"volumes": ["data:relative"]}, "needs an absolute path"),
        ({"volumes": [""]}, "--volume: is empty"),
        ({"ports": ["80:http"]}, "--publish: "),
    ],
)
def test_a_malformed_flag_is_named(flags, problem):
    with pytest.raises(ValueError, match=problem):
        Run(**flags)


def test_the_values_of_env_go_into_a_secret():
    done = Run(variables={"WEBHOOK": "marked"})
    [secret] = [obj for obj in done.plan.shared if isinstance(obj, core.Secret)]
    assert dict(secret.data) == {"WEBHOOK": b"marked"}
    assert [each.secretRef.localObjectReference.name for each in done.container.envFrom] == [
        secret.metadata.name
    ]
    assert b"marked" not in done.plan.pod.SerializeToString()
