"""Installs, switches and removes releases of Orchestra on a host, with shell scripts that run over SSH.

All functions raise OrchestraError. A host has this layout in /opt/orchestra (ROOT):

    releases/NAME       a "release": one build of Orchestra's own code, as a virtual environment
    releases/NAME.HASH  the same build again, with another Python or other libraries
    parts/NAME          a "part" that releases share: "libraries" (third-party packages), a Python, a program
    current, previous   links to the release in use, and to the one before it
    haproxy             a link to the newest HAProxy part; absent if the host's own HAProxy is suitable
    wireguard           a link to the newest wireguard-go part; absent unless the host needs one
    restic              a link to the newest restic part

The scripts create a release's virtual environment themselves, because a host may lack Python's venv module.
The `#!` line of a release's `bin/orchestra` names releases/NAME/bin/python, not a path through `current`. So
a process and its children keep importing from the release that they started from, even after an upgrade.
Selecting the release with PYTHONPATH instead would risk that containers inherit that variable.
"""

import inspect
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import (
    HAPROXY_EXECUTABLE_PATH,
    HAPROXY_LINK,
    RESTIC_LINK,
    SYSTEM_FOLDERS,
    WIREGUARD_LINK,
)
from orchestra.hosts.debian.programs import DebianProgram
from orchestra.hosts.fleet.bundles import python_copy
from orchestra.hosts.fleet.bundles.archives import BundlePart, short_hash
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.ssh.shell import RemoteShell
from orchestra.hosts.services.layout import INSTALL_DIR
from orchestra.locked import AUTHORITY_FILES

ROOT: Final = INSTALL_DIR
PARTS: Final = f"{ROOT}/parts"
CURRENT: Final = f"{ROOT}/current"
PREVIOUS: Final = f"{ROOT}/previous"
PROGRAM: Final = f"{CURRENT}/bin/orchestra"
# The start of the name of a part with the locked Python, and of one with a copy of the host's.
LOCKED_PYTHON_PREFIX: Final = "python-"
_COPIED_PYTHON_PREFIX: Final = "copied-python-"
# The time limit of a script. Tens of megabytes may have to go over a Raspberry Pi's Wi-Fi onto its SD card.
_SCRIPT_SECONDS: Final = 1200.0

# Every script below runs after this prelude of variables and functions.
_PRELUDE: Final = (
    f"""set -eu
root={ROOT} program={PROGRAM} command=/usr/local/bin/orchestra haproxy={HAPROXY_LINK}
haproxy_program={HAPROXY_EXECUTABLE_PATH}
wireguard={WIREGUARD_LINK} restic={RESTIC_LINK} command_for_sudo=/usr/bin/orchestra
authority_files='{" ".join(AUTHORITY_FILES)}'
"""
    + r"""
umask 022
# Changes into the root folder and locks it. With the lock, the temporary names .new and .old are this
# script's own, and anything there was left by an interrupted script.
enter() {
    cd "$root"
    if command -v flock >/dev/null; then exec 9<.; flock 9; fi
    rm -rf .new .old
    trap 'rm -rf "$root/.new" "$root/.old"' EXIT
}
flush() { sync -f "$root" 2>/dev/null || sync; }
# Both functions work by renaming, so that a folder under its final name is complete even after a power cut.
discard() { mv "$1" .old; rm -rf .old; }
publish() {
    flush
    [ ! -e "$2" ] || mv "$2" .old
    mv "$1" "$2"
}
# Atomically points the link $2 to $1.
link() { ln -s "$1" .new; mv -fT .new "$2"; }
# Prints the arguments of all processes. Errors are ignored, because a process may exit meanwhile.
running() { printf '%s\n' /proc/[0-9]*/cmdline | xargs cat 2>/dev/null | tr '\0' '\n'; }
# Removes the parts whose names begin with $1, unless a release, a program's link or a process needs them.
prune_parts() {
    needed=$(running)
    for each in "$haproxy" "$wireguard" "$restic"; do needed="$needed /$(readlink "$each" || :)/"; done
    for part in "parts/$1"*; do
        case $needed in *"/$part/"*) continue ;; esac
        [ ! -d "$part" ] || grep -qsxF "${part#parts/}" releases/*/parts || discard "$part"
    done
}
# Tests that the release in the folder $1 can import its compiled libraries and run a command.
starts() {
    "$1/bin/python" -I -X utf8 -c '
import ctypes, runpy, ssl, sys
import cryptography.x509, google.protobuf.descriptor, grpc, uvloop, yaml
runpy.run_path(sys.argv.pop(1), run_name="__main__")' "$1/bin/orchestra" version --client >/dev/null
}
"""
)

