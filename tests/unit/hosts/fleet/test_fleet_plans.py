import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import plans
from orchestra.hosts.fleet.inventory.files import Host
from orchestra.hosts.fleet.plans import Installed, Member

ROLES = {"-": set(), "m": {"master"}, "a": {"agent"}, "b": {"master", "agent"}}


@pytest.mark.parametrize(
    ("asked", "masters", "got"),
    [("-", 0, "b"), ("--", 0, "ba"), ("----", 0, "bbba"), ("--m-", 0, "aama"), ("a--", 0, "aba"),
     ("b---", 3, "bbba"), ("---", 1, "baa")],
)  # fmt: skip
def test_roles(asked, masters, got):
    assert plans.assign_roles([ROLES[each] for each in asked], masters) == [ROLES[each] for each in got]


@pytest.mark.parametrize(("asked", "masters"), [("aa", 0), ("--", 3), ("mmm", 1), ("-", -1)])
def test_a_number_of_masters_that_cannot_be_is_refused(asked, masters):
    with pytest.raises(OrchestraError, match="set `roles`"):
        plans.assign_roles([ROLES[each] for each in asked], masters)


KNOWN = [
    Host("a", user="pi", name="one", roles=frozenset({"master"}), agent={"v": 1, "labels": {"x": "y"}}),
    Host("b", user="pi", agent={"v": 1, "labels": {"x": "y"}, "network": "host"}),
]


def test_words_keep_the_settings_of_known_hosts_and_give_new_ones_what_all_share():
    found = plans.merged(KNOWN, [Host("a"), Host("c")], are_words=True)
    assert found == [*KNOWN, Host("c", user="pi", agent={"v": 1})]


def test_a_file_replaces_settings_and_drops_no_host():
    found = plans.merged(KNOWN, [Host("a")], are_words=False)
    assert found == [Host("a", name="one", roles=frozenset({"master"})), KNOWN[1]]


def test_a_master_with_an_ipv6_address():
    settings = plans.settings_of("master", KNOWN[0], "fd00::1")
    assert (settings["listen"], settings["advertise"]) == ("[::]:7070", "[fd00::1]:7070")
    assert Installed(settings={"master": settings}).address == "fd00::1"


@pytest.mark.parametrize(
    ("role", "changed", "why"),
    [
        ("master", {"name": "two"}, "name two"),
        ("agent", {}, "as agent"),
        ("master", {"data-dir": "/x"}, "in /x"),
    ],
)
def test_what_an_installed_host_cannot_become(role, changed, why):
    installed = Installed(settings={role: plans.settings_of(role, KNOWN[0], "10.0.0.1") | changed})
    assert why in plans.why_unchangeable(KNOWN[0], installed)


def test_masters_stop_last_and_never_two():
    members = {
        "a": Member("started", "leader"),
        "b": Member("started", "follower"),
        "c": Member("unreachable", "follower"),
    }
    assert sorted("abn", key=lambda name: plans.turn_of(name, members)) == list("nba")
    assert [plans.other_masters_away(name, members) for name in "abcn"] == [["c"], ["c"], [], []]
