"""Reading firewalld's settings, and the commands that change them."""

from orchestra_agent.network.netfilter.firewalld import change_commands, parse_listing

BAN = 'rule family="ipv4" source address="192.0.2.1" reject'
ZONES = f"""public (default, active)
  target: default
  interfaces: eth0
  ports: 22/tcp 53/udp
  masquerade: yes
  forward-ports: \n\tport=81:proto=tcp:toport=80:toaddr=
  rich rules: \n\t{BAN}

trusted
  sources: fd00::/64
  masquerade: no
"""


def test_a_listing_is_read():
    assert parse_listing(ZONES) == {
        "public": {
            "interface=eth0",
            "port=22/tcp",
            "port=53/udp",
            "masquerade",
            "forward-port=port=81:proto=tcp:toport=80:toaddr=",
            f"rich-rule={BAN}",
        },
        "trusted": {"source=fd00::/64"},
    }


def test_an_interface_leaves_its_zone_before_it_joins_another():
    present = {"home": {"port=1/tcp"}, "public": {"interface=eth0"}, "new": {"port=2/tcp"}}
    wanted = {
        "home": {"interface=eth0", "port=1/tcp", "port=3/tcp", "port=4/tcp"},
        "public": (),
        "gone": ("x",),
    }
    assert change_commands("zone", present, wanted) == [
        ["--zone=public", "--remove-interface=eth0"],
        ["--zone=home", "--add-interface=eth0"],
        ["--zone=home", "--add-port=3/tcp", "--add-port=4/tcp"],
    ]
    assert change_commands("zone", wanted, wanted) == []
