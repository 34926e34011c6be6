"""A script that stands in for ufw on a machine. `UFW` installs it and turns it on."""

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


def admitted_ports(machines, host, client):
    """Returns the ports that the rules on `host` open to `client`."""
    rules = map(str.split, machines.run(host, "cat /etc/ufw.rules").splitlines())
    return sorted(int(words[6]) for words in rules if words[2] == machines.address(client))
