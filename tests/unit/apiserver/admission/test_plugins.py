"""Admission of pods, PriorityClasses, RuntimeClasses and Ingresses."""

import random

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission import controller_plugins
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import AlreadyExists, Forbidden, Invalid
from orchestra.master.services import ingress_warnings
from orchestra.objects.kinds import NODE, POD, PRIORITY_CLASS, RUNTIME_CLASS
from orchestra.objects.traffic.other_controllers import admitted_class
from orchestra.pb import core, networking, scheduling
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.features.ingress.control.leader import ingress
from tests.unit.store.samples import pod, sample


@pytest.fixture
async def objects(store: MemoryStore, clock: ManualClock) -> ObjectStore:
    made = ObjectStore(store, clock=clock, rng=random.Random(7), ingress_warnings=ingress_warnings)
    await made.ensure_namespaces()
    return made


def priority_class(name: str, value: int, *, default: bool = False) -> scheduling.PriorityClass:
    made = scheduling.PriorityClass(value=value, globalDefault=default)
    made.metadata.name = name
    return made


async def created(objects: ObjectStore, name: str, class_: str = "", priority: int | None = None) -> core.Pod:
    wanted = pod(name)
    if class_:
        wanted.spec.priorityClassName = class_
    if priority is not None:
        wanted.spec.priority = priority
    made: core.Pod = await objects.create(wanted)
    return made


async def test_a_pod_has_the_priority_of_its_class(objects: ObjectStore) -> None:
    await objects.create(priority_class("high", 1000))
    made = await created(objects, "a", "high")
    assert (made.spec.priority, made.spec.preemptionPolicy) == (1000, "PreemptLowerPriority")
    assert (await created(objects, "b", "high", 1000)).spec.priority == 1000
    assert (await created(objects, "c", "system-node-critical")).spec.priority == 2_000_001_000
    assert (await created(objects, "d")).spec.priority == 0
    with pytest.raises(Forbidden, match='pods "e" is forbidden: no PriorityClass with name low was found'):
        await created(objects, "e", "low")
    with pytest.raises(Forbidden, match=r"value of priority \(5\) must not be provided in pod spec"):
        await created(objects, "e", priority=5)


async def test_the_default_class(objects: ObjectStore) -> None:
    await created(objects, "before")
    await objects.create(priority_class("usual", 10, default=True))
    made = await created(objects, "a")
    assert (made.spec.priority, made.spec.priorityClassName) == (10, "usual")
    with pytest.raises(Forbidden, match="PriorityClass usual is already marked as default"):
        await objects.create(priority_class("other", 20, default=True))
    await objects.create(priority_class("other", 20))
    with pytest.raises(Forbidden, match="PriorityClass usual is already marked as default"):
        await objects.mutate(PRIORITY_CLASS, "", "other", lambda found: setattr(found, "globalDefault", True))
    await objects.delete(PRIORITY_CLASS, "", "usual")
    assert not (await created(objects, "b")).spec.priorityClassName


async def test_a_default_class_written_elsewhere_is_used_at_once(
    store: MemoryStore, clock: ManualClock
) -> None:
    here, there = ObjectStore(store, clock=clock), ObjectStore(store, clock=clock)
    await here.ensure_namespaces()
    await created(here, "a")
    await there.create(priority_class("usual", 10, default=True))
    assert (await created(here, "b")).spec.priority == 10
    await there.delete(PRIORITY_CLASS, "", "usual")
    assert (await created(here, "c")).spec.priority == 0


async def test_invalid_priority_classes_are_refused(objects: ObjectStore) -> None:
    with pytest.raises(Invalid, match="prefix are reserved for system use only"):
        await objects.create(priority_class("system-own", 1))
    with pytest.raises(Invalid, match="maximum allowed value of a user defined priority is 1000000000"):
        await objects.create(priority_class("own", 1_000_000_001))


async def test_a_pod_of_a_missing_runtime_class_is_refused(objects: ObjectStore) -> None:
    await objects.create(sample(RUNTIME_CLASS, "fast"))
    wanted = pod("a")
    wanted.spec.runtimeClassName = "fast"
    await objects.create(wanted)
    await objects.delete(RUNTIME_CLASS, "", "fast")
    wanted.metadata.name = "b"
    with pytest.raises(Forbidden, match='RuntimeClass "fast" not found'):
        await objects.create(wanted)
    assert len((await objects.list(POD)).items) == 1


