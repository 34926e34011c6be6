"""The files in which a bare test machine differs from the real one."""

import os
import stat
import uuid
from collections.abc import Iterator
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

# The exit code of an init that wants to be started again.
REBOOT = 42
_PI = 1000
_INIT = rf"""#!/bin/sh
down() {{
    sleep 0.2
    kill -TERM -1
    for _ in $(seq 50); do kill -0 -1 2>/dev/null && sleep 0.1 || break; done
    exit $1
}}
trap 'down {REBOOT}' USR1
trap 'down 0' USR2
hostname -F /etc/hostname
mkdir /run/sshd && mkdir -m 1777 /run/lock && /usr/sbin/sshd -E /var/log/sshd.log || exit 1
until [ -s /run/sshd.pid ]; do sleep 0.02; done
# Its input ends with the test process, however that ends.
exec 3<&0 </dev/null
cat <&3 >/dev/null &
power=$!
exec 3<&-
for file in $(run-parts --list /etc/cron.d); do
    sed -n 's/^@reboot[ \t]*//p' "$file" | while read -r user command; do
        path=$(sed -n 's/^PATH=//p' "$file")
        setsid -f setpriv --reuid "$user" env PATH="${{path:-/usr/bin:/bin}}" /bin/sh -c "$command" </dev/null >&2
    done
done
echo up
wait $power
"""
_PROGRAMS = {
    "init": _INIT,
    "reboot": "#!/bin/sh\nkill -USR1 1\n",
    "poweroff": "#!/bin/sh\nkill -USR2 1\n",
    "shutdown": '#!/bin/sh\ncase " $* " in *" -r "*) exec reboot ;; esac\nexec poweroff\n',
    "cron": "#!/bin/sh\n# init runs the @reboot lines of /etc/cron.d.\n",
}
_SSHD_CONFIG = """HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile /etc/ssh/authorized_keys
PasswordAuthentication no
KbdInteractiveAuthentication no
KexAlgorithms curve25519-sha256
Ciphers aes128-gcm@openssh.com
StrictModes no
"""
_SUDOERS = """Defaults env_reset, !fqdn, use_pty, logfile=/var/log/sudo.log
Defaults secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
root ALL=(ALL:ALL) ALL
@includedir /etc/sudoers.d
"""
_EMPTIED = ("etc/ssh", "etc/cron.d", "etc/sudoers.d", "home/pi")
_HIDDEN = ("etc/orchestra", "opt/orchestra", "usr/local/bin/orchestra", "usr/bin/systemctl", "root/.bashrc")


def make_key(path: Path) -> str:
    """Writes a private key for ssh, and returns the public one."""
    key = Ed25519PrivateKey.generate()
    path.touch(0o600)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


def install(folder: Path, name: str, addresses: dict[str, str], authorized: str) -> str:
    """Makes `upper`, the layer over the real root, and `var`. Returns the public host key."""
    upper = folder / "upper"
    for path in (*_EMPTIED, "usr/sbin"):
        (upper / path).mkdir(parents=True)
    for path in _EMPTIED:
        os.setxattr(upper / path, "trusted.overlay.opaque", b"y")
    for path in _HIDDEN:
        if os.path.lexists(f"/{path}"):
            (upper / path).parent.mkdir(parents=True, exist_ok=True)
            os.mknod(upper / path, stat.S_IFCHR, 0)
    for path in ("lib", "log", "cache", "spool", "tmp"):
        (folder / "var" / path).mkdir(parents=True)
    for path, text in _etc(name, addresses, authorized).items():
        (upper / "etc" / path).write_text(text)
    for path, text in _PROGRAMS.items():
        (upper / "usr/sbin" / path).write_text(text)
    for made in folder.rglob("*"):
        made.chmod(0o755 if made.is_dir() or made.parent.name == "sbin" else 0o644)
    (folder / "var/tmp").chmod(0o1777)
    (folder / "var/run").symlink_to("/run")
    os.chown(upper / "home/pi", _PI, _PI)
    return make_key(upper / "etc/ssh/ssh_host_ed25519_key")


def _etc(name: str, addresses: dict[str, str], authorized: str) -> dict[str, str]:
    return {
        "hostname": f"{name}\n",
        "hosts": "127.0.0.1 localhost\n" + "".join(f"{at} {each}\n" for each, at in addresses.items()),
        "resolv.conf": "nameserver 127.0.0.1\n",
        "environment": "",
        "machine-id": f"{uuid.uuid4().hex}\n",
        "passwd": _system_lines("passwd") + f"pi:x:{_PI}:{_PI}::/home/pi:/bin/bash\n",
        "group": _system_lines("group") + f"pi:x:{_PI}:\n",
        "shadow": "root:*:19000::::::\npi:*:19000::::::\n",
        "sudoers": _SUDOERS,
        "sudoers.d/pi": "pi ALL=(ALL) NOPASSWD: ALL\n",
        "ssh/sshd_config": _SSHD_CONFIG,
        "ssh/authorized_keys": f"{authorized}\n",
    }


def _system_lines(table: str) -> str:
    lines = Path("/etc", table).read_text().splitlines(keepends=True)
    return "".join(line for line in lines if not _PI <= int(line.split(":")[2]) < 65534)


def written(folder: Path) -> Iterator[tuple[str, int]]:
    """The paths on a machine's disk that are its own, each with the time of its last change (folders: 0)."""
    for top, base in ((folder / "upper", folder / "upper"), (folder / "var", folder)):
        for parent, folders, files in os.walk(top):
            for name in (*folders, *files):
                path = f"{parent}/{name}".removeprefix(str(base))
                try:
                    found = os.lstat(f"{parent}/{name}")
                except FileNotFoundError:
                    continue
                if not stat.S_ISDIR(found.st_mode):
                    if not (stat.S_ISCHR(found.st_mode) and found.st_rdev == 0):
                        yield path, found.st_mtime_ns
                elif top != base or path[1:] in _HIDDEN or not os.path.isdir(path):
                    yield path, 0
