"""The file with the environment variables of a machine's master and agent, and what an installation adds.

The file has lines `NAME=VALUE`, in the syntax of EnvironmentFile in systemd.exec(5). Only root can read it,
because the URL of a proxy may have a password.
"""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from orchestra.hosts.services.layout import SERVICE_ENVIRONMENT

_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")
# Programs disagree on which spelling of these has precedence, so a new value replaces both.
_IN_BOTH_CASES = (*_PROXIES, "NO_PROXY")
# These name files or folders, separated by colons.
_PATHS = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "LD_LIBRARY_PATH")
# Only later installations and upgrades read these.
MIRRORS = ("ORCHESTRA_DEBIAN_MIRROR", "ORCHESTRA_CONDA_CHANNEL", "ORCHESTRA_ARM_INDEX")
# The variables that the services take over from an installation.
KEPT_VARIABLES = (*_IN_BOTH_CASES, *map(str.lower, _IN_BOTH_CASES), *_PATHS, *MIRRORS)
# The services' PATH also gets the folders in which an installation finds these programs.
KEPT_PROGRAMS = ("nft", "haproxy", "iptables", "ip", "modprobe", "wireguard-go", "drbdsetup")

_HEAD = "# The variables of Orchestra's services. After a change, run `orchestra service restart ROLE`."
_ASSIGNMENT = re.compile(r"""\s*(\w+)\s*=\s*(?:"(.*)"|'(.*)'|(.*?))\s*""")


def parse_environment(text: str) -> dict[str, str]:
    """Returns the variables in the text of the file."""
    variables = {}
    for match in filter(None, map(_ASSIGNMENT.fullmatch, text.splitlines())):
        name, double_quoted, single_quoted, bare = match.groups("")
        variables[name] = re.sub(r'\\(["\\$`])', r"\1", double_quoted) or single_quoted or bare
    return variables


def read_environment(path: Path) -> dict[str, str]:
    """Returns the variables in the file, which need not exist. Raises: OSError."""
    try:
        return parse_environment(os.fsdecode(path.read_bytes()))
    except FileNotFoundError:
        return {}


def with_changes(stored: Mapping[str, str], given: Mapping[str, str]) -> dict[str, str]:
    """Returns the stored variables, changed by the KEPT_VARIABLES in `given`. An empty one is removed."""
    changes = {name: given[name] for name in KEPT_VARIABLES if name in given and given[name].isprintable()}
    replaced = {name.upper() for name in changes}
    kept = {name: value for name, value in stored.items() if name.upper() not in replaced}
    return kept | {name: value for name, value in changes.items() if value}


def changed_in_session(
    stored: Mapping[str, str], former: Mapping[str, str], session: Mapping[str, str]
) -> dict[str, str]:
    """Returns the variables of an SSH session that replace stored ones, which the owner may have edited.

    A variable counts if it has changed since the `former` session, or is new and not stored.
    """
    stored_names = {name.upper() for name in stored}
    return {
        name: value
        for name, value in session.items()
        if (value != former[name] if name in former else name.upper() not in stored_names)
    }


def with_folders(variables: Mapping[str, str], folders: Iterable[str]) -> dict[str, str]:
    """Returns the variables with these folders at the end of PATH, unless it has them already."""
    path = variables.get("PATH", SERVICE_ENVIRONMENT["PATH"]).split(":")
    added = [each for each in dict.fromkeys(folders) if each not in path]
    return {**variables, "PATH": ":".join(path + added)} if added else dict(variables)


def with_direct_hosts(variables: Mapping[str, str], hosts: Iterable[str]) -> dict[str, str]:
    """Returns the variables with these hosts in both spellings of NO_PROXY, if they name a proxy."""
    given = variables.get("NO_PROXY") or variables.get("no_proxy", "")
    if given == "*" or not any(name.upper() in _PROXIES for name in variables):
        return dict(variables)
    entries = dict.fromkeys(filter(None, [*map(str.strip, given.split(",")), *hosts]))
    return {**variables, **dict.fromkeys(("NO_PROXY", "no_proxy"), ",".join(entries))}


def environment_text(former: str, variables: Mapping[str, str]) -> str:
    """Returns the text of a file with these variables. It keeps the other lines of the `former` text."""
    unchanged = {name for name, value in parse_environment(former).items() if variables.get(name) == value}
    lines = [line for line in former.splitlines() if parse_environment(line).keys() <= unchanged] or [_HEAD]
    for name, value in variables.items():
        if name not in unchanged:
            escaped = re.sub(r'["\\$`]', r"\\\g<0>", value)
            lines.append(f'{name}="{escaped}"')
    return "".join(f"{line}\n" for line in lines)


def inherited_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns what an installation's scripts on this machine get of the user's variables.

    Paths become absolute, and PATH has only the folders with one of the KEPT_PROGRAMS.
    """
    variables = {name: environment[name] for name in ("HOME", *KEPT_VARIABLES) if name in environment}
    for name in variables.keys() & _PATHS:
        variables[name] = ":".join(os.path.abspath(each) for each in variables[name].split(":") if each)
    folders = [
        folder
        for folder in filter(os.path.isabs, os.get_exec_path(environment))
        if any(os.access(f"{folder}/{name}", os.X_OK) for name in KEPT_PROGRAMS)
    ]
    return with_folders(SERVICE_ENVIRONMENT | variables, folders)