# The arguments are a release's name, the same name with a suffix, and the names of its parts. It prints the
# name to use, which has the suffix if the host has this release with other parts. Then it prints the release
# and the parts that the host lacks. A release that does not start counts as missing with all its parts.
_LIST_MISSING: Final = r"""
release=$1 variant=$2
shift 2
wanted=$(printf '%s\n' "$@")
listed=$(cat "$root/releases/$release/parts" 2>/dev/null) || listed=$wanted
if [ -d "$root/releases/$variant" ] || [ "$listed" != "$wanted" ]; then release=$variant; fi
echo "$release"
if [ -d "$root/releases/$release" ]; then
    starts "$root/releases/$release" || echo "$release" "$@"
else
    echo "$release"
    for part; do [ -d "$root/parts/$part" ] || echo "$part"; done
fi
"""

# Unpacks the archive on standard input as the part $1.
_ADD_PART: Final = r"""
mkdir -p "$root/parts"
enter
mkdir .new
tar -xzf - -C .new
# If the part is a Python, make it trust the host's certificate authorities instead of its own.
for file in $authority_files; do
    if [ -e .new/ssl/cacert.pem ] && [ -s "$file" ]; then ln -sf "$file" .new/ssl/cert.pem; fi
done
publish .new "parts/$1"
"""

# Runs `python_copy.py`, which is on standard input, with the Python $1. It prints the part's name.
_COPY_PYTHON: Final = r"""
mkdir -p "$root/parts"
enter
name=$("$1" -I -S - "$root/parts" "$2" .new)
[ ! -d .new ] || publish .new "parts/$name"
echo "$name"
"""

# Unpacks the archive on standard input as a release. The arguments are its name, the version of its Python,
# and the names of its two parts. The release's file `parts` lists these, so that `prune_parts` keeps them.
_ADD_RELEASE: Final = r"""
release=$1 version=$2 libraries=$3 python=$root/parts/$4/bin/python3
shift 2
mkdir -p "$root/releases"
enter
packages=.new/lib/python$version/site-packages
mkdir -p .new/bin "$packages"
tar -xzf - -C "$packages"
printf '%s\n' "$@" >.new/parts
echo "$root/parts/$libraries" >"$packages/libraries.pth"
ln -s "$python" .new/bin/python
printf 'home = %s\ninclude-system-site-packages = false\n' "${python%/*}" >.new/pyvenv.cfg
printf '%s\n' "#!$root/releases/$release/bin/python -I" 'from orchestra.cli.entry import main' \
    'raise SystemExit(main())' >.new/bin/orchestra
chmod 755 .new/bin/orchestra
[ -d "$packages/orchestra/__pycache__" ] || "$python" -I -m compileall -q -j 0 "$packages" >&2
starts "$root/.new"
publish .new "releases/$release"
"""

# Makes the release $1 the current one, and makes /usr/local/bin/orchestra a link to PROGRAM. Any other file
# at that path is renamed, and _REMOVE restores it.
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
# sudo does not search /usr/local/bin on RHEL, its relatives and SUSE. /usr/bin may be read-only.
if grep -rhs '^[^#]*secure_path *=' /etc/sudoers /etc/sudoers.d /usr/etc/sudoers | grep -qv /usr/local/bin &&
    [ -w /usr/bin ] && [ ! -e "$command_for_sudo" ] && [ ! -L "$command_for_sudo" ]; then
    ln -s "$program" "$command_for_sudo"
fi
former=$(readlink current) || former=
[ "$former" != "releases/$1" ] || exit 0
[ -z "$former" ] || link "$former" previous
link "releases/$1" current
sync "$root"
"""

# Prints the name of the HAProxy part if there is one that runs, and then the output of `haproxy -vv` for each
# of the given folders that has an HAProxy. Each text ends with a NUL byte.
_LIST_HAPROXIES: Final = r"""
if "$root/$haproxy/$haproxy_program" -v >/dev/null 2>&1; then basename "$(readlink "$root/$haproxy")"; fi
printf '\0'
for folder; do
    if [ -x "$folder/haproxy" ]; then "$folder/haproxy" -vv </dev/null || :; printf '\0'; fi
done
"""

# Unpacks the archive on standard input as the part $1, tests it by running its file $3 with the argument $4,
# and points the link $2 to it. It prunes the program's older parts, whose names also begin with "$2-".
_ADD_PROGRAM: Final = r"""
mkdir -p "$root/parts"
enter
mkdir .new
tar -xzf - -C .new
"$root/.new/$3" "$4" >/dev/null
publish .new "parts/$1"
link "parts/$1" "$2"
sync "$root"
prune_parts "$2-"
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

# Removes only what these scripts have installed, because a manual installation may share the folder, or own
# the `orchestra` command.
_REMOVE: Final = r"""
[ "$(readlink "$command_for_sudo")" != "$program" ] || rm "$command_for_sudo"
if [ "$(readlink "$command")" = "$program" ]; then
    rm "$command"
    former=$command.before-fleet
    if [ -e "$former" ] || [ -L "$former" ]; then mv "$former" "$command"; fi
fi
[ -d "$root" ] || exit 0
enter
rm -f current previous
for each in "$haproxy" "$wireguard" "$restic"; do [ ! -L "$each" ] || rm "$each"; done
for folder in releases parts; do [ ! -d "$folder" ] || discard "$folder"; done
cd /
[ -n "$(ls -A "$root")" ] || [ -L "$root" ] || grep -qF " $root " /proc/mounts || rmdir "$root"
"""


