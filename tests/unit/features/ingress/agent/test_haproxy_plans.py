"""Plans and changes for HAProxy, without HAProxy."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, FrontListener, host_key
from orchestra_agent.features.ingress.haproxy.files import render_files
from orchestra_agent.features.ingress.haproxy.hosts import WEIGHT_RANGE
from orchestra_agent.features.ingress.haproxy.plan import ProxyPlan, ProxyPlanner
from orchestra_agent.features.ingress.haproxy.state import ProxyState, advance_state, fresh_state
from tests.integration.features.ingress.haproxy.rig import EXACT, PATTERN, PLAIN, backend, host, rule


def planned(*hosts: routes.Host, **endpoints: list[str]) -> ProxyPlan:
    wanted = DesiredConfig(
        {PLAIN.name: FrontListener(PLAIN, (("0.0.0.0", 80),))},
        {host_key(each): each for each in hosts},
        endpoints={
            ("default", name, 80): frozenset((ip, 80) for ip in ips) for name, ips in endpoints.items()
        },
        sources=("10.0.0.254", "fd00::fe"),
    )
    return ProxyPlanner().plan(wanted, {})


def looked_up(entries: dict[str, str], key: str) -> str | None:
    return next((entries[key[:size]] for size in range(len(key), 0, -1) if key[:size] in entries), None)


def many(count: int) -> list[routes.Host]:
    return [host(f"h{number}.test", rule("", f"s{number}")) for number in range(count)]


@pytest.mark.parametrize("weights", [(1, 1), (70, 30), (1, 2, 4), (1, 1_000_000), (1_000_000, 1, 1)])
def test_weights_get_their_share_of_the_random_numbers(weights: tuple[int, ...]) -> None:
    plan = planned(host("", rule(backends=[backend(f"s{at}", each) for at, each in enumerate(weights)])))
    (target,) = {value for value in plan.entries.values() if value.startswith("/w")}
    counts = Counter(
        looked_up(plan.entries, f"{target}:{WEIGHT_RANGE + number}") for number in range(WEIGHT_RANGE)
    )
    assert None not in counts
    for count, weight in zip(counts.values(), weights, strict=True):
        assert count == pytest.approx(WEIGHT_RANGE * weight / sum(weights), abs=len(weights))


def test_the_commands_for_a_new_route_do_not_grow_with_the_others() -> None:
    _, change = advance_state(fresh_state(planned(*many(300))), planned(*many(301), s300=["10.0.0.1"]))
    commands = [
        " ".join(each.text.split()[:2]) for each in change.preparing + change.switching + change.clearing
    ]
    assert commands == ["add server", "enable server", "add map"]


def test_reloads_get_rarer_as_routes_are_added() -> None:
    state, reloads = fresh_state(planned()), []
    for count in range(20, 400, 20):
        plan = planned(*many(count))
        state, change = advance_state(state, plan) or (fresh_state(plan), None)
        reloads += [count] if change is None else []
    assert reloads == [80, 180, 380]


def test_hosts_with_the_same_conditions_share_them_and_need_no_reload() -> None:
    def canary(name: str) -> routes.Host:
        return host(
            f"{name}.test", rule("", f"{name}2", headers=[{"name": "canary", "value": "1"}]), rule("", name)
        )

    assert advance_state(fresh_state(planned(canary("a"))), planned(canary("a"), canary("b"))) is not None


def test_a_path_that_comes_before_all_conditions_leads_to_no_chain() -> None:
    entries = planned(host("a.test", rule("/plain", "a"), rule("/x.*", "b", PATTERN))).entries
    assert {key.partition("/")[2]: value[:2] == "/c" for key, value in entries.items() if key[0] != "/"} == {
        "plain/": False,
        "plain?": False,
        "": True,
    }


def test_between_any_two_commands_a_request_has_its_old_route_or_its_new_one() -> None:
    chance = random.Random(1)
    paths = ["", "/a", "/a/b", "/a/b/c", "/b"]

    def some_plan() -> ProxyPlan:
        chosen = sorted(chance.sample(paths, chance.randint(0, 4)), key=len, reverse=True)
        rules = [rule(path, f"s{chance.randrange(9)}", chance.choice([0, 0, EXACT])) for path in chosen]
        return planned(host("a.test", *rules))

    state = fresh_state(some_plan())
    start = next(iter(planned(host("a.test", rule("", "a"))).entries)).removesuffix("/")
    keys = [f"{start}{path}{end}?" for path in paths for end in ("/", "", "/x")]
    for _ in range(200):
        after, change = advance_state(state, some_plan())
        entries = dict(state.entries)
        for command in change.switching:
            verb, _, _, key, *value = command.text.split()
            assert (key in entries) == (verb != "add")
            entries.pop(key, None)
            if value:
                entries[key] = value[0]
            for each in keys:
                assert looked_up(entries, each) in (
                    looked_up(state.entries, each),
                    looked_up(after.entries, each),
                )
        assert entries == after.entries
        state = after


def test_a_backend_that_gets_a_route_again_loses_its_old_endpoints_first() -> None:
    web = host("a.test", rule("", "web"))
    state, change = advance_state(fresh_state(planned(web, web=["10.0.0.1"])), planned())
    assert not change.clearing
    _, change = advance_state(state, planned(web, web=["10.0.0.2"]))
    assert [each.text.split()[0] for each in change.preparing] == ["add", "enable", "disable"]


def test_a_reload_frees_thousands_of_disabled_servers() -> None:
    web = host("a.test", rule("", "web"))
    state = fresh_state(planned(web, web=[f"10.0.{number // 250}.{number % 250}" for number in range(2001)]))
    assert advance_state(state, planned(web, web=["10.0.0.1"])) is not None
    assert advance_state(state, planned(web, web=[])) is None


def test_each_family_has_its_source_address() -> None:
    pools = planned(host("", rule("", "web")), web=["10.0.0.1", "fd00::1", "127.0.0.1"]).pools.values()
    assert sorted(each for pool in pools for each in (pool.servers or {}).values()) == [
        "10.0.0.1:80 source 10.0.0.254:0",
        "127.0.0.1:80",
        "[fd00::1]:80 source [fd00::fe]:0",
    ]


def test_a_stored_state_gives_the_same_files_and_no_change() -> None:
    plan = planned(host("*.test", rule("/%ff", "web"), rule("/x.*", "web", PATTERN)), web=["10.0.0.1"])
    loaded = ProxyState.load(fresh_state(plan).dump())
    assert render_files(loaded, "stamp", (2, 6)) == render_files(fresh_state(plan), "stamp", (2, 6))
    assert not advance_state(loaded, plan)[1]
    assert advance_state(replace(loaded, steps=set()), plan) is None
