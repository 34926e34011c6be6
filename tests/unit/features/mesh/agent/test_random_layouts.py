"""In random layouts, the nodes agree on their paths, find all that are promised, and report the truth.

`ORCHESTRA_TEST_SEEDS=100..2000` tries other layouts.
"""

from itertools import permutations

import pytest

from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.path_report import describe_paths
from scripts.site_network.layout import Lan, Site, machines_of
from scripts.site_network.random_layouts import random_layout
from tests.seeds import seeds
from tests.unit.features.mesh.agent.internet import PRESERVING, PUBLIC, SYMMETRIC, Internet


def kind_of(site: Site) -> str:
    if not isinstance(site, Lan):
        return PUBLIC
    return SYMMETRIC if site.symmetric else PRESERVING


@pytest.mark.parametrize("seed", seeds(1, 30))
def test_each_pair_has_a_path_or_a_reason(seed):
    layout = random_layout(seed)
    internet = Internet({site.name: (kind_of(site), machines_of(site)) for site in layout.sites}, seed)
    for name, site in internet.sites.items():
        site.is_cut = name in layout.blocked
        site.delay = internet.rng.choice([0.002, 0.01, 0.05])
    for machine, port in layout.forwarded.items():
        internet.forward_port(machine, port)
    internet.run(40)

    reported = {
        (name, path.member): path
        for name, machine in internet.machines.items()
        for path in describe_paths(machine.finder, name in layout.forwarded)
    }
    for pair in permutations(layout.machines, 2):
        hops = internet.hops(*pair)
        path = reported[pair]
        if hops is None:
            assert not layout.must_connect(*pair), (pair, layout)
            assert path.kind == pb.Path.KIND_NONE, (pair, layout)
            assert "UDP port 7072" in path.problem
        else:
            assert path.kind != pb.Path.KIND_NONE, (pair, layout)
            assert hops == [relay for relay in (path.relay, path.second_relay) if relay], (pair, layout)
