"""--virtual-ip and --cluster-address, on the command line and in a fleet's inventory."""

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.flag_sources import check_values
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse


def settings(line: str):
    parsed = parse(FLAGS, line.split())
    return settings_of(parsed.options, parsed.given_flags)


@pytest.mark.parametrize(
    ("line", "address", "names"),
    [
        ("", "", ()),
        ("--virtual-ip 10.0.0.9", "10.0.0.9:7070", ("10.0.0.9",)),
        ("--virtual-ip FD00::0:9,10.0.0.9 --listen [::]:443", "[fd00::9]:443", ("fd00::9", "10.0.0.9")),
        ("--cluster-address API.example.com --tls-san a", "api.example.com:7070", ("a", "api.example.com")),
        ("--cluster-address lb:6443 --virtual-ip 10.0.0.9", "lb:6443", ("lb", "10.0.0.9")),
        ("--cluster-address fd00::9", "[fd00::9]:7070", ("fd00::9",)),
        ("--cluster-address [fd00::9]:1", "[fd00::9]:1", ("fd00::9",)),
    ],
)
def test_the_address_is_in_the_certificate(line, address, names):
    found = settings(line)
    assert (found.cluster_address, found.tls_names) == (address, names)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--virtual-ip 10.0.0.9/24", "without a prefix length"),
        ("--virtual-ip 127.0.0.9", "cannot move"),
        ("--virtual-ip 10.0.0.7,10.0.0.8,10.0.0.9", "at most 2"),
        ("--virtual-ip 10.0.0.1 --listen 10.0.0.1:7070", "address of a master"),
        ("--virtual-ip 10.0.0.9 --load-balancer-pool 10.0.0.8/30", "in --load-balancer-pool"),
        ("--virtual-ip 10.0.0.9 --listen 10.0.0.1:0", "fixed TCP port"),
        *(
            (f"--cluster-address {text}", "takes HOST or HOST:PORT")
            for text in (
                "https://a:1",
                "a:0",
                "a:x",
                "a:70000",
                "*.a",
                "0.0.0.0",
                "10.0.0",
                "ü.de",
                ":1",
                "[a]",
            )
        ),
    ],
)
def test_mistakes(line, error):
    with pytest.raises(UsageError, match=error):
        settings(line)


def test_an_inventory_is_checked_before_a_host_is_touched():
    check_values(FLAGS, {"virtual-ip": "10.0.0.9", "cluster-address": "api.example.com"}, "fleet.yaml")
    check_values(FLAGS, {"virtual-ip": ["10.0.0.9", "fd00::9"]}, "fleet.yaml")
    with pytest.raises(UsageError, match="without a prefix length"):
        check_values(FLAGS, {"virtual-ip": "10.0.0.9/24"}, "fleet.yaml")
