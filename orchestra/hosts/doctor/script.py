"""The POSIX sh script that prints a machine's facts, as lines of `KEY VALUE`. A key may repeat.

It runs locally, or on each host of a fleet over SSH. `facts.py` parses the output, and explains each fact.
The script needs neither Python nor root, changes nothing, and omits the facts that it cannot read.

Some keys are not obvious:

- `elf` is the start of the ELF header of /bin/sh, which shows the architecture of the user space.
- `written` is the modification time of /etc/passwd. If `clock` is earlier, the machine's clock is wrong.
- `address` lists the candidates for the machine's main IP address, the best first.
- `own` lists all its addresses of global scope, so that it can be recognized by any of them.
- `mesh` is an agent's data directory that has the keys for the WireGuard mesh between sites.
- `kernel_modules` is an installed kernel, followed by those of its modules that a node may use.
- `mirror_lacks` names a program or kernel module that mirrored volumes need, and that is missing.

The script's first argument is the value of SSH_CONNECTION, which sudo does not pass on. The other arguments
are the folders whose file systems are to be measured.
"""

from orchestra.base.system.host_programs import RESTIC_VERSION

FACTS_SCRIPT = (
    f"restic_version={RESTIC_VERSION}"
    + r"""
export LC_ALL=C PATH="$PATH:/usr/local/bin:/usr/sbin:/sbin"
exec 2>/dev/null </dev/null
# `say KEY VALUE` prints one fact. `each KEY` prints one fact for each line of its input.
say() { printf '%s %s\n' "$1" "$2"; }
each() { while read -r line || [ -n "$line" ]; do say "$1" "$line"; done; }
has() { command -v "$1" >/dev/null; }

# The system. The first, empty line separates the facts from any login banner.
echo
say clock "$(date +%s)"
say ssh "$1"
shift
say uname "$(uname -snm)"
{ cat /etc/machine-id || cat /var/lib/dbus/machine-id; } | each machine_id
each boot_id </proc/sys/kernel/random/boot_id
od -An -v -tx1 -N20 /bin/sh | each elf
say libc "$(getconf GNU_LIBC_VERSION || ldd --version 2>&1 | head -n 2 | tr '\n' ' ')"
# List Pythons until one is new enough for Orchestra.
for name in /usr/bin/python3 python3 python3.15 python3.14 python3.13 python3.12 python3.11; do
    has "$name" && "$name" -IS -c 'import sys
print("python %d.%d.%d " % sys.version_info[:3] + sys.executable)
sys.exit(sys.version_info < (3, 11))' && break
done
/opt/orchestra/current/bin/python -IS -c 'import os, sys
print("release_python %d.%d.%d " % sys.version_info[:3] + os.path.realpath(sys.executable))'
for name in nft apt-get dnf apk wireguard-go wireguard; do has "$name" && say program "$name"; done
has nft && say nft "$(nft --version)"
has restic && case $(restic version 2>&1) in
"restic $restic_version."*) say program restic ;;
*) say program other-restic ;;
esac

# The network. "address" lists the addresses of the default route's device first, and "own" lists all.
# A VPN's device has no link layer. OpenVPN may replace the default route, and keep one to its server.
default_route() {
    { ip "$1" route show default; ip "$1" route show | grep ' via ' | grep -v ' proto 79' | head -n 20; } |
        while read -r route; do
            device=${route#* dev }
            ip -o link show dev "${device%% *}" | grep -q link/none || { echo "$route"; break; }
        done
}
for family in -4 -6; do
    device=$(default_route $family | sed -n '1s/.* dev \([^ ]*\).*/\1/p')
    [ -n "$device" ] && ip -o $family address show dev "$device" scope global
done | sed -n 's/.* inet6* \([^ /]*\).*/address \1/p'
for address in $(hostname -I); do say address "$address"; done
ip -o address show scope global | sed -n 's/.* inet6* \([^ /]*\).*/own \1/p' | head -n 1000
# The routes to pods, whose devices are named orch*, are omitted.
grep -v '^orch' /proc/net/route | head -n 1000 | each route
# The MAC address of the default router, if the machine has talked to it.
router=$(default_route -4 | sed -n '1s/.* via \([^ ]*\).*/\1/p')
awk -v router="$router" '$1 == router && $4 != "00:00:00:00:00:00" { print "router_mac", $4 }' /proc/net/arp
# In /proc/net, state 0A is a listening TCP socket, and 07 is an unconnected UDP socket.
awk 'FILENAME ~ /tcp/ && $4 == "0A" { print "port tcp", $2 }
    FILENAME ~ /udp/ && $4 == "07" { print "port udp", $2 }' /proc/net/tcp* /proc/net/udp /proc/net/udp?
ss -Hlntup | head -n 1000 | each socket

# A system container. Without nesting, it may not mount a /proc for each of its own containers.
container=
if grep -q '^lxc' /run/systemd/container ||
    awk '$1 == 0 && $2 > 0 && $3 > 1' /proc/self/uid_map | grep -q .; then
    container=yes
    say container yes
    [ "$(id -u)" = 0 ] && has unshare && ! unshare -m mount -n -t proc proc /dev && say no_nesting yes
    # The host loads modules on demand, and only an attempt by root can show that it has none for WireGuard.
    [ "$(id -u)" = 0 ] && has ip && has unshare && ! unshare -n ip link add trial type wireguard ||
        say wireguard kernel
fi

# The kernel: its cgroup controllers, its command line, and the modules that pod networking needs.
grep -E '^[^ ]+ [^ ]+ cgroup2? ' /proc/mounts | while read -r _ point kind options _; do
    [ -e "$point/cgroup.procs" ] || continue
    [ "$kind" = cgroup ] || options=$(cat "$point/cgroup.controllers")
    say controllers "$options"
done
each cmdline </proc/cmdline
for file in /boot/firmware/current/cmdline.txt /boot/firmware/cmdline.txt /boot/cmdline.txt; do
    grep -q 'root=' "$file" || continue
    say boot_file "$file"
    each boot_line <"$file"
    break
done
if [ -z "$container" ] && has modprobe && [ -e "/lib/modules/$(uname -r)/modules.dep" ]; then
    module() { [ -d "/sys/module/$1" ] || modprobe -n "$1" >/dev/null; }
    for name in veth bridge nf_tables vxlan nfnetlink_queue; do
        module "$name" || say no_module "$name"
    done
    module nft_queue || { module nft_compat && module xt_NFQUEUE; } || say no_module nft_queue
fi
{ [ -d /sys/module/wireguard ] || modprobe -n wireguard >/dev/null; } && say wireguard kernel
[ -c /dev/net/tun ] && say wireguard tun
say kernel "$(uname -r)"
used='drbd|loop|veth|bridge|nf_tables|vxlan|wireguard'
# A removed kernel may leave its lists behind, but not its modules.
for folder in /lib/modules/*; do
    [ -d "$folder/kernel" ] && [ -s "$folder/modules.dep" ] || continue
    names=$(cut -d: -f1 "$folder/modules.dep" "$folder/modules.builtin" | grep -oE "/($used)\.ko")
    say kernel_modules "${folder##*/} $(echo "$names" | sed 's#^/##; s#\.ko$##' | tr '\n' ' ')"
done
dpkg-query -W -f '${db:Status-Status} ${Package} ${Depends}\n' 'linux-image-*' 'linux-modules-extra-*' |
    sed -n 's/^installed /kernel_package /p'

# SELinux. The file of a boolean has its current and its pending value.
grep -q 1 /sys/fs/selinux/enforce && for name in allow_execmem deny_execmem; do
    sed "s/^\(.\).*/$name=\1/" "/sys/fs/selinux/booleans/$name" | each selinux
done

# What can start a service at boot. BusyBox's cron does not read /etc/cron.d.
[ -d /run/systemd/system ] || [ -e /run/openrc/softlevel ] && say starts_services yes
for name in cron crond; do
    has "$name" && readlink -f "$(command -v "$name")" | grep -qv '/busybox$' && say starts_services yes
done

# What mirrored volumes need. BusyBox's versions of the programs lack options.
for name in drbdsetup drbdmeta mkfs.ext4 resize2fs losetup mount umount nft; do
    file=$(has "$name" && readlink -f "$(command -v "$name")")
    case $file in '' | */busybox) say mirror_lacks "$name" ;; esac
done
for name in drbd loop; do
    [ -d "/sys/module/$name" ] && continue
    has modprobe || say mirror_lacks modprobe
    file=$(sed -n "s#^\([^:]*/$name\.ko[^:/]*\):.*#\1#p" "/lib/modules/$(uname -r)/modules.dep")
    case $name:$file in
    *:) say mirror_lacks "$name" ;;
    loop:* | drbd:kernel/*) ;;
    *) say mirror_conflict version ;;
    esac
done
[ -e /sys/module/drbd/version ] && ! grep -q '^8\.4\.' /sys/module/drbd/version && say mirror_conflict version
grep -q '^disabled' /sys/module/drbd/parameters/usermode_helper ||
    for file in /etc/drbd.d/*.res; do [ -e "$file" ] && say mirror_conflict resources; done
grep -q ' cs:' /proc/drbd && grep -q '^disabled' /sys/module/drbd/parameters/usermode_helper &&
    say mirror_copy yes
sed -n 's/^ID\(_LIKE\)*=/distribution /p' /etc/os-release | tr -d "\"'"

# The clock. "written" is a time at which the system is known to have existed.
say written "$(date -r /etc/passwd +%s)"
[ -d /run/systemd/system ] && timeout 10 timedatectl show | each time

each zfs </sys/module/zfs/version
# The file system of each folder, or of its nearest parent that exists.
for folder; do
    [ -d "$folder/mesh" ] && say mesh "$folder"
    for copy in "$folder"/volumes/*/mirror; do [ -d "$copy" ] && say mirror_copy yes && break; done
    existing=$folder
    until [ -d "$existing" ] || [ "$existing" = . ]; do existing=$(dirname -- "$existing"); done
    point=$(df -P -- "$existing" | sed -n '2{s/^[^%]*% *//; s/\\/\\134/g; s/ /\\040/g; p;}')
    mount=$(point=$point awk -F '[ ]' '$2 == ENVIRON["point"] { print $3 "," $4 }' /proc/mounts | tail -n 1)
    # The block size, the total and the available blocks, and the total and the free inodes.
    usage=$(stat -f -c '%S %b %a %c %d' -- "$existing") &&
        say disk "$usage ${mount:--} ${point:-/} $folder"
done

# The firewall, without Orchestra's own tables. iptables is read only for rules that nft does not show.
nft -s -t list ruleset | sed '/^table [^ ]* orchestra-/,/^}/d' | head -n 20000 | each nft
if grep -q filter /proc/net/ip_tables_names; then
    iptables-legacy-save || iptables-save
elif ! has nft; then
    iptables-save
fi | sed -n '/^\*filter/,/^COMMIT/p' | head -n 20000 | each iptables
# This last line proves that the script has run to its end.
say end yes
"""
)
