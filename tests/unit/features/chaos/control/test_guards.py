"""Which faults the guards refuse. Master m1 shares its machine with node n1."""

import pytest

from orchestra.base.errors import BadRequest, PreconditionFailed
from orchestra.features.chaos.control.guards import check
from orchestra.features.chaos.control.model import Cluster, Master
from orchestra.features.chaos.control.plans import plan_fault
from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.failover_readiness import REPLICA_STATE
from orchestra.pb import core, storage
from orchestra.pb.faults_v1_holders_pb2 import Daemon
from orchestra.pb.faults_v1_pb2 import FaultSpec, InjectRequest
from orchestra.pb.mesh_v1_pb2 import Member

ROOT = Daemon(is_root=True, boot_id="boot")


def node(name, address):
    found = core.Node()
    found.metadata.name = name
    found.status.nodeInfo.bootID = "boot"
    found.status.addresses.add(type="InternalIP", address=address)
    found.status.conditions.add(type="Ready", status="True")
    return found


def cluster_of(masters=3, down=(), learners=(), **fields):
    names = [f"m{number}" for number in range(1, masters + 1)]
    return Cluster(
        {
            name: Master(name, f"10.0.0.{name[1]}:7070", (), name not in learners, name not in down, ROOT)
            for name in names
        },
        {"n1": node("n1", "10.0.0.1"), "n2": node("n2", "10.0.0.12"), "n3": node("n3", "10.0.0.13")},
        **fields,
    )


def effect_of(cluster, spec, *, spare_master=False):
    daemons = dict.fromkeys(
        [*(f"master/{it}" for it in cluster.masters), "node/n1", "node/n2", "node/n3"], ROOT
    )
    return plan_fault(spec, cluster, daemons, spare_master=spare_master).effect


def refusal(cluster, spec, active=(), seconds=10, **options):
    request = InjectRequest(spec=spec, duration_ms=seconds * 1000, **options)
    effect = effect_of(cluster, spec, spare_master=request.spare_master)
    try:
        check(request, effect, [effect_of(cluster, each) for each in active], cluster)
    except PreconditionFailed as error:
        return error.message
    return ""


def fault(kind, **fields):
    return FaultSpec(kind=kind, **fields)


KILL_M2 = fault("KILL", master="m2")


@pytest.mark.parametrize(
    ("options", "active", "spec", "is_refused"),
    [
        ({}, [], KILL_M2, False),
        ({"masters": 1}, [], fault("KILL", master="m1"), True),
        ({"masters": 1}, [], fault("PARTITION", node="n1"), True),
        ({"masters": 1}, [], fault("FREEZE", node="n1"), False),
        ({"masters": 1}, [], fault("PARTITION", master="m1", peers=["n2"]), False),
        ({"masters": 2}, [], KILL_M2, True),
        ({"masters": 2, "has_external_store": True}, [], KILL_M2, False),
        ({"masters": 2, "learners": ["m2"]}, [], KILL_M2, False),
        ({"down": ["m3"]}, [], KILL_M2, True),
        ({"down": ["m3"]}, [], fault("POWER_OFF", node="n2"), False),
        ({}, [KILL_M2], fault("FREEZE", master="m3"), True),
        ({}, [KILL_M2], fault("POWER_OFF", node="n1"), True),
        ({}, [KILL_M2], fault("PARTITION", master="m3", peers=["n1"], direction="IN"), True),
        ({}, [], fault("PARTITION", master="m3", peers=["m1"]), False),
        ({"masters": 5}, [KILL_M2], fault("KILL", master="m3"), False),
        ({}, [KILL_M2], fault("LOSS", master="m3", loss=0.02), False),
        ({}, [KILL_M2], fault("LOSS", master="m3", loss=0.5), True),
        ({}, [KILL_M2], fault("DELAY", master="m3", delay_ms=150), False),
        (
            {},
            [KILL_M2, fault("DELAY", node="n1", delay_ms=150)],
            fault("DELAY", master="m3", delay_ms=150),
            True,
        ),
    ],
)
def test_the_quorum(options, active, spec, is_refused):
    cluster = cluster_of(**options)
    assert ("--allow-quorum-loss" in refusal(cluster, spec, active)) == is_refused
    assert refusal(cluster, spec, active, allow_quorum_loss=True) == ""


def test_a_spared_master_does_not_count():
    assert refusal(cluster_of(1), fault("POWER_OFF", node="n1"), spare_master=True) == ""


def test_a_machine_cannot_be_cut_from_itself():
    with pytest.raises(BadRequest, match="master m1 runs on the machine of node n1"):
        effect_of(cluster_of(), fault("PARTITION", node="n1", peers=["m1"]))


