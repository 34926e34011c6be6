"""Which pods a public VM gets."""

import asyncio

import pytest

from orchestra.control.home import records
from orchestra.control.home.applications import Standing
from orchestra.control.home.nodes import away_nodes
from orchestra.features.diagnosis.control.advice.explanation import advise, examine
from orchestra.features.diagnosis.control.advice.model import ClusterSnapshot, SimulatedCluster
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject
from orchestra.features.diagnosis.control.checks import exposure
from orchestra.features.ingress.control.route_table import HostKey, HostPart, SourceRoutes, rank_rule
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, SERVICE, STATEFUL_SET
from orchestra.objects.names import AWAITS_HOME_LABEL, HOME_LABEL, is_restricted_node_label
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS
from orchestra.pb import core, meta
from orchestra.pb import routes_v1_pb2 as routes
from tests.conformance.place import message
from tests.unit.control.home.cluster import SECRET, service_of, sites, workload
from tests.unit.features.diagnosis.checking import run_checks, sources_of
from tests.unit.features.ingress.control.leader import ingress

RAN = {Standing.RAN_AT_HOME.value}
PRIVATE = {Standing.PRIVATE.value}
KINDS = ["Deployment", "StatefulSet", "Job", "CronJob", "Pod"]


async def only_a_vm_is_free(home, public_address="own"):
    await home.join("vm", public_address)
    await home.cordon("pi")


def tracker_of(home):
    return home.leader.runner.control_plane.controllers.context.home


def choose(exposure):
    return lambda obj: obj.metadata.annotations.update({EXPOSURE: exposure}) or True


def affinity(requirement, kind="required"):
    term = f"{{matchExpressions: [{requirement}]}}"
    rule = (
        f"{{nodeSelectorTerms: [{term}]}}" if kind == "required" else f"[{{weight: 1, preference: {term}}}]"
    )
    return f"affinity: {{nodeAffinity: {{{kind}DuringSchedulingIgnoredDuringExecution: {rule}}}}}"


async def test_what_ran_at_home_waits_while_the_last_node_there_is_replaced(home):
    await home.create(workload("old"))
    await home.join("vm")
    await home.objects.delete(NODE, "", "pi", meta.DeleteOptions())
    await home.join("vm2")
    for pod in await home.pods("old"):
        await home.delete(pod)
    assert await home.places("old") == RAN
    # A master that starts now knows it too.
    assert away_nodes((await home.objects.list(NODE)).items).keys() == {"vm", "vm2"}

    await home.join("pi2", "none")
    assert await home.places("old") == {"pi2"}
    assert not any(AWAITS_HOME_LABEL in it.metadata.labels for it in (await home.objects.list(NODE)).items)


@pytest.mark.parametrize("public_address", ["own", "forwarded"])
async def test_what_ran_at_home_waits_for_it_also_from_zero(home, public_address):
    sleeping = workload("sleeping")
    sleeping.spec.replicas = 0
    await home.create(workload("old"), sleeping)
    await only_a_vm_is_free(home, public_address)
    for pod in await home.pods("old"):
        await home.delete(pod)
    await home.objects.mutate(
        DEPLOYMENT, "default", "sleeping", lambda it: setattr(it.spec, "replicas", 1) or True
    )
    assert await home.places("old") == await home.places("sleeping") == RAN

    await home.edit_node("vm", lambda node: node.metadata.labels.update({HOME_LABEL: "true"}))
    assert await home.places("old") == {"vm"}
    assert is_restricted_node_label(HOME_LABEL)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_deleted_first", [False, True])
async def test_it_stays_when_it_is_created_again_under_another_leader(home, kind, is_deleted_first):
    await home.create(workload("old", kind, SECRET % "password"))
    if is_deleted_first:
        await home.delete(workload("old", kind))
    await only_a_vm_is_free(home)
    if not is_deleted_first:
        await home.delete(workload("old", kind))
    await home.leader.resign()
    await home.leader.lead()
    await home.create(workload("old", kind), workload("renamed", "Pod", SECRET % "password"))
    assert await home.places("old", 65 if kind == "CronJob" else 15) == RAN
    assert await home.places("renamed", 0) == {Standing.SHARES_SECRET.value}


