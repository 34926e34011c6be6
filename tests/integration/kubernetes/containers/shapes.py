"""Images in the shapes of well-known public ones, made of the Debian packages that ./scripts/install unpacks."""

import os
import re
import subprocess
from pathlib import Path

from scripts.installer.programs import TOOLS
from tests.images import PATH, Link, busybox, layer, special_programs
from tests.needs import require

_ROOT = TOOLS / "debian-root"
_USERS = {
    "/etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:911:911::/home/app:/bin/sh\n",
    "/etc/group": "root:x:0:\nsudo:x:27:app\napp:x:911:\n",
    "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    "/root": (0o700, 0),
    "/home/app": (0o755, 911),
    "/var/tmp": (0o1777, 0),
}
# Debian's packages write these files when they are installed.
_PAM = {
    f"/etc/pam.d/common-{name}": f"{name.partition('-')[0]} required pam_permit.so\n"
    for name in ("auth", "account", "session", "session-noninteractive")
} | {"/etc/environment": "", "/etc/default/locale": ""}
_PAM_FILES = (
    "etc/security/*.conf",
    *(f"usr/lib/*/security/pam_{each}.so" for each in ("env", "limits", "loginuid", "permit")),
)


def _debian(*patterns: str) -> dict:
    """Returns the entries of a layer for these files of Debian's, with the libraries that they load."""
    entries: dict = {f"/{name}": Link(f"usr/{name}") for name in ("lib", "lib64", "sbin")}

    def add(path: Path) -> None:
        path = path.parent.resolve() / path.name
        if path.is_symlink():
            target = os.readlink(path)
            entries[f"/{path.relative_to(_ROOT.resolve())}"] = Link(target)
            add(_ROOT / target[1:] if target.startswith("/") else path.parent / target)
        elif path.is_file():
            entries[f"/{path.relative_to(_ROOT.resolve())}"] = path

    loader = next(_ROOT.glob("usr/lib/*-linux-*/ld-linux*")).relative_to(_ROOT)
    for pattern in patterns:
        paths = list(_ROOT.glob(pattern))
        assert paths, f"no package has {pattern}"
        for path in paths:
            add(path)
            # The loader lists nothing for a file that is no program.
            words = ["chroot", _ROOT, f"/{loader}", "--list", f"/{path.relative_to(_ROOT)}"]
            listed = subprocess.run(words, capture_output=True, text=True, check=False).stdout
            for library in re.findall(r"(?<!\S)/(\S+)", listed):
                add(_ROOT / library)
    return entries


def _s6() -> tuple[list[bytes], dict]:
    """Is like the images of linuxserver.io: s6-overlay's /init, and services that run as a user."""
    run = "#!/bin/sh\nexec s6-setuidgid app /bin/serve {}\n"
    own = {
        "/init": """#!/bin/sh -e
[ $$ = 1 ] || { echo "fatal: can only run as pid 1" >&2; exit 100; }
cp -a /etc/services.d /run/service
exec s6-svscan /run/service
""",
        "/bin/serve": """#!/bin/sh
trap 'echo "$1 has stopped"; exit' TERM
echo "$1 runs as $(id -un)"
sleep 1d & wait
""",
        "/etc/services.d/database/run": run.format("database"),
        "/etc/services.d/web/run": run.format("web"),
        "/etc/services.d/.s6-svscan/SIGTERM": """#!/bin/sh
for each in web database; do s6-svc -wD -d /run/service/$each; done
s6-svscanctl -t /run/service
""",
        "/etc/services.d/.s6-svscan/finish": "#!/bin/sh\necho all have stopped\n",
    }
    programs = (f"usr/bin/s6-{name}" for name in ("sv*", "supervise", "ftrigrd", "*uidgid"))
    return [layer(_debian(*programs) | own)], {"Entrypoint": ["/init"]}


def _tini() -> tuple[list[bytes], dict]:
    """Has a program that leaves an orphan, which tini must reap. As any other process than 1, tini warns."""
    script = """trap 'exit 7' TERM
orphan=$(sleep 1d >/dev/null & echo $!)
echo "the orphan belongs to $(cat /proc/$(cut -d' ' -f4 /proc/$orphan/stat)/comm)"
kill $orphan
while [ -e /proc/$orphan ]; do sleep .1; done
echo it is reaped
sleep 1d & wait
"""
    return [layer(_debian("usr/bin/tini"))], {"Entrypoint": ["tini", "--"], "Cmd": ["sh", "-c", script]}


