"""From the output of `iptables -S` to the nftables rules for the cluster's ports."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.network.netfilter.incoming_table import (
    has_unknown_rules,
    incoming_table,
    unapplied_rules,
)
from orchestra_agent.network.netfilter.iptables_rules import parse_chains
from tests.unit.agents.network.samples import LAYOUT
from tests.unit.fuzz.iptables_listings import UFW, iptables_listings

WEB = (6, 8081)
DENY_WEB = "-A INPUT -p tcp -m tcp --dport 8081 -j DROP"
TCP_PORT = "meta l4proto 6 ct original proto-dst"


def chains_of(listing, version=4):
    return parse_chains(listing.split("; "), version)


def table_of(listing, version=4):
    return incoming_table("t", LAYOUT.names, LAYOUT.family(version), chains_of(listing, version), ())


def denials(listing, version=4):
    return [line for line in table_of(listing, version).splitlines() if line.endswith(("drop", "reject"))]


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("-p tcp -m tcp --dport 8081 -j DROP", f"{TCP_PORT} 8081 drop"),
        ("-p 6 -m tcp --dport 80:90 -j REJECT --reject-with tcp-reset", f"{TCP_PORT} 80-90 reject"),
        ("-p tcp -m multiport --dports 90,80:85,82,86 -j DROP", f"{TCP_PORT} {{ 80-86, 90 }} drop"),
        ("-p tcp -m tcp ! --dport 22 -j DROP", f"{TCP_PORT} {{ 0-21, 23-65535 }} drop"),
        ("-p udp -m udp --sport 53 -j DROP", "meta l4proto 17 th sport 53 drop"),
        ("-s 203.0.113.0/24 -j DROP", "ip saddr 203.0.113.0/24 drop"),
        ("! -d 192.0.2.1/32 -i eth+ -j DROP", 'iifname "eth*" ct original ip daddr != 192.0.2.1/32 drop'),
        ("-m iprange --src-range 192.0.2.1-192.0.2.9 -j DROP", "ip saddr 192.0.2.1-192.0.2.9 drop"),
        ('-i eth0 -m comment --comment "\\" -j ACCEPT" -j DROP', 'iifname "eth0" drop'),
        ("-i eth0 -m comment --comment -j -j DROP", 'iifname "eth0" drop'),
        ("-p tcp -m tcp --dport 1 --tcp-flags FIN,SYN,RST,ACK SYN -j DROP", f"{TCP_PORT} 1 drop"),
    ],
)
def test_an_explicit_rule_is_translated(rule, expected):
    assert denials(f"-A INPUT {rule}") == [expected]
    assert not has_unknown_rules(chains_of(f"-A INPUT {rule}"))


@pytest.mark.parametrize(
    "listing",
    [
        "-P INPUT DROP",
        "-A INPUT -j REJECT --reject-with icmp-host-prohibited",
        "-A INPUT -p tcp -j REJECT --reject-with tcp-reset",
        "-A INPUT ! -i lo -m conntrack --ctstate NEW -j DROP",
        "-A INPUT -j last; -A last -s 192.0.2.0/24 -j RETURN; -A last -j DROP",
        "-A INPUT -p tcp -m tcp --dport 445 -j ufw-skip-to-policy-input; -A ufw-skip-to-policy-input -j DROP",
        "-A INPUT -i eth0 -m conntrack --ctstate INVALID -j DROP",
        "-A INPUT -i eth0 -p icmp -m icmp --icmp-type 8 -j DROP",
        "-A INPUT -i eth0 -p tcp -m tcp --tcp-flags FIN,SYN FIN,SYN -j DROP",
        "-A INPUT -i eth0 -m addrtype --dst-type BROADCAST -j DROP",
        "-A INPUT -m rt --rt-type 0 -j DROP",
        "-A INPUT -i eth0 -m limit --limit 3/min -j LOG",
        "-A FORWARD -i eth0 -j DROP; -A unused -i eth0 -j DROP",
        f"-A INPUT -j ACCEPT; {DENY_WEB}",
    ],
)
def test_defaults_and_rules_for_other_packets_close_nothing(listing):
    assert table_of(listing) == ""
    assert unapplied_rules(chains_of(listing), [WEB]) == {}


@pytest.mark.parametrize("version", [4, 6])
def test_of_a_real_ufw_only_the_users_rules_deny(version):
    listing = "; ".join(UFW[version])
    assert denials(listing, version) == [
        # `ufw limit 22/tcp` jumps to this rule, which the listing for IPv6 lacks.
        *(["reject"] if version == 4 else []),
        f"{TCP_PORT} 8081 drop",
        "meta l4proto 17 ct original proto-dst 8081 drop",
        "meta l4proto 17 ct original proto-dst 8082 reject",
    ]
    assert unapplied_rules(chains_of(listing, version), [WEB, (17, 8082), (6, 445)]) == {}


def test_a_drop_is_explicit_only_by_way_of_a_specific_jump():
    table = table_of("-A INPUT -s 2001:db8::/32 -j out; -A INPUT -j out; -A out -j DROP", version=6)
    assert table.splitlines()[1:10] == [
        *("chain c0_out {", "drop", "}"),
        *("chain c1_out {", "}"),
        *("chain c2_INPUT {", "ip6 saddr 2001:db8::/32 jump c0_out", "jump c1_out", "}"),
    ]


@pytest.mark.parametrize(
    ("rule", "others", "is_reported"),
    [
        ("-m set --match-set banned src -j DROP", "", True),
        ("-s 10.0.0.1/0.0.0.255 -j DROP", "", True),
        ('-i a"b -j DROP', "", True),
        ("-m socket -j DROP", "", True),
        ('-i eth0 -m comment --comment "two', "", True),
        ("-j NFQUEUE --queue-num 1", "", True),
        ("-p tcp -m tcp --dport 8081 -m recent --update -j limited", "-A limited -j REJECT", True),
        ("-p tcp -m tcp --dport 22 -m recent --update -j limited", "-A limited -j REJECT", False),
        ("-p udp -m set --match-set banned src -j DROP", "", False),
        ("-m limit --limit 3/min -j logged", "-A logged -j LOG", False),
        ("-m set --match-set friends src -j ACCEPT", DENY_WEB, True),
        ("-m set --match-set friends src -j RETURN", DENY_WEB, True),
        ("-m set --match-set friends src -j ACCEPT", "-A INPUT -j DROP", False),
    ],
)
def test_an_unknown_rule_is_reported_if_it_matters_for_a_port(rule, others, is_reported):
    chains = chains_of(f"-A INPUT {rule}; {others}")
    assert has_unknown_rules(chains)
    assert unapplied_rules(chains, [WEB]) == ({f"-A INPUT {rule}": WEB} if is_reported else {})
    assert not is_reported or denials(f"-A INPUT {rule}; {others}")


@pytest.mark.parametrize(
    ("earlier", "is_reported"),
    [
        ("-A INPUT -p tcp --dport 8081 -j ACCEPT", False),
        ("-A INPUT -j user; -A user -p tcp --dport 8081 -j ACCEPT", False),
        ("-A INPUT -p tcp --dport 8082 -j ACCEPT", True),
        ("-A INPUT -s 192.0.2.1 -p tcp --dport 8081 -j ACCEPT", True),
        ("-A INPUT -i eth0 -j user; -A user -j ACCEPT", True),
        ("-A INPUT -j user; -A user -s 192.0.2.1 -j RETURN; -A user -j ACCEPT", True),
    ],
)
def test_a_port_that_an_earlier_rule_opens_to_all_is_not_reported(earlier, is_reported):
    banning = "-A INPUT -m set --match-set banned src -j DROP"
    found = unapplied_rules(chains_of(f"{earlier}; {banning}"), [WEB])
    assert found == ({banning: WEB} if is_reported else {})


@pytest.mark.parametrize(
    ("listing", "expected"),
    [
        ("-A INPUT -m set --match-set banned src -j DROP", ["drop"]),
        ("-A INPUT -p tcp --dport 8081 -j NFQUEUE", [f"{TCP_PORT} 8081 drop"]),
        (f"-A INPUT -m set --match-set friends src -j ACCEPT; {DENY_WEB}", [f"{TCP_PORT} 8081 drop"]),
        (
            f"-A INPUT -m mark --mark 1 -j in; -A in -j ACCEPT; {DENY_WEB}",
            ["return", "jump c0_in", f"{TCP_PORT} 8081 drop"],
        ),
    ],
)
def test_an_unknown_rule_denies_but_never_accepts(listing, expected):
    copies = table_of(listing).partition("chain translated")[0].splitlines()
    assert [line for line in copies if not line.endswith(("{", "}"))] == expected


def test_chains_that_nftables_cannot_nest_are_an_error():
    with pytest.raises(ValueError, match="nested more than 13 deep"):
        table_of("; ".join(["-A INPUT -j c0", *(f"-A c{n} -j c{n + 1}" for n in range(20))]))


_PHRASES = [
    *("!", "-s", "-d", "-i", "-p", "-m", "-j", "-g", "--dport", "--sports", "--src-range", "--comment", '"'),
    *("-p tcp", "-i eth0", "-s 192.0.2.1", "--dport 8081", "-m mark", "--tcp-flags SYN", "--ctstate NEW"),
    *("-j DROP", "-j DROP", "-j ACCEPT", "-j RETURN", "-j a{", "-g b", "::1", "1.1.1.1-::2", "9:1", "70000"),
]
_LINES = st.tuples(
    st.sampled_from(["-A INPUT", "-A INPUT -i eth0", "-A a{", "-A b", "-N", "-A"]),
    st.lists(st.sampled_from(_PHRASES) | st.text(max_size=6), max_size=6).map(" ".join),
).map(" ".join)


@given(st.lists(_LINES, max_size=8))
def test_no_listing_breaks_the_parser_or_gets_its_own_syntax_into_the_table(listing):
    iptables_listings("\n".join(listing).encode())