async def test_an_operator_s_pods_stay_under_new_names(home):
    operator = core.Namespace(metadata={"name": "cluster"})
    uid = (await home.objects.create(operator)).metadata.uid

    def made_by_operator(name):
        pod = workload(name, "Pod")
        pod.metadata.ownerReferences.add(
            apiVersion="v1", kind="Namespace", name="cluster", uid=uid, controller=True
        )
        return pod

    await home.create(made_by_operator("db-1"))
    await only_a_vm_is_free(home)
    await home.create(made_by_operator("db-2"))
    assert await home.places("db-2") == RAN
    for name in ("db-1", "db-2"):
        await home.delete(made_by_operator(name))
    await home.create(made_by_operator("db-3"))
    assert await home.places("db-3") == RAN


async def test_it_stays_when_an_older_node_turns_out_to_be_public(home):
    await home.join("vm", "none")
    await home.cordon("vm")
    await home.create(workload("old"))
    await home.edit_node("vm", lambda it: it.metadata.labels.update({"orchestra.dev/public-address": "own"}))
    await home.edit_node("vm", lambda node: setattr(node.spec, "unschedulable", False))
    await home.cordon("pi")
    for pod in await home.pods("old"):
        await home.delete(pod)
    assert await home.places("old") == RAN


async def test_a_manifest_s_later_ingress_counts(home):
    await only_a_vm_is_free(home)
    await home.create(workload("vault", container=SECRET % "key"), workload("db"), service_of("db"))
    await home.create(service_of("vault"), ingress("vault", "vault.home.arpa/ vault:80"))
    await home.create(workload("blog"), service_of("blog"), ingress("blog", "blog.example.org/ blog:80"))
    await home.create(workload("worker"), workload("dump", "Job", SECRET % "key"))
    assert await home.places("vault") == PRIVATE
    assert await home.places("db", 0) == {Standing.NEIGHBOR.value}
    assert await home.places("dump", 0) == {Standing.SHARES_SECRET.value}
    assert await home.places("blog", 0) == await home.places("worker", 0) == {"vm"}


@pytest.mark.parametrize(
    ("container", "spec", "annotations"),
    [
        (SECRET % "key", "", {}),
        ("", "serviceAccountName: migrator", {}),
        ("", "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]", {}),
        ("", "", {"helm.sh/hook": "pre-install"}),
    ],
)
async def test_what_may_yet_become_private_takes_nothing_to_the_vm(home, container, spec, annotations):
    await only_a_vm_is_free(home)
    job = workload("migrate", "Job", container, spec)
    job.metadata.annotations.update(annotations)
    await home.create(core.ServiceAccount(metadata={"namespace": "default", "name": "migrator"}), job)
    await asyncio.sleep(60)
    (pod,) = await home.pods("migrate")
    assert not pod.spec.nodeName
    assert tracker_of(home).standing(pod) is Standing.HAS_MUCH_TO_LOSE


async def test_only_the_owner_moves_a_port_of_a_node_to_the_vm(home):
    await only_a_vm_is_free(home)
    published = service_of("shop", type="LoadBalancer", loadBalancerClass=HOST_PORTS_CLASS)
    published.metadata.name = "shop-ports"
    await home.create(published, service_of("shop"), ingress("shop", "shop.example.org/ shop:80"))
    port = "ports: [{containerPort: 80, hostPort: 81}]"
    await home.create(workload("shop"), workload("game", "StatefulSet", port))
    assert await home.places("shop") == await home.places("game") == {Standing.OPENS_PORT.value}
    for kind, name in ((SERVICE, "shop-ports"), (STATEFUL_SET, "game")):
        await home.objects.mutate(kind, "default", name, choose("public"))
    assert await home.places("shop") == await home.places("game") == {"vm"}


async def test_the_vm_is_a_domain_only_for_pods_that_may_run_there(home):
    spread = "maxSkew: 1, topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: NAME}}"
    spec = f"topologySpreadConstraints: [{{{spread}, whenUnsatisfiable: DoNotSchedule}}]"
    await home.create(workload("old", spec=spec.replace("NAME", "old")))
    await home.join("vm")
    for pod in await home.pods("old"):
        await home.delete(pod)
    assert await home.places("old") == {"pi"}

    await home.create(workload("blog", container=SECRET % "key", spec=spec.replace("NAME", "blog")))
    await asyncio.sleep(1)
    await home.create(service_of("blog", type="NodePort"))
    assert await home.places("blog") == {"pi", "vm"}

    await home.cordon("vm")
    await home.create(workload("new", container=SECRET % "key", spec=spec.replace("NAME", "new")))
    assert await home.places("new") == {"pi"}