async def test_only_a_callers_node_begins_as_not_ready(store: MemoryStore, clock: ManualClock) -> None:
    api = ObjectStore(store, clock=clock, plugins=controller_plugins())
    (taint,) = (await api.create(sample(NODE, "a"))).spec.taints
    assert (taint.key, taint.effect) == ("node.kubernetes.io/not-ready", "NoSchedule")
    assert not (await api.guarded(()).create(sample(NODE, "b"))).spec.taints


async def test_an_ingress_class_that_does_not_exist_gives_a_warning(objects: ObjectStore) -> None:
    async def warnings_after_class(name: str) -> list[str]:
        spec = {"controller": "orchestra.dev/ingress"}
        await objects.create(networking.IngressClass(metadata={"name": name}, spec=spec))
        made, said = ingress(name, "a.org/ web"), []
        made.spec.ingressClassName = "contour"
        await objects.create(made, write_options=WriteOptions(warn=said.append))
        return [each.partition(". ")[0] for each in said]

    assert await warnings_after_class("other") == []
    assert await warnings_after_class("orchestra") == ['The IngressClass "contour" does not exist']
    assert await warnings_after_class("contour") == []


async def test_an_ingress_that_gets_the_default_class_is_warned_about_on_each_write(
    objects: ObjectStore,
) -> None:
    metadata = {"name": "orchestra", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}
    await objects.create(
        networking.IngressClass(metadata=metadata, spec={"controller": "orchestra.dev/ingress"})
    )
    said = []
    # These are the options of a gRPC call, such as that of `orchestra annotate`.
    options = WriteOptions(warn=said.append)
    stored = await objects.create(ingress("a", "a.org/ web", invented="x"), write_options=options)
    assert said == ["Orchestra ignores the annotation nginx.ingress.kubernetes.io/invented"]
    changed = ingress("a", "a.org/ web", auth_type="digest")
    changed.spec.ingressClassName = stored.spec.ingressClassName
    await objects.update(changed, write_options=options)
    assert [each.partition(".")[0] for each in said[1:]] == ["This Ingress is not served"]


async def test_a_refused_write_is_not_described_as_stored(objects: ObjectStore) -> None:
    said = []
    options = WriteOptions(warn=said.append)
    made = ingress("a", "a.org/ web", auth_type="digest")
    made.spec.ingressClassName = "orchestra"
    await objects.create(made, write_options=options)
    assert [each.partition(".")[0] for each in said] == ["This Ingress is not served"]
    with pytest.raises(AlreadyExists):
        await objects.create(made, write_options=options)
    assert len(said) == 1


async def test_warnings_for_nginx_end_when_that_controller_is_installed(objects: ObjectStore) -> None:
    async def warnings(name: str, *more_peers) -> list[str]:
        made, said = ingress(name, "a.org/ web", invented="x"), []
        made.spec.ingressClassName = "nginx"
        peers = [{"namespaceSelector": {"matchLabels": {"name": "ingress-nginx"}}}, *more_peers]
        policy = networking.NetworkPolicy(metadata=made.metadata, spec={"ingress": [{"from": peers}]})
        for each in (made, policy):
            await objects.create(each, write_options=WriteOptions(warn=said.append))
        return [each.partition(",")[0] for each in said]

    ignored = "Orchestra ignores the annotation nginx.ingress.kubernetes.io/invented"
    for name, controller in (("orchestra", "orchestra.dev/ingress"), ("other", "example.org/other")):
        await objects.create(
            networking.IngressClass(metadata={"name": name}, spec={"controller": controller})
        )
    assert await warnings("a") == [ignored, "The NetworkPolicy a admits the pods of ingress-nginx"]
    assert await warnings("b", {"namespaceSelector": {}}) == [ignored]
    spec = {"controller": "k8s.io/ingress-nginx"}
    await objects.create(networking.IngressClass(metadata={"name": "internal"}, spec=spec))
    assert [each[:40] for each in await warnings("c")] == ['The IngressClass "nginx" does not exist.']


@pytest.mark.parametrize(("ports", "expected"), [([], ""), ([{"port": {"intVal": 9090}}], "nginx")])
def test_a_policy_may_admit_the_proxy_in_a_rule_of_its_own(ports: list[dict], expected: str) -> None:
    controller = {"from": [{"namespaceSelector": {"matchLabels": {"name": "ingress-nginx"}}}]}
    proxy = {"from": [{"namespaceSelector": {}}], "ports": ports}
    assert admitted_class(networking.NetworkPolicy(spec={"ingress": [controller, proxy]})) == expected
