"""Finds the node's programs, libraries and public configuration files, for containers without an image.

These are allowlists, because it is impossible to list all places where a machine's owner may keep secrets.
"""

import functools
import glob
import os
import sys
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

import google.protobuf

import orchestra
import orchestra_agent

_PREFIXES: Final = ("", "/usr", "/usr/local")
_BELOW_PREFIX: Final = ("bin", "sbin", "lib", "lib32", "lib64", "libexec", "include", "share")
_ELSEWHERE: Final = (
    "/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/nix/store", "/var/lib/ca-certificates",
)  # fmt: skip
# Glob patterns below /etc. Only parts of /etc/ssl and /etc/pki are listed, because they also hold private
# keys.
_IN_ETC: Final = (
    "alternatives", "ca-certificates", "crypto-policies", "debian_version", "fonts", "gai.conf", "group",
    "host.conf", "inputrc", "java", "java-*", "ld-musl-*.path", "ld.so.cache", "ld.so.conf", "ld.so.conf.d",
    "locale.alias", "localtime", "mime.types", "nsswitch.conf", "os-release", "passwd", "perl", "php.d",
    "php/*/cli/conf.d", "php/*/mods-available", "pki/ca-trust", "pki/java", "pki/tls/cert.pem",
    "pki/tls/certs", "pki/tls/openssl.cnf", "protocols", "python3", "python3.*", "services", "shells",
    "ssl/ca-bundle.pem", "ssl/cert.pem", "ssl/certs", "ssl/openssl.cnf", "terminfo", "timezone",
)  # fmt: skip
# The visible entries of a Python installation's directory. The rest is hidden, because that directory may be
# a user's home, as after `python -m venv ~`.
_BELOW_PYTHON: Final = ("bin", "lib", "lib64", "pyvenv.cfg")
# The same for other installations, whose directory may be a project, or have credentials as ~/.cargo does.
_BELOW_INSTALLATION: Final = (
    *_BELOW_PREFIX, "pyvenv.cfg", "conda-meta", "ssl/cacert.pem", "ssl/cert.pem", "Cellar",
)  # fmt: skip
# The further entries of a version manager such as pyenv, rbenv or asdf, which has a folder of shims.
_BELOW_MANAGER: Final = ("shims", "version", "versions", "installs", "plugins", "pyenv.d", "rbenv.d")
# Recognizes an installation of Go or of a JDK by one entry, and names its further ones.
_BY_MARKER: Final = {"go.env": ("go.env", "VERSION", "api", "pkg", "src"), "release": ("release", "conf")}
_SYSTEM_FOLDERS: Final = ("/bin", "/sbin", "/usr/bin", "/usr/sbin")
# As in the kernel.
_SYMLINKS_MAX: Final = 40


def visible_paths() -> tuple[str, ...]:
    """Returns what a confined container sees: `system_paths` and `own_paths`."""
    return _outermost((*system_paths(), *own_paths()))


def system_paths() -> tuple[str, ...]:
    """Returns the distribution's programs, libraries and public files that exist now."""
    paths = [f"{prefix}/{name}" for prefix in _PREFIXES for name in _BELOW_PREFIX]
    return _outermost((*paths, *_ELSEWHERE, *_in_etc(os.stat("/etc").st_mtime_ns)))


@functools.lru_cache(maxsize=1)
def _in_etc(_modified_ns: int) -> list[str]:
    return [
        path for name in _IN_ETC for path in (glob.glob(f"/etc/{name}") if "*" in name else [f"/etc/{name}"])
    ]


@functools.cache
def own_paths() -> tuple[str, ...]:
    """Returns Orchestra's code and its Python, which may be the `python3` on a container's PATH."""
    pythons = {sys.prefix, sys.base_prefix}
    paths = [
        f"{prefix}/{name}"
        for prefix in pythons | set(map(os.path.realpath, pythons))
        for name in _BELOW_PYTHON
    ]
    protobuf_site_packages = str(Path(google.protobuf.__file__).parents[2])
    return _outermost((*paths, *orchestra.__path__, *orchestra_agent.__path__, protobuf_site_packages))


def _outermost(paths: Iterable[str]) -> tuple[str, ...]:
    """Returns the paths that exist, omitting those below another returned path."""
    found: list[str] = []
    for path in sorted(set(map(os.path.normpath, paths)), key=lambda each: f"{each}/"):
        if not (found and path.startswith(f"{found[-1]}/")) and os.path.lexists(path):
            found.append(path)
    return tuple(found)


def with_symlinks(path: str) -> list[str]:
    """Returns the symlinks on the way to a path, and last its real path. It is empty for a missing path."""
    found: list[str] = []
    current = "/"
    names = path.split("/")[::-1]
    while names and len(found) < _SYMLINKS_MAX:
        step = os.path.normpath(os.path.join(current, names.pop()))
        if os.path.islink(step):
            found.append(step)
            names += os.path.join(current, os.readlink(step)).split("/")[::-1]
            current = "/"
        elif os.path.exists(step):
            current = step
        else:
            return []
    return [] if names else [*found, current]


