"""The names of Services in /etc/hosts."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.network.fallback.hosts import HostsEntry, with_service_names

OWN = "# A hosts file.\n10.0.0.1\tweb\n"


def test_short_names_are_for_the_pods_namespace_and_never_its_own_name() -> None:
    names = [
        HostsEntry("127.128.0.1", "hosts", "a"),
        HostsEntry("127.128.0.2", "db", "b"),
        HostsEntry("127.128.0.3", "web", "a"),
    ]
    assert with_service_names(OWN, names, "a", "home").splitlines()[-3:] == [
        "127.128.0.1\thosts.a.svc.home hosts.a.svc hosts.a hosts",
        "127.128.0.2\tdb.b.svc.home db.b.svc db.b",
        "127.128.0.3\tweb.a.svc.home web.a.svc web.a",
    ]


@given(st.lists(st.sets(st.integers(1, 8))))
def test_a_line_that_stays_keeps_its_offset(steps: list[set[int]]) -> None:
    before = OWN
    for step in steps:
        names = [HostsEntry(f"127.128.0.{number}", "s" * number, "a") for number in step]
        after = with_service_names(before, names, "a", "home")
        lines = sorted(filter(None, after.splitlines()))
        assert lines == sorted(filter(None, with_service_names(OWN, names, "a", "home").splitlines()))
        assert all(before.find(line) in (-1, after.find(line)) for line in lines)
        before = after


def test_the_file_does_not_grow_while_services_come_and_go() -> None:
    text = OWN
    for first in range(500):
        text = with_service_names(
            text, [HostsEntry("127.128.0.1", f"s{first + n}", "a") for n in range(5)], "a", "home"
        )
    assert len(text) < 600
