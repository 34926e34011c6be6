"""The nodes of a mesh agree on the best path, and keep it while agents restart."""

from itertools import permutations

import pytest

from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.path_report import describe_paths
from tests.unit.features.mesh.agent.internet import CONE, PUBLIC, SYMMETRIC, Internet
from tests.variants import exhaustive_except

LAYOUT = {
    "far": (PUBLIC, ["far"]),
    "near": (PUBLIC, ["near"]),
    "home": (CONE, ["pi1", "pi2"]),
    "office": (CONE, ["pc"]),
    "mobile": (SYMMETRIC, ["car"]),
}
seeds = pytest.mark.parametrize("seed", exhaustive_except({0}, range(12)))


def settled(seed: int) -> Internet:
    internet = Internet(LAYOUT, seed)
    internet.sites["far"].delay = 0.1
    internet.run(30)
    return internet


def all_hops(internet: Internet, without: str = "") -> dict:
    names = [name for name in internet.machines if name != without]
    return {pair: internet.hops(*pair) for pair in permutations(names, 2)}


def best_hops(relay: str, without: str = "") -> dict:
    """Only the symmetric NAT needs a relay, towards the other NATs."""
    names = [name for _, machines in LAYOUT.values() for name in machines if name != without]
    is_relayed = lambda pair: "car" in pair and not {"far", "near"} & set(pair)  # noqa: E731
    return {pair: [relay] if is_relayed(pair) else [] for pair in permutations(names, 2)}


@seeds
def test_paths_are_direct_where_possible_and_otherwise_use_the_nearest_relay(seed):
    internet = settled(seed)
    assert all_hops(internet) == best_hops("near")
    paths = {each.member: each for each in describe_paths(internet.machines["pi1"].finder, False)}
    assert {name: (path.kind, round(path.latency_us / 1000)) for name, path in paths.items()} == {
        "far": (pb.Path.KIND_NAT, 222),
        "near": (pb.Path.KIND_NAT, 42),
        "pi2": (pb.Path.KIND_LAN, 2),
        "pc": (pb.Path.KIND_NAT, 42),
        "car": (pb.Path.KIND_RELAYED, 84),
    }


@seeds
@pytest.mark.parametrize("site", ["home", "mobile"])
def test_all_paths_work_within_ten_seconds_of_an_address_change(seed, site):
    internet = settled(seed)
    internet.run(internet.rng.uniform(0, 2))
    internet.change_address(site)
    internet.run(10)
    assert None not in all_hops(internet).values()
    internet.run(20)
    assert all_hops(internet) == best_hops("near")


@seeds
def test_another_relay_takes_over_within_ten_seconds_and_yields_again(seed):
    internet = settled(seed)
    internet.run(internet.rng.uniform(0, 2))
    internet.sites["near"].is_cut = True
    internet.run(10)
    assert all_hops(internet, without="near") == best_hops("far", without="near")
    internet.sites["near"].is_cut = False
    internet.run(30)
    assert all_hops(internet) == best_hops("near")


@seeds
@pytest.mark.parametrize("name", ["pi2", "car"])
def test_no_path_of_a_node_changes_while_its_agent_is_stopped_or_starts(seed, name):
    internet = settled(seed)
    internet.run(internet.rng.uniform(0, 2))
    for change in (internet.stop_agent, internet.start_agent):
        change(name)
        for _ in range(50):
            internet.run(0.5)
            assert all_hops(internet) == best_hops("near")


@seeds
def test_a_slow_and_lossy_link_keeps_its_paths(seed):
    internet = settled(seed)
    internet.sites["home"].delay = 0.075
    internet.sites["home"].loss = 0.05
    internet.run(30)
    for _ in range(60):
        internet.run(1)
        assert all_hops(internet) == best_hops("near")


@seeds
def test_four_nodes_agree_on_a_path_through_two_relays_and_on_its_replacement(seed):
    internet = Internet({site: (SYMMETRIC, [f"{site}1", f"{site}2", f"{site}3"]) for site in "ab"}, seed)
    internet.forward_port("a1", 4001)
    internet.forward_port("a2", 4002)
    internet.open_pairs = [{"a1", "b2"}, {"a2", "b1"}]
    internet.run(30)
    assert None not in all_hops(internet).values()
    relays = internet.hops("a3", "b3")
    internet.open_pairs.remove(set(relays))
    internet.run(15)
    assert None not in all_hops(internet).values()
    (path,) = (each for each in describe_paths(internet.machines["a3"].finder, False) if each.member == "b3")
    assert [{path.relay, path.second_relay}] == internet.open_pairs

    internet.open_pairs.clear()
    internet.run(15)
    assert not any(
        route.offer for each in internet.machines.values() for route in each.finder.routes.values()
    )


@pytest.mark.parametrize(
    ("node", "other", "advice"),
    [
        ("pi1", "near", "does not answer at 198.51.100.3: if it runs, open UDP port 7072 in its firewall"),
        ("near", "pi1", "open UDP port 7072 in the firewall of near, and allow outgoing UDP from pi1"),
        ("pi1", "pc", "or forward that port on the router of one of them"),
    ],
)
def test_a_missing_path_names_the_port_to_open(node, other, advice):
    internet = Internet(LAYOUT, seed=0)
    internet.sites["home"].is_cut = True
    internet.run(5)
    (path,) = (each for each in describe_paths(internet.machines[node].finder, False) if each.member == other)
    assert path.kind == pb.Path.KIND_NONE
    assert advice in path.problem
