import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet import labels, plans
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import Installation, ListedMaster
from orchestra.hosts.fleet.recognizing import find_moved_hosts, with_installed_settings
from orchestra.pb import core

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
    InventoryHost(
        "a", user="pi", name="one", roles=frozenset({"master"}), agent={"v": 1, "labels": {"x": "y"}}
    ),
    InventoryHost("b", user="pi", agent={"v": 1, "labels": {"x": "y"}, "network": "host"}),
]


def test_words_keep_the_settings_of_known_hosts_and_give_new_ones_what_all_share():
    found = plans.merge_hosts(KNOWN, [InventoryHost("a"), InventoryHost("c")], from_arguments=True)
    assert found == [*KNOWN, InventoryHost("c", user="pi", agent={"v": 1})]


def test_a_file_replaces_settings_and_drops_no_host():
    found = plans.merge_hosts(KNOWN, [InventoryHost("a")], from_arguments=False)
    assert found == [InventoryHost("a", name="one", roles=frozenset({"master"})), KNOWN[1]]


ROLE, PROXY = "node-role.kubernetes.io/edge", "orchestra.dev/proxy"


def test_an_agents_configuration_has_no_restricted_labels():
    host = InventoryHost("a", agent={"labels": {ROLE: "", PROXY: "true", "disk": "ssd"}})
    assert plans.settings_of("agent", host, "")["labels"] == {"disk": "ssd"}
    assert "labels" not in plans.settings_of("agent", InventoryHost("a", agent={"labels": {ROLE: ""}}), "")


def test_a_fleet_sets_restricted_labels_and_removes_only_its_own():
    host = InventoryHost("a", agent={"labels": {ROLE: "", "disk": "ssd"}})
    assert labels.label_patch(host, core.Node(), prune=False) == {
        "metadata": {"labels": {ROLE: ""}, "annotations": {labels.MANAGED_LABELS_ANNOTATION: ROLE}}
    }
    node = core.Node(
        metadata={
            "labels": {ROLE: "", PROXY: "true"},
            "annotations": {labels.MANAGED_LABELS_ANNOTATION: ROLE},
        }
    )
    assert labels.label_patch(host, node, prune=True) is None
    assert labels.label_patch(InventoryHost("a"), node, prune=False) is None
    assert labels.label_patch(InventoryHost("a"), node, prune=True) == {
        "metadata": {"labels": {ROLE: None}, "annotations": {labels.MANAGED_LABELS_ANNOTATION: None}}
    }


def test_a_master_with_an_ipv6_address():
    settings = plans.settings_of("master", KNOWN[0], "fd00::1")
    assert (settings["listen"], settings["advertise"]) == ("[::]:7070", "[fd00::1]:7070")
    assert Installation(settings={"master": settings}).address == "fd00::1"


@pytest.mark.parametrize(
    ("role", "changed", "why"),
    [
        ("master", {"name": "two"}, "name two"),
        ("agent", {}, "as agent"),
        ("master", {"data-dir": "/x"}, "in /x"),
    ],
)
def test_what_an_installed_host_cannot_become(role, changed, why):
    installed = Installation(settings={role: plans.settings_of(role, KNOWN[0], "10.0.0.1") | changed})
    assert why in plans.why_unchangeable(KNOWN[0], installed)


def test_masters_stop_last_and_never_two():
    members = {
        "a": ListedMaster("started", "leader"),
        "b": ListedMaster("started", "follower"),
        "c": ListedMaster("unreachable", "follower"),
    }
    assert sorted("abn", key=lambda name: plans.restart_rank(name, members)) == list("nba")
    assert [plans.masters_blocking_stop(name, members) for name in "abcn"] == [["c"], ["c"], [], []]


def test_a_master_with_a_slow_disk_counts_towards_the_majority():
    members = {"a": ListedMaster("SlowDisk", "leader"), "b": ListedMaster("started", "follower")}
    assert plans.masters_blocking_stop("b", members) == []
    members["c"] = ListedMaster("unreachable", "follower")
    assert plans.masters_blocking_stop("a", members) == ["c"]


def test_one_address_behind_two_jump_hosts_is_two_hosts():
    hosts = [InventoryHost("10.0.0.2", ssh_options=("-J", gate)) for gate in ("a", "b")]
    assert (
        plans.merge_hosts([], hosts, from_arguments=False)
        == plans.merge_hosts(hosts, hosts, from_arguments=False)
        == hosts
    )


@pytest.mark.parametrize(
    ("names", "found", "places"),
    [
        (["a", "b"], ["a", "b"], {}),
        (["a", "b", ""], ["a", "", "b"], {2: 1}),
        (["a", "b"], ["b", "a"], {0: 1, 1: 0}),
        (["a", ""], ["a", "a"], {}),
        (["a", "", ""], ["", "a", "a"], {1: 0}),
    ],
)
def test_a_host_is_known_by_what_is_installed_there(names, found, places):
    assert find_moved_hosts(names, found) == places


def test_a_host_that_is_named_by_a_word_keeps_its_settings():
    host = InventoryHost("a", name="a", address="nas", master={"backup-to": "/b"}, agent={"data-dir": "/ssd"})
    settings = {role: plans.settings_of(role, host, "nas") for role in ("master", "agent")}
    assert with_installed_settings(InventoryHost("a", name="a"), Installation(settings=settings)) == host


@pytest.mark.parametrize(
    ("address", "own", "lacks"),
    [
        ("192.168.1.5", {"192.168.1.6"}, True),
        ("192.168.1.5", {"192.168.1.6", "192.168.1.5"}, False),
        ("192.168.1.5", set(), False),
        ("nas.local", {"192.168.1.6"}, False),
        ("8.8.4.4", {"10.0.0.2"}, False),
        ("2a02::1", {"2a02::2", "10.0.0.2"}, True),
        ("fd00:0::1", {"fd00::1"}, False),
    ],
)
def test_an_address_counts_as_lost_only_if_that_is_certain(address, own, lacks):
    assert MachineFacts(addresses=frozenset(own)).lacks_address(address) == lacks


def test_a_reboot_needs_all_masters_upgraded():
    releases = {"pi1": "0.8.0.dev0-1a2b", "pi2": "0.8.0-1a2b.3c4d"}
    assert not plans.why_no_external_reboot(releases)
    why = plans.why_no_external_reboot({**releases, "pi3": "0.7.0-5e6f.3c4d"})
    assert "pi3 still runs 0.7.0-5e6f.3c4d: run `orchestra fleet upgrade` first" in why
