"""Fetches the dashboard's JavaScript libraries from npm's registry into page/vendor, unchanged.

npm's lock file has their versions and hashes. This runs in every build, so it uses only the standard library.
"""

import base64
import contextlib
import hashlib
import http.client
import io
import json
import os
import queue
import re
import shutil
import ssl
import sys
import tarfile
import threading
import time
import urllib.request
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
LOCK_FILE = "scripts/dashboard/tools/package-lock.json"
FOLDER = "orchestra/features/dashboard/page/vendor"
# Lists what the folder holds. It is written last, so a folder without it is incomplete.
CONTENTS = "contents.txt"
# The files that the page loads from each package. The import maps of its HTML files name the entry points.
FILES = {
    "@codemirror/commands": "dist/index.js",
    "@codemirror/lang-yaml": "dist/index.js",
    "@codemirror/language": "dist/index.js",
    "@codemirror/state": "dist/index.js",
    "@codemirror/streamparser": "dist/index.js",
    "@codemirror/view": "dist/index.js",
    "@lezer/common": "dist/index.js",
    "@lezer/highlight": "dist/index.js",
    "@lezer/lr": "dist/index.js",
    "@lezer/yaml": "dist/index.js",
    "@marijn/find-cluster-break": "src/index.js",
    "@xterm/addon-fit": "lib/addon-fit.mjs",
    "@xterm/xterm": "lib/xterm.mjs css/xterm.css",
    "crelt": "index.js",
    "diff": "libesm/diff/base.js libesm/diff/line.js libesm/util/params.js libesm/util/yield.js",
    "preact": "dist/preact.mjs hooks/dist/hooks.mjs",
    "style-mod": "src/style-mod.js",
    "uplot": "dist/uPlot.esm.js dist/uPlot.min.css",
    "w3c-keyname": "index.js",
    "yaml": "browser/dist/*.js",
}
_LICENCE = "LICENSE"
# How long the registry may be silent, and how long all downloads together may take (3 MB).
_SILENCE_SECONDS = 10
_TOTAL_SECONDS = 90
_TARBALL_BYTES_MAX = 32 << 20


class FetchError(Exception):
    """The libraries cannot be fetched. The message says why."""


class Package(NamedTuple):
    name: str
    version: str
    # The tarball's hash, as sha512-BASE64.
    integrity: str
    # Patterns of the files to take.
    files: str


def locked_packages(root: Path) -> list[Package]:
    """Returns the packages of FILES as the lock file has them."""
    locked = json.loads((root / LOCK_FILE).read_bytes())["packages"]
    entries = {name: locked[f"node_modules/{name}"] for name in FILES}
    return [Package(name, each["version"], each["integrity"], FILES[name]) for name, each in entries.items()]


def _npm_settings() -> dict[str, str]:
    """Returns the settings of the user's .npmrc, and above them those of npm_config_* variables."""
    variables = {
        name.lower().removeprefix("npm_config_").replace("_", "-"): value
        for name, value in os.environ.items()
        if name.lower().startswith("npm_config_") and value
    }
    settings = {}
    file = Path(os.path.expanduser(variables.get("userconfig", "~/.npmrc")))
    with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
        for line in file.read_text(encoding="utf-8", errors="replace").splitlines():
            name, _, value = line.partition("=")
            settings[name.strip()] = os.path.expandvars(value.strip().strip("\"'"))
    return settings | variables


def _opener(settings: Mapping[str, str]) -> urllib.request.OpenerDirector:
    tls = ssl.create_default_context()
    if settings.get("cafile"):
        tls.load_verify_locations(os.path.expanduser(settings["cafile"]))
    proxies = urllib.request.getproxies()
    proxy = settings.get("https-proxy") or settings.get("proxy", "")
    # npm also takes "false" and "null".
    if "://" in proxy:
        proxies |= {"http": proxy, "https": proxy}
    return urllib.request.build_opener(
        urllib.request.ProxyHandler(proxies), urllib.request.HTTPSHandler(context=tls)
    )


