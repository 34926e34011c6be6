"""Unpacks, switches and removes the releases on a host. All functions raise OrchestraError.

A release is a virtual environment, written without the venv module. Its program names the release's own
Python by its full path. So a process and its children import from the release that it started from,
wherever `current` points later, and they need no variable that pods could inherit.
"""

from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.base.system.haproxy import LINK, SYSTEM_FOLDERS
from orchestra.base.system.haproxy import PROGRAM as HAPROXY
from orchestra.hosts.fleet.bundles.archives import Part
from orchestra.hosts.fleet.bundles.platform import Platform, dotted
from orchestra.hosts.fleet.ssh.shell import Shell
from orchestra.hosts.services.layout import INSTALL_DIR

ROOT: Final = INSTALL_DIR
PARTS: Final = f"{ROOT}/parts"
CURRENT: Final = f"{ROOT}/current"
PREVIOUS: Final = f"{ROOT}/previous"
PROGRAM: Final = f"{CURRENT}/bin/orchestra"
# The time limit of a script. Tens of megabytes may have to go over a Raspberry Pi's Wi-Fi onto its SD card.
_SECONDS: Final = 1200.0

_PRELUDE: Final = (
    f"""set -eu
root={ROOT} program={PROGRAM} command=/usr/local/bin/orchestra haproxy={LINK} haproxy_program={HAPROXY}
"""
    + r"""
umask 022
# One script at a time works here, so that .new and .old are its own, or what an interrupted one has left.
enter() {
    cd "$root"
    if command -v flock >/dev/null; then exec 9<.; flock 9; fi
    rm -rf .new .old
    trap 'rm -rf "$root/.new" "$root/.old"' EXIT
}
flush() { sync -f "$root" 2>/dev/null || sync; }
# A folder has its name only while it is whole, also after a power cut.
discard() { mv "$1" .old; rm -rf .old; }
publish() {
    flush
    [ ! -e "$2" ] || mv "$2" .old
    mv "$1" "$2"
}
link() { ln -s "$1" .new; mv -fT .new "$2"; }
# Errors of `cat` are ignored, because a process may end while its command line is read.
running() { printf '%s\n' /proc/[0-9]*/cmdline | xargs cat 2>/dev/null | tr '\0' '\n'; }
# Removes the parts whose names begin with $1, unless a release, the link to HAProxy or a process needs them.
prune_parts() {
    needed="$(running) /$(readlink "$haproxy" || :)/"
    for part in "parts/$1"*; do
        case $needed in *"/$part/"*) continue ;; esac
        [ ! -d "$part" ] || grep -qsxF "${part#parts/}" releases/*/parts || discard "$part"
    done
}
starts() {
    "$1/bin/python" -I -X utf8 -c '
import ctypes, runpy, ssl, sys
import cryptography.x509, google.protobuf.descriptor, grpc, uvloop, yaml
runpy.run_path(sys.argv.pop(1), run_name="__main__")' "$1/bin/orchestra" version --client >/dev/null
}
"""
)

# Prints the names of the release and the parts that have to be sent. If the release is there but does not
# start, all are sent again, because any part may be the cause.
_WANTED: Final = r"""
release=$1
shift
if [ -d "$root/releases/$release" ]; then
    starts "$root/releases/$release" || echo "$release" "$@"
else
    echo "$release"
    for part; do [ -d "$root/parts/$part" ] || echo "$part"; done
fi
"""

_ADD_PART: Final = r"""
mkdir -p "$root/parts"
enter
mkdir .new
tar -xzf - -C .new
# A Python that is brought along trusts the authorities that the host trusts.
for file in /etc/ssl/ca-bundle.pem /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/certs/ca-certificates.crt; do
    if [ -e .new/ssl/cert.pem ] && [ -s "$file" ]; then ln -sf "$file" .new/ssl/cert.pem; fi
done
publish .new "parts/$1"
"""

_ADD_RELEASE: Final = r"""
release=$1 python=$2 version=$3 libraries=$4
shift 3
mkdir -p "$root/releases"
enter
packages=.new/lib/python$version/site-packages
mkdir -p .new/bin "$packages"
tar -xzf - -C "$packages"
printf '%s\n' "$@" >.new/parts
echo "$root/parts/$libraries" >"$packages/libraries.pth"
# Past a version manager's script, and past python3, which may come to mean another version.
python=$("$python" -I -S -c 'import os, sys; print(os.path.realpath(sys.executable))')
ln -s "$python" .new/bin/python
printf 'home = %s\ninclude-system-site-packages = false\n' "${python%/*}" >.new/pyvenv.cfg
printf '%s\n' "#!$root/releases/$release/bin/python -I" 'from orchestra.cli.entry import main' \
    'raise SystemExit(main())' >.new/bin/orchestra
chmod 755 .new/bin/orchestra
[ -d "$packages/orchestra/__pycache__" ] || "$python" -I -m compileall -q "$packages" >&2
starts "$root/.new"
publish .new "releases/$release"
"""

