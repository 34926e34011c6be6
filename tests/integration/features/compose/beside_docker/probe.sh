#!/bin/sh
# Prints what this container sees, as lines of `ASPECT: VALUE`. Its arguments are further paths to describe.

# Prints those files of the container's cgroup that exist. Their names differ between cgroup v1 and v2.
limits() {
    for name; do
        for file in "/sys/fs/cgroup/$name" "/sys/fs/cgroup/${name%%.*}/$name"; do
            if [ -f "$file" ] && read -r value <"$file"; then echo "cgroup $name: $value"; fi
        done
    done
}

can() {
    what=$1
    shift
    if ("$@") >/dev/null 2>&1; then echo "can $what: yes"; else echo "can $what: no"; fi
}

append() { : >>"$1"; }

echo "arguments: $(printf '[%s]' "$@")"
echo "directory: $(stat -c '%n %a %u:%g' "$PWD")"
echo "umask: $(umask)"
echo "pid 1: $([ $$ = 1 ] && echo itself || echo another)"
echo "user: $(id -u):$(id -g)"
echo "groups: $(id -G | tr ' ' '\n' | sort -nu | xargs)"
echo "hostname: $(hostname)"
echo "domainname: $(cat /proc/sys/kernel/domainname)"
echo "oom_score_adj: $(cat /proc/self/oom_score_adj)"
for fd in 0 1 2; do
    if [ -t $fd ]; then echo "terminal $fd: yes"; fi
done
env | sed 's/^\([^=]*\)=/variable \1: /'
sed -nE 's/^(Cap(Prm|Eff|Bnd|Amb)|NoNewPrivs|Seccomp|SigIgn|SigBlk|Cpus_allowed_list):\s*/status \1: /p' /proc/self/status
sed -nE 's/^Max (.{22})(\S+) +(\S+).*/limit \1: \2 \3/; s/ +:/:/p' /proc/self/limits
limits cpu.shares cpu.weight cpu.cfs_quota_us cpu.cfs_period_us cpu.max pids.max memory.swappiness \
    memory.limit_in_bytes memory.memsw.limit_in_bytes memory.soft_limit_in_bytes memory.max memory.swap.max memory.low
# $HOST_NAMESPACES has those of the machine, such as `pid:[4026531836]`.
for kind in ipc net pid uts; do
    case $HOST_NAMESPACES in *"$(readlink /proc/self/ns/$kind)"*) echo "namespace $kind: the host's" ;; esac
done
sysctl net.ipv4.ip_unprivileged_port_start net.ipv4.ping_group_range net.core.somaxconn kernel.shmmni |
    sed 's/^\(.*\) = /sysctl \1: /'
awk '$2 !~ "^/sys/fs/cgroup/" {
    flags = ""
    count = split($4, options, ",")
    for (i = 1; i <= count; i++) if (options[i] ~ /^(ro|rw|nosuid|nodev|noexec)$/) flags = flags " " options[i]
    mounts[$2] = flags
} END { for (path in mounts) print "mount " path ":" mounts[path] }' /proc/mounts
echo "size of /dev/shm: $(stat -fc '%b' /dev/shm)"
stat -c 'device %n: %F %t:%T %a %u:%g' /dev/*
stat -c 'file %n: %F %a %u:%g' / /.dockerenv /etc/hosts /etc/hostname /etc/resolv.conf
can "write /" touch /written
can "write /etc/hosts" append /etc/hosts
for path; do
    [ -e "$path" ] || continue
    stat -Lc 'file %n: %F %a %u:%g' "$path"
    if [ -d "$path" ]; then
        echo "entries of $path: $(ls -A "$path" 2>&1 | xargs)"
        [ "$(stat -fc %T "$path")" != tmpfs ] || echo "size of $path: $(stat -fc '%b' "$path")"
        can "write $path" touch "$path/written"
    else
        echo "content of $path: $(head -c 60 "$path" 2>&1 | tr '\0\n' '0|')"
        can "write $path" append "$path"
    fi
done
