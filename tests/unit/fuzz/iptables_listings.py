"""The fuzz target for the output of `iptables -S`, which becomes a part of an nftables table."""

import re
from pathlib import Path

from orchestra_agent.network.netfilter.incoming_table import (
    has_unknown_rules,
    incoming_table,
    unapplied_rules,
)
from orchestra_agent.network.netfilter.iptables_rules import parse_chains
from tests.unit.agents.network.samples import LAYOUT

_FOLDER = Path(__file__).parents[2] / "testdata/ufw"
# The listings of a real ufw, by IP version.
UFW = {version: (_FOLDER / f"ipv{version}.txt").read_text().splitlines() for version in (4, 6)}
SEEDS = [
    *(
        "\n".join(
            line for line in each if "-user-" in line or "INPUT" in line or "before-input" in line
        ).encode()
        for each in UFW.values()
    ),
    b"-A INPUT ! -i eth+ -m iprange --src-range 192.0.2.1-192.0.2.9 -g out\n"
    b'-A out -p tcp -m multiport ! --dports 1,80:90 --tcp-flags FIN,SYN SYN -m comment --comment "a b" -j DROP\n'
    b"-A INPUT -d 2001:db8::/32 -p udp --sport 53 -m mark --mark 1 -j RETURN",
]
_NFT_LINE = re.compile(r'chain \w+ \{|\}|([\w .:/!=-]|"[\w.@-]+\*?"|\{ [0-9, -]+ \})+', re.ASCII)


def iptables_listings(data):
    """No listing breaks the parser, or gets syntax of its own into the table."""
    # The last rule keeps the table from being empty.
    listing = [*data.decode(errors="replace").splitlines(), "-A INPUT -p tcp --dport 8081 -j DROP"]
    for version in (4, 6):
        chains = parse_chains(listing, version)
        assert has_unknown_rules(chains) or not unapplied_rules(chains, [(6, 8081)])
        try:
            table = incoming_table("t", LAYOUT.names, LAYOUT.family(version), chains, ())
        except ValueError as error:
            if "nested" not in str(error):
                raise
            continue
        for line in table.partition("chain translated")[0].splitlines()[1:]:
            assert _NFT_LINE.fullmatch(line), line
