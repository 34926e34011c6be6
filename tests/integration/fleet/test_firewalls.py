"""The rules that `orchestra fleet` keeps in a host's ufw, for which a script stands in."""

import pytest

from tests.integration.fleet.laptop import Laptop
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

# Like ufw, it deletes only a rule that has the same comment.
UFW = r"""cat >/usr/sbin/ufw <<'END' && chmod 755 /usr/sbin/ufw && touch /etc/ufw.rules
#!/bin/sh -e
case $1 in
show) exec sed 's/^/ufw /' /etc/ufw.rules ;;
allow) echo "$*" >>/etc/ufw.rules ;;
delete) shift; sed -i "/^$*\$/d" /etc/ufw.rules ;;
esac
nft -f - <<RULES
table ip filter {
chain ufw-before-input { }
chain INPUT { type filter hook input priority 0; policy drop; }
}
flush chain ip filter ufw-before-input
table ip filter { chain ufw-before-input {
iif lo accept; ct state established,related accept; tcp dport 22 accept; ip protocol icmp accept
$(awk '{ print "ip saddr", $3, $9, "dport", $7, "accept" }' /etc/ufw.rules)
}
}
RULES
END
ufw reload && nft add rule ip filter INPUT jump ufw-before-input"""


async def test_the_rules_follow_the_hosts_and_leave_those_of_the_owner(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        owners = f"allow from {machines.address('pi2')} to any port 4789 proto udp"
        machines.run("pi1", f"{UFW} && ufw {owners}")

        def admitted(name):
            rules = map(str.split, machines.run("pi1", "cat /etc/ufw.rules").splitlines())
            return sorted(int(words[6]) for words in rules if words[2] == machines.address(name))

        await laptop.type("orchestra fleet up pi1 pi2 --fix")
        assert (admitted("pi2"), admitted("pi3")) == ([4789, 7070], [])
        await laptop.type("orchestra fleet add pi3 --dry-run")
        assert admitted("pi3") == []
        await laptop.type("orchestra fleet add pi3 --roles master")
        assert admitted("pi3") == [7070, 7071]
        await laptop.type("orchestra fleet remove pi3 && orchestra get nodes")
        assert (admitted("pi2"), admitted("pi3")) == ([4789, 7070], [])
        await laptop.type("orchestra fleet reset --yes")
        assert machines.run("pi1", "cat /etc/ufw.rules; test ! -e /etc/orchestra").strip() == owners
