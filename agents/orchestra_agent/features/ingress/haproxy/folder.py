"""Reads and writes the folder with the ingress proxy's HAProxy configuration.

HAProxy keeps running when the agent restarts.

Each state of the configuration (a `ProxyState`) has a random id, its stamp, and a subfolder named after that
stamp. The symbolic link `current` points to the newest subfolder. HAProxy makes that its working directory
when it starts or reloads, and so never reads a mix of two states. The subfolder also has state.json, from
which the next agent learns what the running HAProxy contains.
"""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.system.portability import sync_data, sync_directory
from orchestra_agent.features.ingress.haproxy.backends import RELEASED, RELEASED_STREAMS
from orchestra_agent.features.ingress.haproxy.files import CONFIGURATION, render_files
from orchestra_agent.features.ingress.haproxy.frontends.spool import SPOOL
from orchestra_agent.features.ingress.haproxy.global_sections import Version
from orchestra_agent.features.ingress.haproxy.plan import Pem
from orchestra_agent.features.ingress.haproxy.policies.client_certificates import RELAYED
from orchestra_agent.features.ingress.haproxy.policies.tls import SYSTEM_CA_FILE
from orchestra_agent.features.ingress.haproxy.state import ProxyState
from orchestra_agent.features.ingress.haproxy.subrequests import LOCAL_SOCKET_SUFFIX, SUBREQUESTS
from orchestra_agent.features.ingress.haproxy.system_ca import system_bundle

log = get_logger("proxy")

_STATE: Final = "state.json"
_PREFIX: Final = "state-"


def write_private(path: Path, content: bytes, *, durably: bool = False) -> None:
    """Writes a file with mode 0640, so that HAProxy can read it through the group. Raises: OSError."""
    with open(path, "wb", opener=lambda name, flags: os.open(name, flags, 0o640)) as file:
        file.write(content)
        if durably:
            file.flush()
            sync_data(file.fileno())


class ConfigFolder:
    """The folder with HAProxy's configuration, certificates and sockets. All methods do blocking I/O.

    Mappings named `pems` are keyed by the path `../certificates/NAME.pem`, which is relative to a state's
    subfolder: all states share the file.
    """

    def __init__(self, path: Path, version: Version) -> None:
        self.current = path / "current"
        self._path = path
        self._version = version
        # The content of each file in `current`. Unchanged files are hard-linked and not written again.
        self._files: Mapping[str, str] = {}
        # The digest of each certificate file that is on disk, by its path.
        self._pems: Mapping[str, str] = {}

    def load(self) -> tuple[str, ProxyState, dict[str, Pem]] | None:
        """Creates the folder, and returns the stamp, state and certificates that an earlier agent has left.

        Returns None if there is no such state, or if this version of the agent would render different files
        from it. Raises: OSError.
        """
        self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in ("certificates", "sockets"):
            (self._path / name).mkdir(mode=0o750, exist_ok=True)
        if not self.current.is_symlink():
            return None
        try:
            stamp = os.readlink(self.current).removeprefix(_PREFIX)
            state = ProxyState.load((self.current / _STATE).read_bytes())
            expected = render_files(state, stamp, self._version)
            if any((self.current / name).read_bytes() != _encoded(text) for name, text in expected.items()):
                return None
            pems = {file: Pem.from_content((self.current / file).read_bytes()) for file in state.pems}
            if any(pem.digest != state.pems[file] for file, pem in pems.items()):
                return None
        except (OSError, ValueError, TypeError, KeyError, AttributeError) as error:
            log.warning("the proxy's files are damaged, and will be written again", why=error)
            return None
        self._files = expected
        self._pems = state.pems
        return stamp, state, pems

    def write(self, stamp: str, state: ProxyState, pems: Mapping[str, Pem]) -> None:
        """Makes a state the current one, atomically and durably. Raises: OSError."""
        new = self._path / (_PREFIX + stamp)
        contents = render_files(state, stamp, self._version)
        files_on_disk = self._files
        digests_on_disk = self._pems
        # If this write fails, the next one must not rely on any existing file.
        self._files = {}
        self._pems = {}
        shutil.rmtree(new, ignore_errors=True)
        new.mkdir(mode=0o750)
        try:
            changed = [file for file, pem in pems.items() if digests_on_disk.get(file) != pem.digest]
            for file in changed:
                write_private(new / "unfinished", pems[file].content, durably=True)
                os.replace(new / "unfinished", new / file)
            if changed:
                sync_directory(self._path / "certificates")
            for name, text in contents.items():
                if files_on_disk.get(name) == text:
                    os.link(self.current / name, new / name)
                else:
                    write_private(new / name, _encoded(text), durably=True)
            bundle = system_bundle() if SYSTEM_CA_FILE in contents[CONFIGURATION] else None
            if bundle is not None:
                os.symlink(bundle, new / SYSTEM_CA_FILE)
            # This file is not synced. If a power cut loses it, the next agent writes all files again.
            write_private(new / _STATE, state.dump())
            sync_directory(new)
            previous = os.readlink(self.current) if self.current.is_symlink() else ""
            os.symlink(new.name, new / "link")
            os.replace(new / "link", self.current)
        except OSError:
            shutil.rmtree(new, ignore_errors=True)
            raise
        sync_directory(self._path)
        self._files = contents
        self._pems = state.pems
        # A HAProxy that is starting may still read the previous state.
        for name in os.listdir(self._path):
            if name.startswith(_PREFIX) and name not in (new.name, previous):
                shutil.rmtree(self._path / name)
        self._keep_only("certificates", {file.rpartition("/")[2] for file in state.pems})

    def remove_unused_sockets(self, state: ProxyState) -> None:
        """Deletes the Unix sockets that a state does not use. Raises: OSError.

        Call it only after HAProxy has loaded the state. Until then, the running worker passes its connections
        through the sockets of the previous state.
        """
        # "admin" and "master" are HAProxy's control sockets. Each frontend listens on a socket that is named
        # after it.
        local_sockets = [name + LOCAL_SOCKET_SUFFIX for name in state.frontends]
        # Each terminator of TLS has a socket with the name of its crt-list.
        tls_sockets = [*state.crt_lists, *(f"{name}.{RELAYED}" for name in state.frontends)]
        fixed_sockets = ["admin", "master", RELEASED, RELEASED_STREAMS, SPOOL, SUBREQUESTS]
        self._keep_only("sockets", {*fixed_sockets, *state.frontends, *local_sockets, *tls_sockets})

    def _keep_only(self, folder: str, names: set[str]) -> None:
        for name in os.listdir(self._path / folder):
            # HAProxy binds a socket under a temporary name first.
            if name not in names and not name.endswith((".tmp", ".bak")):
                (self._path / folder / name).unlink(missing_ok=True)


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
