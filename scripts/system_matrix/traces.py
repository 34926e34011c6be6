"""Lists what a machine has, so that two lists show what an installation has left or taken away."""

import re

from scripts.system_matrix.machine import Machine

# Paths that the system's own services and its package manager write to.
_VOLATILE = (
    "/var/log/journal /var/log/apt /var/lib/systemd /var/lib/apt /var/lib/dpkg /var/lib/sudo /var/cache/apt "
    "/var/cache/debconf /var/lib/docker /var/lib/containerd /var/lib/NetworkManager /run/systemd /run/log "
    "/run/ufw.lock /run/sudo /run/user /run/docker /run/containerd /run/NetworkManager/devices /run/cgroup-v1"
)
_LIST = rf"""set -e
find / /run /tmp /dev/shm -xdev \( {" ".join(f"-path {path} -o" for path in _VOLATILE.split())} \
    -name 'systemd-private-*' -o -path '/usr/lib/python3*/__pycache__' \) -prune -o -printf 'file %p\n'
find /etc -type f -exec md5sum {{}} + | sed 's/^/content /'
find /sys/fs/cgroup $(findmnt -rno TARGET -t cgroup) -type d \( -name '*orchestra*' -o ! -path '*.*' \) \
    -printf 'cgroup %p\n'
findmnt -rno TARGET | sed 's/^/mount /'
ip -brief link | sed 's/[@ ].*//; s/^/link /'
ip -4 route show table all | sed 's/^/route /'
ip rule | sed 's/^/rule /'
nft --stateless list ruleset 2>/dev/null |
    awk '$1 == "table" {{ table = $2 " " $3; chain = "" }} $1 == "chain" {{ chain = $2 }}
        NF && $1 != "}}" {{ $1 = $1; print "nft", table, chain ":", $0 }}'
systemctl list-units --all --plain --no-legend 'orchestra*' | sed 's/^/unit /'
ps -e -o ppid=,pid=,args= |
    awk -v shell=$$ '$1 != shell && $2 != shell {{ $1 = $2 = ""; print "process" $0 }}'
"""
# Kernel threads, and the helpers that systemd and D-Bus start on demand.
_ON_DEMAND = re.compile(r"process +(\[|\(sd-|\S*/systemd[- ]|systemd-|\S*/polkitd|\S*/nm-dispatcher)")
# Docker names the link and the network namespace of a container again at each start.
_DOCKER_NAME = re.compile(r"\bveth[0-9a-f]{7}\b|(?<=/run/docker/netns/)[0-9a-f]{12}")


def traces(machine: Machine) -> set[str]:
    """Returns lines such as "file /etc/hosts", "link eth0" and "process sshd"."""
    lines = _DOCKER_NAME.sub("*", machine.run(_LIST)).splitlines()
    return {line for line in lines if not _ON_DEMAND.match(line)}