async def test_status_names_the_pods_on_the_vm_that_have_become_private(home):
    await only_a_vm_is_free(home)
    specs = {"vault": "", "named": "nodeName: vm", "pinned": "nodeSelector: {kubernetes.io/hostname: vm}"}
    await home.create(workload("logs", "DaemonSet"), workload("debug", "Pod", spec="nodeName: vm"))
    await home.create(service_of("debug"))
    await home.create(*(workload(name, "StatefulSet", spec=spec) for name, spec in specs.items()))
    assert await home.places("vault") == {"vm"}
    sources = sources_of(home.leader, tracker_of(home))
    assert not await run_checks(sources, exposure.misplaced_pods)

    for name in specs:
        await home.objects.mutate(STATEFUL_SET, "default", name, choose("private"))
    await asyncio.sleep(1)
    (problem,) = await run_checks(sources, exposure.misplaced_pods)
    assert problem.cause.endswith("with their Secrets: default/vault-0 on vm")


async def test_private_ports_and_workloads_keep_their_namespace_at_home(home):
    await only_a_vm_is_free(home)
    port = service_of("admin", "kube-public", type="NodePort")
    marked = workload("marked")
    for each in (port, marked):
        each.metadata.annotations[EXPOSURE] = "private"
    await home.create(
        marked, port, *(workload(name, namespace="kube-public") for name in ("admin", "worker"))
    )
    assert await home.places("admin") == await home.places("marked") == PRIVATE
    assert await home.places("worker", 0) == {Standing.NEIGHBOR.value}


async def test_a_private_route_of_a_gateway_counts(home):
    await only_a_vm_is_free(home)
    plane = home.leader.runner.control_plane
    await home.create(ingress("starts-the-edge", "blog.example.org/ blog:80"), service_of("vault"))
    edge = await plane.edge.get()
    rule = routes.Rule(source="HTTPRoute/default/r", backends=[{"namespace": "default", "service": "vault"}])
    part = HostPart([rank_rule(rule)])
    edge.table.put(SourceRoutes(rule.source, 1, {HostKey("nodes/80", "vault.home.arpa"): part}))
    await home.create(workload("vault"))
    assert await home.places("vault") == PRIVATE


async def test_only_a_public_application_spreads_to_the_vm(home):
    await home.join("vm")
    await home.create(service_of("blog", type="NodePort"), workload("blog"), workload("undecided"))
    await asyncio.sleep(15)
    for pod in await home.pods("undecided"):
        await home.delete(pod)
    assert await home.places("blog") == {"pi", "vm"}
    assert await home.places("undecided", 0) == {"pi"}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ("nodeSelector: {kubernetes.io/hostname: vm}", {"vm"}),
        ("nodeSelector: {orchestra.dev/site: vm}", {"vm"}),
        ("nodeSelector: {role: edge}", {"vm"}),
        (affinity("{key: kubernetes.io/hostname, operator: In, values: [pi, vm]}"), {"vm"}),
        (affinity("{key: role, operator: Exists}", "preferred"), {"vm"}),
        ("nodeSelector: {kubernetes.io/os: linux}", RAN),
        ("nodeSelector: {kubernetes.io/arch: amd64}", RAN),
        ("nodeSelector: {disk: ssd}", RAN),
        (affinity("{key: kubernetes.io/hostname, operator: NotIn, values: [pi]}"), RAN),
        (affinity("{key: kubernetes.io/hostname, operator: Exists}"), RAN),
    ],
)
async def test_only_asking_for_the_vm_is_a_choice(home, spec, expected):
    await home.edit_node("pi", lambda node: node.metadata.labels.update({"disk": "ssd"}))
    await home.cordon("pi")
    await home.create(workload("old", spec=spec))
    await home.join("vm", role="edge", disk="ssd", **{"kubernetes.io/arch": "amd64"})
    assert await home.places("old") == expected


