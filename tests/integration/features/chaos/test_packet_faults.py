"""Partitions, delay and packet loss, measured in real network namespaces."""

import contextlib
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.features.chaos.network.injection import PacketFault, remove_rules
from orchestra_agent.features.chaos.network.rules import Scope
from orchestra_agent.network.kernel import netns
from tests.integration.network.fault_rig import (
    PATIENCE_SECONDS,
    Rig,
    assert_arrives,
    assert_dropped,
    connection,
    datagram,
    is_readable,
    networks,
    run,
)
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

PARTITION = FaultSpec(kind=FaultSpec.PARTITION)
REJECTION = FaultSpec(kind=FaultSpec.PARTITION, reject=True)


@pytest.fixture
def rig() -> Iterator[Rig]:
    with contextlib.ExitStack() as stack:
        yield Rig(stack)


def test_a_partition_silently_cuts_every_path_to_its_peers_and_no_other(rig: Rig) -> None:
    with rig.fault(PARTITION) as fault:
        for near, far in rig.to_peers:
            assert_dropped(fault, near, far)
            assert_dropped(fault, far, near)
        for client in (rig.gateway, rig.pod):
            assert_dropped(fault, client, rig.peer_pod, via=rig.SERVICE)
        for near in (rig.machine, rig.pod):
            assert_arrives(near, rig.outsider)
            assert_arrives(rig.outsider, near)
    for near, far in rig.to_peers:
        assert_arrives(near, far)
    assert_arrives(rig.gateway, rig.peer_pod, via=rig.SERVICE)
    assert "orchestra-fault" not in run(rig.namespace, "nft", "list", "tables")


def test_traffic_within_the_machine_passes_even_if_all_addresses_are_peers(rig: Rig) -> None:
    with rig.fault(PARTITION, Scope(networks("0.0.0.0/0", "::/0"))) as fault:
        for one, other in ((rig.gateway, rig.pod), (rig.machine6, rig.pod6), (rig.machine, rig.loopback(1))):
            assert_arrives(other, one)
            assert_arrives(one, other)
        assert_dropped(fault, rig.outsider, rig.pod)


def test_an_open_connection_stalls_and_then_goes_on(rig: Rig) -> None:
    with connection(rig.machine, rig.peer) as (near, far):
        with rig.fault(PARTITION), rig.machine.bind(socket.SOCK_STREAM) as client:
            near.sendall(b"out")
            far.sendall(b"in")
            client.settimeout(0.1)
            with pytest.raises(TimeoutError):
                client.connect((rig.peer.ip, 1))
            assert not is_readable(near)
            assert not is_readable(far)
        assert (far.recv(9), near.recv(9)) == (b"out", b"in")


@pytest.mark.parametrize("direction", [FaultSpec.IN, FaultSpec.OUT])
def test_a_one_way_partition(rig: Rig, direction: FaultSpec.Direction) -> None:
    with rig.fault(FaultSpec(kind=FaultSpec.PARTITION, direction=direction)) as fault:
        for near, far in rig.to_peers:
            sender, receiver = (near, far) if direction == FaultSpec.OUT else (far, near)
            assert_dropped(fault, sender, receiver)
            assert_arrives(receiver, sender)


def test_a_rejecting_partition_refuses_and_resets(rig: Rig) -> None:
    with connection(rig.pod, rig.peer_pod) as (near, _), rig.fault(REJECTION):
        near.sendall(b"x")
        with pytest.raises(ConnectionResetError):
            near.recv(1)
        for one, other in rig.to_peers:
            for client, server in ((one, other), (other, one)):
                with pytest.raises(ConnectionRefusedError), connection(client, server):
                    pass
        with rig.peer.bind(socket.SOCK_DGRAM) as sender, rig.machine.bind(socket.SOCK_DGRAM) as receiver:
            sender.connect(receiver.getsockname())
            sender.send(b"x")
            with pytest.raises(ConnectionRefusedError):
                sender.recv(1)


