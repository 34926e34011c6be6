"""`status`, `doctor` and the overview answer under each kind of fault, and name what is down."""

import asyncio
import subprocess
import sys

import pytest

from orchestra.base.errors import Unavailable
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra.testing import Cluster, CommandError
from scripts.harness.diagnosis import COMMANDS, Answer
from tests.integration.clusters import cluster_of
from tests.integration.etcd_server import EtcdServer
from tests.needs import needs_pod_network
from tests.variants import exhaustive_except
from tests.waiting import until_blocking

pytestmark = needs_pod_network

# For each kind, how to inject it, and whether it takes the machine out of service.
FAULTS = {
    "KILL": (Cluster.kill, True),
    "FREEZE": (Cluster.freeze, True),
    "POWER_OFF": (Cluster.power_off, True),
    "PARTITION": (Cluster.partition, True),
    "DELAY": (lambda cluster, machine: cluster.delay(machine, seconds=0.1), False),
    "LOSS": (lambda cluster, machine: cluster.loss(machine, percent=10), False),
}
KINDS = [name for name, number in FaultSpec.Kind.items() if number]


@pytest.fixture(scope="module")
def running():
    with Cluster(nodes=3, masters=3, internet=False) as cluster:
        yield cluster


@pytest.fixture
def cluster(running):
    yield running
    running.heal()


def diagnose(cluster, command, *flags):
    """Returns the problems that a command reports."""
    try:
        answer = Answer(command, cluster.run([command, "-o", "json", *flags], timeout=300), "")
    except CommandError as error:
        answer = Answer(command, error.stdout, error.stderr)
    assert answer.defects() == []
    return answer.problems()


def wait_until_named(cluster, *words):
    def names_all(problems):
        return all(any(word in each for each in problems) for word in words)

    def overview():
        problems = cluster.client.summary(timeout=120).problems
        assert not [each for each in problems if each.id.startswith("check/")]
        return [f"{each.subject.name} {each.text}" for each in problems if each.state == pb.BAD]

    # A fault of the leader ends the requests that were forwarded to it.
    until_blocking(overview, names_all, retry_on=(Unavailable,))
    for command in COMMANDS:
        until_blocking(lambda: diagnose(cluster, command), names_all)  # noqa: B023


@pytest.mark.parametrize("role", ["follower", pytest.param("leader", marks=pytest.mark.exhaustive)])
@pytest.mark.parametrize("kind", exhaustive_except(["PARTITION"], KINDS))
def test_a_fault_of_a_node_and_a_master(cluster, kind, role):
    inject, is_outage = FAULTS[kind]
    leader = cluster.leader()
    master = leader if role == "leader" else max(set(cluster.masters) - {leader})
    inject(cluster, "n3")
    inject(cluster, master)
    wait_until_named(cluster, *(("n3", master) if is_outage else ()))


def test_nodes_that_reach_the_masters_but_not_each_other(cluster):
    cluster.partition("n1", "n2")
    wait_until_named(cluster, "n1", "n2")


def test_without_a_majority(cluster):
    for master in sorted(cluster.masters)[1:]:
        cluster.kill(master)
    assert diagnose(cluster, "status", "--request-timeout=2s")
    until_blocking(lambda: diagnose(cluster, "doctor"), lambda found: "no master leads" in " ".join(found))


@pytest.mark.exhaustive
async def test_without_the_external_etcd(tmp_path):
    etcd = EtcdServer(tmp_path / "etcd")
    etcd.start()
    try:
        async with cluster_of(1, store=f"etcd://{etcd.address}") as (cluster, _):
            etcd.kill()
            for command in COMMANDS:
                words = [
                    sys.executable,
                    "-P",
                    "-m",
                    "orchestra",
                    command,
                    f"--server={cluster.server}",
                    "-ojson",
                ]
                done = await asyncio.to_thread(subprocess.run, words, capture_output=True, text=True)
                answer = Answer(command, done.stdout, done.stderr)
                assert (done.returncode, answer.defects()) == (1, []), answer
    finally:
        etcd.kill()
