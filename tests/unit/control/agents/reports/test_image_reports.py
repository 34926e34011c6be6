"""What the leader makes of a node's report of its images."""

import random

import pytest

from orchestra.control.agents.nodes.registration import node_of, update_report
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.pb import agent_v1_pb2 as agent

SECRET = "a" * 32


def sharing(*images, **fields):
    return agent.ImageReport(shared=images, **{"address": "::1", "port": 1, "secret": SECRET, **fields})


def test_the_status_is_bounded_and_written_only_for_a_change():
    images = [{"names": [f"i{n}:{tag}" for tag in range(9)], "sizeBytes": n // 2} for n in range(200)]
    node = node_of(agent.Register(name="n1", images={"largest": images}))
    assert [len(each.names) for each in node.status.images] == [5] * 50
    assert node.status.images[0].sizeBytes == 99
    assert not update_report(node, agent.NodeReport(images={"largest": images[::-1]}))
    assert not update_report(node, agent.NodeReport())
    assert update_report(node, agent.NodeReport(images={}))
    assert not node.status.images


def test_peers_follow_the_reports():
    peers = ImagePeers(random.Random(1))
    peers.record_report("n1", sharing("a", "b", "b"))
    peers.record_report("n1", sharing("b", tls=True))
    assert (peers.find("a"), peers.find("b")) == ([], [f"https://[::1]:1/{SECRET}"])
    peers.forget("n1")
    assert peers.find("b") == []
    for port in range(1, 10):
        peers.record_report(f"n{port}", sharing("a", port=port))
    assert len(set(peers.find("a"))) == 3


@pytest.mark.parametrize("wrong", [{"address": "name"}, {"address": "::1%x"}, {"port": 0}, {"secret": "a?"}])
def test_a_wrong_place_is_not_passed_on(wrong):
    peers = ImagePeers(random.Random(1))
    peers.record_report("n1", sharing("a", **wrong))
    assert peers.find("a") == []