def _download(package: Package, settings: Mapping[str, str], opener: urllib.request.OpenerDirector) -> bytes:
    """Returns a package's tarball, which has the locked hash. Raises: FetchError."""
    scope, _, base_name = package.name.rpartition("/")
    registry = settings.get(f"{scope}:registry") or settings.get("registry") or "https://registry.npmjs.org"
    if re.match(r"[^/]*//[^/]*@", registry):
        raise FetchError("a registry with a user name and password is not supported")
    url = f"{registry.rstrip('/')}/{package.name}/-/{base_name}-{package.version}.tgz"
    began = time.monotonic()
    for is_last in (False, True):
        try:
            with opener.open(url, timeout=_SILENCE_SECONDS) as response:
                tarball: bytes = response.read(_TARBALL_BYTES_MAX)
            break
        except (OSError, ValueError, http.client.HTTPException) as error:
            # Only a quick failure is worth a second attempt.
            if is_last or time.monotonic() - began >= _SILENCE_SECONDS:
                raise FetchError(f"cannot fetch {url}: {getattr(error, 'reason', error)}") from None
    if f"sha512-{base64.b64encode(hashlib.sha512(tarball).digest()).decode()}" != package.integrity:
        raise FetchError(f"{url} does not have the hash that {LOCK_FILE} gives")
    return tarball


def _download_all(packages: list[Package]) -> dict[Package, bytes]:
    """Downloads in parallel, and gives up at the first failure. Raises: FetchError."""
    try:
        settings = _npm_settings()
        opener = _opener(settings)
    except OSError as error:
        raise FetchError(f"cannot use npm's settings, such as its cafile: {error}") from None
    results: queue.Queue[tuple[Package, bytes] | FetchError] = queue.Queue()

    def download(package: Package) -> None:
        try:
            results.put((package, _download(package, settings, opener)))
        except FetchError as error:
            results.put(error)

    # Daemon threads, because nothing interrupts a name lookup, and the build must not wait for one.
    for package in packages:
        threading.Thread(target=download, args=(package,), daemon=True).start()
    deadline = time.monotonic() + _TOTAL_SECONDS
    tarballs = {}
    while len(tarballs) < len(packages):
        try:
            result = results.get(timeout=max(deadline - time.monotonic(), 0))
        except queue.Empty:
            raise FetchError(f"the downloads have taken more than {_TOTAL_SECONDS} s") from None
        if isinstance(result, FetchError):
            raise result
        package, tarballs[package] = result
    return tarballs


def _unpack(package: Package, tarball: bytes, target: Path) -> None:
    patterns = _LICENCE, *package.files.split()
    with tarfile.open(fileobj=io.BytesIO(tarball)) as archive:
        for member in archive:
            # npm puts everything into one folder.
            name = member.name.partition("/")[2]
            if not any(fnmatchcase(name, each) for each in patterns):
                continue
            if file := archive.extractfile(member):
                (target / name).parent.mkdir(parents=True, exist_ok=True)
                (target / name).write_bytes(file.read())


def fetch(packages: list[Package], folder: Path) -> None:
    """Makes the folder hold exactly these packages, unless it does already.

    Raises: FetchError, and then the folder is gone, because other versions may not fit the page.
    """
    contents = "".join(f"{' '.join(package)}\n" for package in packages).encode()
    if (folder / CONTENTS).is_file() and (folder / CONTENTS).read_bytes() == contents:
        return
    (folder / CONTENTS).unlink(missing_ok=True)
    if folder.exists():
        shutil.rmtree(folder)
    for package, tarball in _download_all(packages).items():
        _unpack(package, tarball, folder / package.name)
    (folder / CONTENTS).write_bytes(contents)


def provide(root: Path = ROOT) -> str:
    """Fetches the libraries into a source tree. Returns a warning if that fails, and otherwise ""."""
    try:
        fetch(locked_packages(root), root / FOLDER)
    except FetchError as error:
        return (
            f"orchestra: warning: the dashboard will be missing: {error}\n"
            "orchestra: everything else works. To add the dashboard, repeat this (pip: with --force-reinstall "
            "--no-cache-dir) when npm's registry can be reached, or name a mirror in npm_config_registry"
        )
    return ""


if __name__ == "__main__":
    sys.exit(provide() or 0)