def test_everyone_adds_pods_and_own_ports_but_no_other_programs(rig: Rig) -> None:
    scope = Scope(rig.PEERS, everyone=True, own_pods=rig.OWN_PODS, own_ports=[("udp", 7000)])
    with rig.fault(PARTITION, scope) as fault:
        assert_dropped(fault, rig.outsider, rig.pod)
        assert_dropped(fault, rig.pod, rig.outsider)
        assert_dropped(fault, rig.outsider, rig.machine, port=7000)
        assert_dropped(fault, rig.in_mesh, rig.machine)
        assert_dropped(fault, rig.machine, rig.in_mesh)
        assert_arrives(rig.outsider, rig.machine, port=7001)
        assert_arrives(rig.machine, rig.outsider, port=7000)
        assert_arrives(rig.pod, rig.machine, port=7000)
        assert_arrives(rig.gateway, rig.pod)


def test_spared_ports_and_marked_sockets_keep_their_connections(rig: Rig) -> None:
    scope = Scope(rig.PEERS, spared_ports=[22], spared_mark=77)
    with connection(rig.machine, rig.peer, mark=77) as (near, far), rig.fault(PARTITION, scope) as fault:
        far.sendall(b"x")
        assert near.recv(1) == b"x"
        with (
            connection(rig.peer, rig.machine, port=22),
            connection(rig.machine6, rig.peer6, port=22),
            connection(rig.gateway, rig.tunnelled_pod, mark=77),
        ):
            assert fault.packets() == 0


def test_nodes_that_share_a_namespace(rig: Rig) -> None:
    own, peer, third = rig.loopback(2), rig.loopback(3), rig.loopback(4)
    own_networks = [*networks(own.ip), *rig.OWN_PODS]
    scope = Scope([*networks(peer.ip), *rig.PEERS], own_networks, spared_mark=77)
    with connection(own, peer, mark=77) as (near, far), rig.fault(PARTITION, scope) as fault:
        far.sendall(b"x")
        assert near.recv(1) == b"x"
        for one, other in ((own, peer), (rig.pod, rig.peer_pod)):
            assert_dropped(fault, one, other)
            assert_dropped(fault, other, one)
        for one, other in ((own, third), (third, peer), (rig.machine, rig.peer), (rig.gateway, rig.pod)):
            assert_arrives(one, other)
    scope = Scope((), own_networks, everyone=True, own_pods=rig.OWN_PODS, own_ports=[("udp", 7000)])
    with rig.fault(PARTITION, scope) as fault:
        assert_dropped(fault, third, own, port=7000)
        assert_dropped(fault, rig.machine, rig.pod)
        assert_arrives(own, third, port=7000)
        assert_arrives(rig.gateway, rig.pod)
    with rig.fault(
        FaultSpec(kind=FaultSpec.DELAY, delay_ms=1), Scope(networks(peer.ip), own_networks)
    ) as fault:
        assert_arrives(own, peer)
        assert fault.packets() == 1


def test_each_packet_to_a_peer_is_delayed_once(rig: Rig) -> None:
    with rig.fault(FaultSpec(kind=FaultSpec.DELAY, delay_ms=50)) as fault:
        for count, (near, far) in enumerate(rig.to_peers, 1):
            started = time.monotonic()
            assert_arrives(near, far)
            assert time.monotonic() - started >= 0.05
            assert_arrives(far, near)
            assert fault.packets() == count
        assert_arrives(rig.pod, rig.peer_pod, via=rig.SERVICE)
        data = bytes(range(256)) * 1024
        with connection(rig.machine, rig.peer) as (client, server), ThreadPoolExecutor(1) as thread:
            thread.submit(client.sendall, data)
            with server.makefile("rb") as stream:
                assert stream.read(len(data)) == data