def installations(folders: Iterable[str], homes: frozenset[str], *, with_scripts: bool) -> set[str]:
    """Returns the paths that the programs in these folders of a PATH need, and the symlinks to them.

    A folder that is no installation's, such as ~/bin, has the user's own files. Of these, only links to
    installations count, and `with_scripts` the other programs.
    """
    found: set[str] = set()
    for folder in {os.path.normpath(each) for each in folders if each.startswith("/")}:
        if folder not in _SYSTEM_FOLDERS and os.path.isdir(folder):
            found |= _installations_in(folder, homes, with_scripts, os.stat(folder).st_mtime_ns)
    return found


@functools.lru_cache(maxsize=256)
def _installations_in(
    folder: str, homes: frozenset[str], with_scripts: bool, _modified_ns: int
) -> frozenset[str]:
    if os.path.realpath(folder) in homes:
        return frozenset()
    names = os.listdir(folder) if os.access(folder, os.R_OK) else []
    entries = [f"{folder}/{name}" for name in names]
    # pipx, uv and venv link to programs that are installed elsewhere.
    links = filter(os.path.islink, entries)
    if _is_installed(folder, homes):
        return frozenset((*with_symlinks(folder), *installations_of(links, homes, [folder])))
    if not with_scripts:
        entries = [link for link in links if _is_installed(os.path.dirname(os.path.realpath(link)), homes)]
    return frozenset(installations_of(entries, homes))


def _is_installed(folder: str, homes: Collection[str]) -> bool:
    """Whether a folder of programs belongs to an installation."""
    prefix, name = os.path.split(folder)
    is_users_own = os.path.realpath(prefix).removesuffix("/.local") in homes and not _base_of_venv(prefix)
    return name in ("bin", "sbin", "shims") and not is_users_own


def installations_of(
    programs: Iterable[str], homes: Collection[str], folders: Iterable[str] = ()
) -> set[str]:
    """Returns the paths that these programs need, and those in `folders`. Other files are ignored."""
    found: set[str] = set()
    for program in programs:
        if os.path.isfile(program) and os.access(program, os.X_OK):
            found.update(with_symlinks(program))
    candidates = {*folders, *(os.path.dirname(path) for path in found if os.path.isfile(path))}
    for folder in candidates.difference(_SYSTEM_FOLDERS):
        for path in _installation(folder, homes):
            found.update(with_symlinks(path))
    return found


def _installation(folder: str, homes: Collection[str]) -> Iterator[str]:
    """Yields the parts of the installation that has this folder of programs."""
    prefix = os.path.dirname(folder)
    parts: list[str] = []
    if not _is_installed(folder, homes):
        # The programs of `pip install --user` need ~/.local/lib. ~/.local/share has all applications' data.
        parts += ["lib"] if folder.endswith("/.local/bin") else []
    elif base := _base_of_venv(prefix):
        parts += _BELOW_PYTHON
        yield from (f"{os.path.dirname(base)}/{each}" for each in _BELOW_PYTHON)
    else:
        parts += _BELOW_INSTALLATION
        parts += _BELOW_MANAGER if os.path.isdir(f"{prefix}/shims") else ()
        for marker, entries in _BY_MARKER.items():
            parts += entries if os.path.isfile(f"{prefix}/{marker}") else ()
    yield from (f"{prefix}/{each}" for each in parts)


def _base_of_venv(prefix: str) -> str:
    """Returns the folder with the Python from which a virtual environment was made, or "" if it is none."""
    for line in _lines(f"{prefix}/pyvenv.cfg"):
        key, _, value = line.partition("=")
        if key.strip() == "home":
            return value.strip()
    return ""


def editable_packages(paths: Iterable[str]) -> Iterator[str]:
    """Yields the folders that `pip install -e` has added to the virtual environments among these paths."""
    for venv in (os.path.dirname(path) for path in paths if path.endswith("/pyvenv.cfg")):
        for site in glob.glob(f"{glob.escape(venv)}/lib/python*/site-packages"):
            yield from _editable_in(site, os.stat(site).st_mtime_ns)


@functools.lru_cache(maxsize=64)
def _editable_in(site: str, _modified_ns: int) -> list[str]:
    lines = (line for file in glob.glob(f"{glob.escape(site)}/*.pth") for line in _lines(file))
    return [path for line in lines if line.startswith("/") for path in with_symlinks(line)]


def _lines(path: str) -> list[str]:
    is_readable = os.path.isfile(path) and os.access(path, os.R_OK)
    return os.fsdecode(Path(path).read_bytes()).splitlines() if is_readable else []