@dataclass(frozen=True)
class Bundle:
    """Everything that a host of one platform needs to run a release."""

    platform: HostPlatform
    # Orchestra's own code. Its name is the release's name.
    code: BundlePart
    libraries: BundlePart
    # The part with the locked Python, or the path of the host's Python that is to be copied.
    python: str | BundlePart
    # Whether the Python and all libraries have the locked versions.
    is_locked: bool = False

    @property
    def release(self) -> str:
        return self.code.name


async def unpack(shell: RemoteShell, bundle: Bundle) -> str:
    """Installs a release on a host, and sends only the parts that the host lacks. Returns its name there.

    The release's folder gets its name only after its program has started there. The link `current` does not
    change.
    """
    what = f"install release {bundle.release}"
    to_send = [bundle.libraries]
    if isinstance(bundle.python, BundlePart):
        to_send.append(bundle.python)
        python = bundle.python.name
    else:
        program = inspect.getsource(python_copy).encode()
        arguments = bundle.python, _COPIED_PYTHON_PREFIX
        python = (await _run(shell, what, _COPY_PYTHON, *arguments, stdin=program)).split()[-1]
    parts = bundle.libraries.name, python
    variant = f"{bundle.release}.{short_hash(parts)[:6]}"
    release, *missing = (await _run(shell, what, _LIST_MISSING, bundle.release, variant, *parts)).split()
    for part in to_send:
        if part.name in missing:
            await _run(shell, what, _ADD_PART, part.name, stdin=part.archive)
    if release in missing:
        python_version = format_version(bundle.platform.python)
        await _run(shell, what, _ADD_RELEASE, release, python_version, *parts, stdin=bundle.code.archive)
    return release


def is_downloaded(python: str) -> bool:
    """Whether a host's Python with this path has come from conda-forge."""
    return python.startswith(f"{PARTS}/{LOCKED_PYTHON_PREFIX}")


def build_of(release: str) -> str:
    """Returns the name of a host's release without the suffix that tells its Python and libraries apart."""
    version, dash, rest = release.rpartition("-")
    return version + dash + rest.partition(".")[0]


async def find_haproxies(shell: RemoteShell) -> tuple[str, list[str]]:
    """Looks for HAProxy on a host.

    Returns the name of its HAProxy part or "", and the output of `haproxy -vv` for each HAProxy in
    SYSTEM_FOLDERS.
    """
    part_name, *reports, _ = (await _run(shell, "look for HAProxy", _LIST_HAPROXIES, *SYSTEM_FOLDERS)).split(
        "\0"
    )
    return part_name.strip(), reports


async def find_program_part(shell: RemoteShell, program: DebianProgram) -> str:
    """Returns the name of the part with a program that a host has got, or "" if it has none."""
    target = await _run(shell, f"look for {program.title}", 'readlink "$root/$1" || :', program.link)
    return target.strip().rpartition("/")[2]


async def add_program(shell: RemoteShell, program: DebianProgram, part: BundlePart) -> None:
    """Installs a part with a program, if it runs on the host. An older part stays while it is in use."""
    arguments = part.name, program.link, program.launcher_path, program.version_flag
    await _run(shell, f"install {program.title}", _ADD_PROGRAM, *arguments, stdin=part.archive)


async def switch(shell: RemoteShell, release: str) -> None:
    """Points `current` to a release and `previous` to the former one, unless it is current already."""
    await _run(shell, f"switch to release {release}", _SWITCH, release)


async def prune(shell: RemoteShell) -> None:
    """Removes the releases and parts that a host does not need.

    It keeps `current`, `previous`, every release that a process runs from, and the parts of all these.
    It also keeps the newest HAProxy, wireguard-go and restic, and any that still runs.
    """
    await _run(shell, "remove old releases", _PRUNE)


async def remove_all(shell: RemoteShell) -> None:
    """Removes all releases and parts, and restores an `orchestra` command that was there before."""
    await _run(shell, "remove the releases", _REMOVE)


async def _run(shell: RemoteShell, what: str, script: str, *arguments: str, stdin: bytes | Path = b"") -> str:
    """Runs a script after the prelude, and returns its output. `what` completes the error "cannot ..."."""
    result = await shell.run(_PRELUDE + script, *arguments, stdin=stdin, seconds=_SCRIPT_SECONDS, check=False)
    if result.code:
        # Of a Python traceback, keep only the exception: the lines of its frames are indented.
        lines = [each for each in result.err.splitlines() if each and not each.startswith((" ", "Traceback"))]
        raise OrchestraError(f"cannot {what}: {'; '.join(lines[-3:]) or f'exit code {result.code}'}")
    return result.out