def test_removal_releases_delayed_packets(rig: Rig) -> None:
    hour = FaultSpec(kind=FaultSpec.DELAY, delay_ms=3_600_000)
    with rig.fault(hour) as fault, datagram(rig.pod, rig.peer) as inbox:
        assert not is_readable(inbox)
        with ThreadPoolExecutor(1) as thread:
            thread.submit(fault.remove).result()
        assert is_readable(inbox, PATIENCE_SECONDS)


def test_loss_drops_its_share_once(rig: Rig) -> None:
    for near, far in ((rig.machine6, rig.peer6), (rig.pod, rig.tunnelled_pod)):
        with (
            rig.fault(FaultSpec(kind=FaultSpec.LOSS, loss=0.3)) as fault,
            near.bind(socket.SOCK_DGRAM) as sender,
            far.bind(socket.SOCK_DGRAM) as receiver,
        ):
            received = 0
            for sent in range(50, 2001, 50):
                for _ in range(50):
                    sender.sendto(b"x", receiver.getsockname())
                deadline = time.monotonic() + PATIENCE_SECONDS
                while received + fault.packets() < sent:
                    assert time.monotonic() < deadline
                    while is_readable(receiver, 0):
                        received += len(receiver.recv(1))
            assert not is_readable(receiver)
            # Seven standard deviations to either side of 600.
            assert 450 < fault.packets() < 750


def test_overlapping_faults_are_independent(rig: Rig) -> None:
    with rig.fault(PARTITION) as first, rig.fault(FaultSpec(kind=FaultSpec.LOSS, loss=1)) as second:
        with datagram(rig.machine, rig.peer) as inbox:
            assert not is_readable(inbox)
        assert first.packets() + second.packets() == 1
        first.remove()
        assert_dropped(second, rig.machine, rig.peer)


_APPLY_AND_DIE = """
import os, sys
from ipaddress import ip_network
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.features.chaos.network.injection import PacketFault
from orchestra_agent.features.chaos.network.rules import Scope
scope = Scope([ip_network(sys.argv[1])])
PacketFault("partition", FaultSpec(kind=FaultSpec.PARTITION), scope, 0.5).apply()
PacketFault("delay", FaultSpec(kind=FaultSpec.DELAY, delay_ms=3_600_000), scope, None).apply()
os._exit(0)
"""


def test_the_kernel_ends_the_faults_of_a_dead_process(rig: Rig) -> None:
    with netns.entered(rig.namespace):
        subprocess.run([sys.executable, "-c", _APPLY_AND_DIE, rig.peer.ip], check=True)
    time.sleep(0.6)
    assert_arrives(rig.machine, rig.peer)
    assert run(rig.namespace, "nft", "list", "tables").count("orchestra-fault") == 2
    with netns.entered(rig.namespace):
        for name in ("partition", "delay", "never-applied"):
            remove_rules(name)
    assert "orchestra-fault" not in run(rig.namespace, "nft", "list", "tables")


@pytest.mark.parametrize("verb", ["flush", "delete"])
def test_a_fault_notices_that_its_rules_are_gone(rig: Rig, verb: str) -> None:
    with rig.fault(FaultSpec(kind=FaultSpec.DELAY, delay_ms=5), seconds=86_400, name="gone") as fault:
        run(rig.namespace, "nft", verb, "table", "inet", "orchestra-fault-gone")
        with pytest.raises(OSError, match="the rules of the fault gone are gone"):
            fault.packets()


@pytest.mark.parametrize(
    ("name", "spec", "scope", "seconds", "message"),
    [
        ("a b", PARTITION, Scope(()), None, "a fault's name must be"),
        ("a", FaultSpec(kind=FaultSpec.KILL), Scope(()), None, "act on packets"),
        ("a", PARTITION, Scope(()), 0, "more than 0 seconds"),
        ("a", PARTITION, Scope((), own_ports=[("icmp", 1)]), None, "1/icmp is not"),
    ],
)
def test_bad_arguments(name: str, spec: FaultSpec, scope: Scope, seconds: float | None, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        PacketFault(name, spec, scope, seconds)
