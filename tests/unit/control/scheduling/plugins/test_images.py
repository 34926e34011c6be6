"""Nodes that have a pod's images."""

from collections import Counter

import pytest

from orchestra.control.scheduling.model.pod_shape import shape_of
from tests.unit.control.scheduling.algorithm.test_cycle import cluster, node, pod

DIGEST = "sha256:" + "a" * 64


def having(name, image, megabytes=900):
    made = node(name)
    made.status.images.add(names=[image], sizeBytes=megabytes << 20)
    return made


def shape(image, owner=""):
    made = pod(owner=owner)
    made.spec.containers[0].image = image
    return shape_of(made)


@pytest.mark.parametrize(
    ("written", "listed"),
    [
        ("nginx", "docker.io/library/nginx:latest"),
        ("web:2", "web:2"),
        (f"a.io/b:1@{DIGEST}", f"a.io/b@{DIGEST}"),
    ],
)
def test_the_node_that_gets_the_image_wins(written, listed):
    view, cycle = cluster(having("a", "other:1"), having("b", "other:1"))
    loser = "b" if cycle.choose(shape(written)).node == "a" else "a"
    view.place("busy", loser, shape(""))
    assert not view.set_node(having(loser, listed)), "an image lets no waiting pod fit"
    assert cycle.choose(shape(written)).node == loser
    assert cycle.choose(shape("Not An Image")).node != loser


def test_replicas_stay_spread():
    view, cycle = cluster(having("a", "web:2", 5000), node("b"), node("c"))
    counts, replica = Counter(a=0, b=0, c=0), shape("web:2", "set")
    for number in range(60):
        chosen = cycle.choose(replica).node
        view.place(str(number), chosen, replica)
        counts[chosen] += 1
        assert max(counts.values()) - min(counts.values()) <= 1
    assert view.node_of("0") == "a"
