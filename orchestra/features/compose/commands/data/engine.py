"""Finds the Docker engine that the user's `docker` command would talk to. It opens no connection."""

import hashlib
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

UNIX: Final = "unix://"
_SYSTEM_SOCKET: Final = "/var/run/docker.sock"


def find_engine(environment: Mapping[str, str]) -> str:
    """Returns an address such as unix:///var/run/docker.sock or ssh://nas, or "" if no engine is there."""
    chosen = environment.get("DOCKER_HOST") or _host_of_context(environment)
    if chosen:
        return chosen if not chosen.startswith(UNIX) or _may_exist(chosen.removeprefix(UNIX)) else ""
    sockets = (_SYSTEM_SOCKET, *(f"{folder}/docker.sock" for folder in _runtime_folders(environment)))
    return next((UNIX + each for each in sockets if _may_exist(each)), "")


def find_running_engine(environment: Mapping[str, str]) -> str:
    """Like `find_engine`, but without a stopped one whose socket systemd keeps.

    A connection would start that engine, and with it all containers that have `restart: always`.
    """
    address = find_engine(environment)
    is_system = (
        address.startswith(UNIX) and os.path.realpath(address.removeprefix(UNIX)) == "/run/docker.sock"
    )
    if not is_system or _may_exist("/run/docker.pid"):
        return address
    from orchestra.features.compose.commands.data.processes import processes

    return address if any(each.name == b"dockerd" for each in processes()) else ""


def has_volume_on_disk(environment: Mapping[str, str], name: str) -> bool:
    """Whether a stopped engine of this machine has a volume, as far as the user may see."""
    if environment.get("DOCKER_HOST"):
        return False
    data_home = environment.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    return any(os.path.isdir(f"{root}/docker/volumes/{name}/_data") for root in ("/var/lib", data_home))


def may_run_here(environment: Mapping[str, str]) -> bool:
    """Whether an engine has run on this machine since it has started, whichever one the user has chosen."""
    folders = ("/run", *_runtime_folders(environment))
    return any(_may_exist(f"{folder}/{name}") for folder in folders for name in ("docker", "docker.sock"))


def _runtime_folders(environment: Mapping[str, str]) -> list[str]:
    """Returns the folders in which the user's rootless engine would have its socket, also under sudo."""
    folders = [environment.get("XDG_RUNTIME_DIR", "")]
    if environment.get("SUDO_UID", "").isdecimal():
        folders.append(f"/run/user/{environment['SUDO_UID']}")
    return list(filter(None, folders))


def _host_of_context(environment: Mapping[str, str]) -> str:
    """Returns the address of the current context, or "" if that is the default one or cannot be read."""
    folder = Path(environment.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))
    try:
        name = environment.get("DOCKER_CONTEXT") or _read_json(folder / "config.json")["currentContext"]
        context = _read_json(
            folder / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest() / "meta.json"
        )
        return str(context["Endpoints"]["docker"]["Host"])
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return ""


def _read_json(path: Path) -> Any:
    with path.open("rb") as file:
        return json.loads(file.read(1 << 20))


def _may_exist(path: str) -> bool:
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True