@pytest.mark.parametrize(("holders", "expected"), [(["vm"], {"vm"}), (["pi", "vm"], RAN)])
async def test_a_pod_follows_data_that_only_the_vm_has(home, holders, expected):
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": holders}]}
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = {**spec, "capacity": {"storage": "1Gi"}, "local": {"path": "/data"}}
    volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    claim = {**spec, "volumeName": "data", "resources": {"requests": {"storage": "1Gi"}}}
    await home.cordon("pi")
    await home.create(
        message(
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"}, "spec": volume}
        ),
        message(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": "data", "namespace": "default"},
                "spec": claim,
            }
        ),
        workload("old", "Pod", spec="volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"),
    )
    await home.join("vm")
    assert await home.places("old") == expected


async def test_a_high_priority_preempts_nothing_on_the_vm(home):
    await home.cordon("pi")
    port = "ports: [{containerPort: 80, hostPort: 80}]"
    await home.create(
        workload("old", "Pod", port, "priorityClassName: system-cluster-critical", "kube-system")
    )
    await home.join("vm")
    await home.create(workload("victim", "Pod", port, "nodeName: vm"))
    assert await home.places("old") == RAN
    assert await home.places("victim", 0) == {"vm"}


async def test_daemons_and_a_forwarded_machine_at_home_are_not_affected(home):
    await home.create(workload("logs", "DaemonSet", SECRET % "token"), workload("old"))
    await only_a_vm_is_free(home)
    await home.join("garage", "forwarded", "default")
    for pod in await home.pods("old"):
        await home.delete(pod)
    assert await home.places("logs") == {"pi", "vm", "garage"}
    assert await home.places("old", 0) == {"garage"}


async def test_a_cluster_of_vms_runs_everything():
    async with sites() as cluster:
        await cluster.join("vm1")
        await cluster.cordon("vm1")
        await cluster.create(
            workload("vault"), service_of("vault"), ingress("v", "vault.home.arpa/ vault:80")
        )
        await cluster.join("vm2", "forwarded")
        assert await cluster.places("vault", 3) == {"vm2"}


async def test_copies_of_a_volume_go_to_the_vm_only_for_public_or_pinned_pods(home):
    await home.create(workload("old", "Pod"), workload("pinned", "Pod", spec="nodeSelector: {role: edge}"))
    await home.join("vm", role="edge")
    await home.create(service_of("blog", type="NodePort"), workload("blog", "Pod"), workload("new", "Pod"))
    await asyncio.sleep(15)
    refuses = tracker_of(home).refuses_copy
    names = ("old", "new", "scaled-to-zero", "blog", "pinned")
    assert [name for name in names if refuses(await home.pods(name), "pi", "vm")] == list(names[:3])
    assert not refuses(await home.pods("old"), "vm", "pi")


async def test_why_explains_the_wait_and_names_the_remedy(home):
    await home.cordon("pi")
    await home.create(workload("old", "Pod"))
    await home.join("vm")
    assert f"label it {HOME_LABEL}=true" in "".join(await home.leader.events("old"))
    pod = await home.objects.get(POD, "default", "old")
    model = SimulatedCluster(ClusterSnapshot(list((await home.objects.list(NODE)).items), [pod]))
    answer = examine(model, SchedulingSubject(pod, waiting=[pod]))
    advise(model, answer, {})
    assert [each.text for each in answer.nearest["vm"]] == [
        f"has a public address, and the pod stays at home because {Standing.RAN_AT_HOME.value}"
    ]
    assert [each.changes[0].text for each in answer.advice][:2] == [
        "uncordon pi",
        "choose vm, which then gets the pod's Secrets",
    ]


async def test_many_tasks_push_out_only_the_oldest_task(home):
    first = home.leader.runner.control_plane.scheduler.home.records
    first.add(records.LASTING, "default", "vault")
    for number in range(records.RECORDS_MAX + 1):
        first.add(records.PASSING, "default", f"task-{number}")
    await asyncio.sleep(5)
    await home.leader.resign()
    await home.leader.lead()
    second = home.leader.runner.control_plane.scheduler.home.records
    await second.loaded.wait()
    assert [second.has_application("default", each) for each in ("vault", "task-0", "task-1")] == [
        True,
        False,
        True,
    ]