_SWITCH: Final = r"""
fail() { echo "it is not on the host" >&2; exit 1; }
case $1 in '' | .* | */*) fail ;; esac
[ -d "$root" ] || fail
enter
[ -x "releases/$1/bin/orchestra" ] || fail
if [ "$(readlink "$command")" != "$program" ]; then
    mkdir -p "${command%/*}"
    if [ -e "$command" ] || [ -L "$command" ]; then mv "$command" "$command.before-fleet"; fi
    ln -s "$program" "$command"
fi
former=$(readlink current) || former=
[ "$former" != "releases/$1" ] || exit 0
[ -z "$former" ] || link "$former" previous
link "releases/$1" current
sync "$root"
"""

# Prints the name of the brought HAProxy if it runs, and then what each HAProxy in the named folders says of
# itself. Each text ends with a zero byte.
_HAPROXIES: Final = r"""
if "$root/$haproxy/$haproxy_program" -v >/dev/null 2>&1; then basename "$(readlink "$root/$haproxy")"; fi
printf '\0'
for folder; do
    if [ -x "$folder/haproxy" ]; then "$folder/haproxy" -vv </dev/null || :; printf '\0'; fi
done
"""

_ADD_HAPROXY: Final = r"""
mkdir -p "$root/parts"
enter
mkdir .new
tar -xzf - -C .new
"$root/.new/$haproxy_program" -v >/dev/null
publish .new "parts/$1"
link "parts/$1" "$haproxy"
sync "$root"
prune_parts "${1%%-*}"
"""

_PRUNE: Final = r"""
[ -d "$root" ] || exit 0
enter
used="$(running) $root/$(readlink current || :)/ $root/$(readlink previous || :)/"
for release in releases/*; do
    [ -d "$release" ] || continue
    case $used in *"$root/$release/"*) ;; *) discard "$release" ;; esac
done
prune_parts ''
"""

# Removes only what a fleet has installed: a manual installation may share the folder or own the command.
_REMOVE: Final = r"""
if [ "$(readlink "$command")" = "$program" ]; then
    rm "$command"
    former=$command.before-fleet
    if [ -e "$former" ] || [ -L "$former" ]; then mv "$former" "$command"; fi
fi
[ -d "$root" ] || exit 0
enter
rm -f current previous
[ ! -L "$haproxy" ] || rm "$haproxy"
for folder in releases parts; do [ ! -d "$folder" ] || discard "$folder"; done
cd /
[ -n "$(ls -A "$root")" ] || [ -L "$root" ] || grep -qF " $root " /proc/mounts || rmdir "$root"
"""


@dataclass(frozen=True)
class Bundle:
    """Everything that a host of one platform needs to run a release."""

    platform: Platform
    code: Part
    libraries: Part
    # The path of the host's own Python, or the archive of one that is brought along.
    python: str | Part

    @property
    def release(self) -> str:
        return self.code.name


async def unpack(shell: Shell, bundle: Bundle) -> None:
    """Installs a release on a host, and sends only the parts that the host lacks.

    The release's folder gets its name only after its program has started there. The link `current` does not
    change.
    """
    shared = [bundle.libraries]
    python = bundle.python
    if isinstance(python, Part):
        shared.append(python)
        python = f"{PARTS}/{python.name}/bin/python3"
    names = [each.name for each in shared]
    what = f"install release {bundle.release}"
    wanted = (await _run(shell, what, _WANTED, bundle.release, *names)).split()
    for part in shared:
        if part.name in wanted:
            await _run(shell, what, _ADD_PART, part.name, stdin=part.archive)
    if bundle.release in wanted:
        words = bundle.release, python, dotted(bundle.platform.python), *names
        await _run(shell, what, _ADD_RELEASE, *words, stdin=bundle.code.archive)


async def haproxies(shell: Shell) -> tuple[str, list[str]]:
    """Returns the name of a host's brought HAProxy or "", and the output of `haproxy -vv` for each other."""
    brought, *reports, _ = (await _run(shell, "look for HAProxy", _HAPROXIES, *SYSTEM_FOLDERS)).split("\0")
    return brought.strip(), reports


async def add_haproxy(shell: Shell, part: Part) -> None:
    """Makes a part the host's HAProxy if it runs there. A former one stays while a proxy runs from it."""
    await _run(shell, "install HAProxy", _ADD_HAPROXY, part.name, stdin=part.archive)


async def switch(shell: Shell, release: str) -> None:
    """Points `current` to a release and `previous` to the former one, unless it is current already."""
    await _run(shell, f"switch to release {release}", _SWITCH, release)


async def prune(shell: Shell) -> None:
    """Removes the releases and parts that a host does not need.

    It keeps `current`, `previous`, every release that a process runs from, and the parts of all these.
    It keeps the newest HAProxy, and one that a proxy runs from.
    """
    await _run(shell, "remove old releases", _PRUNE)


async def remove_all(shell: Shell) -> None:
    await _run(shell, "remove the releases", _REMOVE)


async def _run(shell: Shell, what: str, script: str, *words: str, stdin: bytes | Path = b"") -> str:
    result = await shell.run(_PRELUDE + script, *words, stdin=stdin, seconds=_SECONDS, check=False)
    if result.code:
        # The frames of a traceback are indented.
        lines = [each for each in result.err.splitlines() if each and not each.startswith((" ", "Traceback"))]
        raise OrchestraError(f"cannot {what}: {'; '.join(lines[-3:]) or f'exit code {result.code}'}")
    return result.out
