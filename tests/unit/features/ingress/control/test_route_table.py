"""The table merges by precedence, and its changes add up to what a new table would have."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.ingress.control.route_table import (
    RULES_PER_HOSTNAME_MAX,
    HostKey,
    HostPart,
    RouteConflict,
    RouteTable,
    SourceRoutes,
    Tier,
    rank_rule,
)
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import routes_v1_pb2 as routes

HOST = HostKey("nodes/80", "a.org")


def rule(source, value, kind="PREFIX", tier=Tier.ROUTE, **more):
    return rank_rule(routes.Rule(source=source, path={"type": kind, "value": value}, **more), tier)


def drain(table, entries, work=1000):
    """Applies the table's changes. No entry may ever name a certificate that has yet to come."""
    while table.has_changes:
        for change in table.take_changes(work):
            if change.removed:
                entries.pop(change.key, None)
            else:
                entries[change.key] = routes.Piece.FromString(change.encoded_entry)
                unguard_rules(entries[change.key].host)
            assert all(
                ("certificate", each.host.certificate) in entries
                for each in entries.values()
                if each.host.certificate
            )
    return entries


def test_precedence():
    ordered = [
        rule("challenge", "", tier=Tier.CHALLENGE),
        rule("exact", "/", "EXACT"),
        rule("longer", "/api/v1"),
        rule("pattern", "(?i)(?:/api(/|$)(.*)).*", "PATTERN"),
        rule("method", "/api", method="GET"),
        rule("headers", "/api", headers=[{"name": "a"}, {"name": "b"}]),
        rule("header", "/api", headers=[{"name": "a"}]),
        rule("query", "/api", query_parameters=[{"name": "a"}]),
        rule("prefix", "/api"),
        rule("default", "/zzzzzzzzz", tier=Tier.DEFAULT),
    ]
    table = RouteTable()
    for index, each in enumerate(ordered):
        table.put(SourceRoutes(f"Ingress/a/{index}", -index, {HOST: HostPart([each])}))
    assert " ".join(each.source for each in drain(table, {})[HOST].host.rules) == (
        "challenge exact longer pattern method headers header query prefix default"
    )


def test_another_spelling_does_not_take_a_path():
    table = RouteTable()
    for index, path in enumerate(["/api", "/%61pi", "//api", "/api%2F"]):
        table.put(SourceRoutes(f"Ingress/a/{index}", index, {HOST: HostPart([rule(str(index), path)])}))
    assert [each.source for each in drain(table, {})[HOST].host.rules] == ["0"]
    assert [loss.winner for loss in table.conflicts_of("Ingress/a/3")] == ["Ingress/a/0"]


def test_a_host_over_its_limit_leaves_out_the_younger_source():
    table, many = RouteTable(), [rule("old", f"/{index}") for index in range(RULES_PER_HOSTNAME_MAX - 1)]
    table.put(SourceRoutes("Ingress/a/old", 1, {HOST: HostPart(many)}))
    table.put(
        SourceRoutes("Ingress/a/young", 2, {HOST: HostPart([rule("young", "/a"), rule("young", "/b")])})
    )
    assert {each.source for each in drain(table, {})[HOST].host.rules} == {"old"}
    assert table.conflicts_of("Ingress/a/young") == [RouteConflict(HOST, "")]


def test_a_change_costs_only_its_own_hosts():
    table = RouteTable()
    sources = [
        SourceRoutes(f"Ingress/a/{n}", n, {HOST._replace(name=f"{n}.org"): HostPart([rule("", "")])})
        for n in range(50)
    ]
    for each in sources:
        table.put(each)
    drain(table, {})
    table.put(sources[0])
    table.remove("Ingress/a/7")
    assert [(change.key.name, change.removed) for change in table.take_changes(1000)] == [("7.org", True)]


@st.composite
def asked(draw):
    source = f"Ingress/a/{draw(st.integers(0, 3))}"
    hosts = {
        HOST._replace(name=name): HostPart(
            [rule(source, path) for path in draw(st.lists(st.sampled_from(["", "/a", "/b"]), max_size=2))],
            draw(st.sampled_from(["", "a/x", "a/y"])),
        )
        for name in draw(st.lists(st.sampled_from("abc"), max_size=2))
    }
    certificates = [routes.Certificate(name=part.certificate) for part in hosts.values() if part.certificate]
    fronts = [routes.Front(name="nodes/80", tls=tls) for tls in draw(st.lists(st.booleans(), max_size=1))]
    return SourceRoutes(source, draw(st.integers(0, 2)), hosts, fronts, certificates)


@given(st.lists(st.tuples(asked(), st.booleans(), st.booleans())))
def test_any_history_ends_as_its_last_state_alone(steps):
    table, entries, last = RouteTable(), {}, {}
    for each, removes, drains in steps:
        if removes:
            table.remove(each.source)
            last.pop(each.source, None)
        else:
            table.put(each)
            last[each.source] = each
        if drains:
            drain(table, entries, work=1)
    fresh = RouteTable()
    for each in last.values():
        fresh.put(each)
    assert drain(table, entries) == drain(fresh, {})
    assert table.hosts_below("*.") == {key.name for each in last.values() for key in each.hosts}
    for name in "abc":
        assert sorted(table.sources_of(name)) == sorted(
            (HOST.front, each.created, each.source)
            for each in last.values()
            if HOST._replace(name=name) in each.hosts and table.front(HOST.front)
        )
    for source in (f"Ingress/a/{index}" for index in range(4)):
        assert set(table.conflicts_of(source)) == set(fresh.conflicts_of(source))
