"""What stopping, starting and updating do to the stored objects of a project."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.control.controllers.plans.pods import pod_from_template
from orchestra.control.controllers.start_order.dependencies import WorkloadObserved
from orchestra.control.controllers.start_order.plan import NamespaceObserved, plan
from orchestra.features.backups.model.dumps import dumping_pods
from orchestra.features.compose import anonymous_volumes, requests
from orchestra.features.compose.commands.control.copying import split_service
from orchestra.features.compose.commands.control.signals import signal_name
from orchestra.features.compose.containers import list_containers
from orchestra.features.diagnosis.control import health
from orchestra.objects.network.published_ports import asking_since_ns, is_suspended, publishes_ports
from orchestra.objects.pods.phases import STATE_PREFIX, STOPPED
from orchestra.pb import batch, core, storage
from orchestra.pb.insight_v1_pb2 import IDLE
from tests.unit.features.compose.conversion.converting import run

PROJECT = """
services:
  db: {image: db, ports: ["5432:5432"], volumes: [/data], labels: {orchestra.dev/backup-command: dump}}
  web: {image: web, depends_on: [db]}
"""


def send(patches):
    for obj, body in patches:
        for key, value in body["metadata"]["annotations"].items():
            if value is None:
                del obj.metadata.annotations[key]
            else:
                obj.metadata.annotations[key] = value


def report(pod, state):
    del pod.status.containerStatuses[:]
    last = {"terminated": {"exitCode": 143, "reason": "Stopped"}}
    pod.status.containerStatuses.add(name=pod.spec.containers[0].name, state=state, lastState=last)


class Stopped:
    """PROJECT after `compose stop`."""

    def __init__(self):
        self.objects = run(PROJECT).stored
        self.jobs = {obj.metadata.name: obj for obj in self.objects if isinstance(obj, batch.Job)}
        self.pods = {name: pod_from_template(job) for name, job in self.jobs.items()}
        for name, pod in self.pods.items():
            pod.metadata.name = pod.metadata.uid = name
            pod.spec.nodeName = "n1"
            del pod.spec.schedulingGates[:]
            report(pod, {"waiting": {"reason": "Stopped"}})
            send(requests.hold_patches(self.jobs[name], [name]))
            send(requests.container_patches(list_containers([pod]), {STATE_PREFIX: STOPPED}))
            send(requests.suspension_patches(self.jobs[name], [name], self.objects))
        self.objects += self.pods.values()

    def start(self, name, awaited):
        send(requests.release_patches(self.jobs[name], [name]))
        send(requests.start_patches(self.jobs[name], [name], self.objects, awaited, now_ns=77))

    def releases(self, pod):
        observed = NamespaceObserved(
            [pod], lambda kind, name: WorkloadObserved(self.jobs[name], [self.pods[name]]), lambda label: []
        )
        return bool(plan(observed, 0).release)


def test_a_stopped_service_is_idle_and_so_is_its_replacement():
    project = Stopped()
    replacement = pod_from_template(project.jobs["web"])
    assert list_containers([replacement])[0].is_held
    assert project.releases(replacement)
    assert health.of_pod(project.pods["db"], 10**18) == health.Health(IDLE, "Stopped")
    assert health.of_workload(project.jobs["db"], {IDLE: 1}, 10**18) == health.Health(IDLE, "Stopped")
    assert not dumping_pods([project.pods["db"]])
    project.start("db", ())
    assert dumping_pods([project.pods["db"]])


def test_a_started_container_waits_until_its_dependency_runs_again():
    project = Stopped()
    web = project.pods["web"]
    project.start("web", {"db"})
    assert list_containers([web])[0].is_held
    assert not project.releases(web)
    project.start("db", {"db"})
    assert not project.releases(web)
    report(project.pods["db"], {"waiting": {"reason": "ContainerCreating"}})
    assert not project.releases(web)
    report(project.pods["db"], {"running": {}})
    assert project.releases(web)


def test_resumed_ports_rank_behind_those_that_were_published_meanwhile():
    project = Stopped()
    (ports,) = [obj for obj in project.objects if isinstance(obj, core.Service) and publishes_ports(obj)]
    assert is_suspended(ports)
    project.start("db", ())
    assert (is_suspended(ports), asking_since_ns(ports)) == (False, 77)


def test_down_leaves_an_anonymous_volume_unless_an_earlier_release_has_made_it():
    (claim,) = [obj for obj in run(PROJECT).stored if isinstance(obj, storage.PersistentVolumeClaim)]
    assert anonymous_volumes.is_left_by_down(claim)
    del claim.metadata.annotations["orchestra.dev/compose-left-by-down"]
    objects = run(PROJECT, after=[claim]).stored
    assert not any(map(anonymous_volumes.is_left_by_down, objects))


def test_signals_and_paths_are_read_as_docker_does():
    assert {signal_name(text) for text in ("hup", "SIGHUP", "1")} == {"SIGHUP"}
    with pytest.raises(OrchestraError, match="no signal"):
        signal_name("0")
    assert [split_service(word) for word in ("web:a:b", "./a:b", "-")] == [
        ("web", "a:b"),
        ("", "./a:b"),
        ("", "-"),
    ]