@pytest.mark.parametrize(
    ("site", "overlaps", "peers"),
    [
        ("far", False, ["10.0.0.13", "10.95.0.6"]),
        ("far", True, ["10.95.0.6"]),
        ("home", True, ["10.0.0.13", "10.95.0.6"]),
    ],
)
def test_the_addresses_of_a_peer_in_the_mesh(site, overlaps, peers):
    members = [
        Member(name="n2", site="home", address="10.95.0.4", local_address="10.0.0.12"),
        Member(
            name="n3", site=site, address="10.95.0.6", local_address="10.0.0.13", uses_mesh_address=overlaps
        ),
    ]
    spec = fault("PARTITION", node="n2", peers=["n3"])
    (scope,) = plan_fault(spec, cluster_of(mesh_members=members), {"node/n2": ROOT}).order.scopes
    assert scope.peers == peers


def volume_on(node_name, **annotations):
    volume = storage.PersistentVolume()
    volume.metadata.name = "pv"
    volume.metadata.annotations.update({volumes.PROVISIONED_BY: volumes.PROVISIONER, **annotations})
    volume.spec.storageClassName = "replicated"
    volume.spec.claimRef.namespace = "shop"
    volume.spec.claimRef.name = "data"
    volumes.set_home(volume, "volumes")
    volumes.set_node(volume, node_name)
    return volume


def with_volume(volume, masters=3):
    storage_class = storage.StorageClass(parameters={"copySeconds": "180"})
    storage_class.metadata.name = "replicated"
    return cluster_of(masters, volumes=[volume], classes=[storage_class])


@pytest.mark.parametrize(
    ("state", "spec", "seconds", "is_refused"),
    [
        ("ageing", fault("KILL", node="n2"), 100, False),
        ("ageing", fault("KILL", node="n2"), 101, True),
        ("ageing", fault("POWER_OFF", node="n3"), 600, False),
        ("whole", fault("POWER_OFF", node="n2"), 600, False),
        ("owed", fault("POWER_OFF", node="n2"), 600, False),
        ("ageing", fault("PARTITION", node="n2", peers=["m1", "m2"]), 600, False),
        ("ageing", fault("PARTITION", node="n2", peers=["n1", "m2", "m3"]), 600, True),
        ("ageing", fault("LOSS", node="n2", loss=0.1), 600, False),
        ("ageing", fault("LOSS", node="n2", loss=0.9), 600, True),
    ],
)
def test_replicated_claims(state, spec, seconds, is_refused):
    cluster = with_volume(volume_on("n2", **{REPLICA_STATE: state}))
    message = refusal(cluster, spec, seconds=seconds)
    assert ("claim shop/data fails over 120 s after" in message) == is_refused
    assert refusal(cluster, spec, seconds=seconds, allow_data_loss=True) == ""


@pytest.mark.parametrize(
    ("masters", "spec", "is_refused"),
    [
        (1, fault("PARTITION", master="m1", peers=["n2"]), True),
        (1, fault("DELAY", master="m1", delay_ms=5), False),
        (1, fault("KILL", node="n3"), False),
        (3, fault("PARTITION", master="m2"), False),
    ],
)
def test_a_second_fault_must_not_prolong_the_loss_of_a_node(masters, spec, is_refused):
    cluster = with_volume(volume_on("n2"), masters)
    assert ("would prolong" in refusal(cluster, spec, [fault("KILL", node="n2")])) == is_refused


def test_cutting_off_the_only_master_endangers_the_other_nodes():
    cluster = with_volume(volume_on("n2"), masters=1)
    message = refusal(cluster, fault("PARTITION", master="m1"), seconds=600)
    assert "--allow-quorum-loss. It also may lose writes" in message


@pytest.mark.parametrize(
    ("state", "active", "target", "is_refused"),
    [
        (drbd.IN_SYNC, [], "n2", False),
        (drbd.LINKING, [], "n2", True),
        (drbd.LINKING, [], "n3", False),
        (drbd.IN_SYNC, [fault("FREEZE", node="n3")], "n2", True),
        (drbd.IN_SYNC, [fault("FREEZE", node="n2")], "n3", True),
    ],
)
def test_mirrored_claims(state, active, target, is_refused):
    volume = volume_on("n2")
    drbd.write_mirror(volume, drbd.Mirror(state=state, peer="n3", is_formatted=True))
    message = refusal(with_volume(volume), fault("POWER_OFF", node=target), active)
    assert ("--allow-data-loss" in message) == is_refused