def _systemd() -> tuple[list[bytes], dict]:
    """Is like ubi-init and the nodes of kind. It has no unit that sets up a machine."""
    units = ("*.target", "systemd-halt.service", "systemd-journald.service", "systemd-journald.socket")
    programs = ("systemd", "systemd-[es][xh]*", "systemd-journald")
    files = _debian(
        *(f"usr/lib/systemd/system/{each}" for each in units),
        *(f"usr/lib/systemd/{each}" for each in programs),
        *("usr/bin/systemctl", "usr/bin/journalctl"),
    )
    own = {
        # The kernel is that of the machine which runs the tests, and systemd must not change it: it would raise
        # limits in /proc/sys, mount further hierarchies, and take over one whose top it sees.
        "/entrypoint": """#!/bin/sh -e
[ $$ = 1 ] || { echo this is not PID 1; exit 1; }
for each in /sys/fs/cgroup/*/release_agent /sys/fs/cgroup/cgroup.procs /sys/fs/cgroup/*/cgroup.controllers; do
  [ ! -e $each ] || [ -e ${each%/*}/cgroup.type ] || { echo "${each%/*} is the machine's own group"; exit 1; }
done
mount -o bind /proc/sys /proc/sys
for each in /proc/sys /sys; do mount -o remount,bind,ro $each; done
[ ! -e /proc/cgroups ] || mount -o bind /dev/null /proc/cgroups
exec /lib/systemd/systemd --unit=multi-user.target
""",
        "/etc/systemd/system/app.service": """[Unit]
Description=The application
Wants=systemd-journald.service
After=systemd-journald.service
[Service]
User=app
ExecStart=/bin/sh -c 'echo "the unit runs as $$(id -un)"; exec sleep 1d'
ExecStop=+/bin/sh -c 'echo the unit stops >/dev/console'
""",
        "/etc/systemd/system/multi-user.target.wants/app.service": Link("../app.service"),
        "/etc/machine-id": "",
    }
    config = {"Entrypoint": ["/entrypoint"], "Env": [PATH, "container=oci"], "StopSignal": "SIGRTMIN+3"}
    return [layer(files | own)], config


def _cron() -> tuple[list[bytes], dict]:
    """Has a job that runs at cron's start, and writes to the container's log in the usual way."""
    job = {
        "/etc/cron.d/job": "@reboot root echo the job has run >/proc/1/fd/1 2>/proc/1/fd/2\n",
        "/var/spool/cron/crontabs": (0o1730, 0),
    }
    files = _debian("usr/sbin/cron", "etc/pam.d/cron", *_PAM_FILES)
    # cron reads no file that is dated 1970, as those of these layers are.
    return [layer(files | _PAM | job)], {
        "Cmd": ["sh", "-c", "touch /etc/cron.d /etc/cron.d/job; exec cron -f"]
    }


def _sudo() -> tuple[list[bytes], dict]:
    """Is like a development container, whose user may become root."""
    files = _debian(
        "usr/bin/sudo", "usr/libexec/sudo/sudoers.so", "etc/sudoers", "etc/pam.d/sudo", *_PAM_FILES
    )
    rule = {"/etc/sudoers.d/app": "app ALL=(ALL) NOPASSWD: ALL\n"}
    layers = [layer(files | _PAM | rule), special_programs(files["/usr/bin/sudo"], setuid="/usr/bin/sudo")]
    return layers, {"User": "app", "Cmd": ["sh", "-c", "sudo id -un && echo done && exec sleep 1d"]}


def _apache() -> tuple[list[bytes], dict]:
    """Is like httpd. `capable-apache2` is the same program with a file capability, as Pi-hole's and Caddy's have."""
    modules = ("mpm_prefork", "authz_core")
    settings = "".join(
        f"LoadModule {each}_module /usr/lib/apache2/modules/mod_{each}.so\n" for each in modules
    )
    settings += """ServerName web
Listen 80
User app
Group app
PidFile /tmp/pid
DefaultRuntimeDir /tmp
DocumentRoot /www
ErrorLog /proc/self/fd/2
CustomLog /proc/self/fd/1 "%r %>s"
"""
    files = _debian(
        "usr/sbin/apache2",
        "usr/lib/*/libgcc_s.so.1",
        *(f"usr/lib/apache2/modules/mod_{each}.so" for each in modules),
    )
    layers = [
        layer(files | {"/etc/apache2/apache2.conf": settings, "/www/page": "It works!"}),
        special_programs(files["/usr/sbin/apache2"], capable="/usr/sbin/capable-apache2"),
    ]
    return layers, {"Cmd": ["apache2", "-DFOREGROUND"], "StopSignal": "SIGWINCH"}


def _podman() -> tuple[list[bytes], dict]:
    """Is like podman's own image: its store is a volume, and its containers share the pod's network."""
    settings = """[containers]
netns = "host"
cgroups = "disabled"
log_driver = "k8s-file"
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "cni"
"""
    own = {
        "/etc/containers/containers.conf": settings,
        "/etc/containers/storage.conf": '[storage]\ndriver = "overlay"\nrunroot = "/run/containers"\n'
        'graphroot = "/var/lib/containers"\n',
    }
    script = """tar -cf /tmp/inner.tar /usr/bin/busybox 2>/dev/null
podman import --quiet /tmp/inner.tar inner >/dev/null
podman run --rm --hostname inner inner /usr/bin/busybox sh -c 'echo "process $$ of $(hostname)"'
"""
    programs = (f"usr/bin/{name}" for name in ("podman", "conmon", "crun"))
    files = _debian(*programs, "etc/containers/policy.json", "usr/share/containers/seccomp.json")
    return [layer(files | own)], {"Cmd": ["sh", "-ec", script], "Volumes": {"/var/lib/containers": {}}}


_SHAPES = {each.__name__[1:]: each for each in (_s6, _tini, _systemd, _cron, _sudo, _apache, _podman)}


def shape(name: str) -> tuple[list[bytes], dict]:
    """Returns the layers and the configuration of an image."""
    require(_ROOT.name)
    layers, config = _SHAPES[name]()
    return [busybox(), layer(_USERS), *layers], config
