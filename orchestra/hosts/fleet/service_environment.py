"""Gives a host's services the proxies, certificates and programs that its installation has used.

The variables are those of the scripts on that host: the user's own for `orchestra install`, and those of an
SSH session for `orchestra fleet`. The proxy of the user's computer may be of no use to the hosts.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.hosts.fleet.bundles.releases import ROOT
from orchestra.hosts.fleet.plans import Settings
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services import environment
from orchestra.hosts.services.layout import ENVIRONMENT_FILE
from orchestra.objects.pods.dns import DEFAULT_DOMAIN

# The kept variables that the host's SSH session had at the last run.
SESSION_FILE: Final = f"{ROOT}/session-variables"
# Prints each of the named files, the kept variables, and the folders of the kept programs, separated by NUL.
# A folder counts only if no other user can write to it, since root will run its programs at each boot.
_READ_SCRIPT: Final = rf"""
for file; do [ ! -e "$file" ] || cat "$file" || exit; printf '\0'; done
env | grep -E '^({"|".join(environment.KEPT_VARIABLES)})='
printf '\0'
IFS=:
for folder in $PATH; do
    case $folder in /*) ;; *) continue ;; esac
    for name in {" ".join(environment.KEPT_PROGRAMS)}; do
        [ -x "$folder/$name" ] && [ -O "$folder/$name" ] && [ -O "$folder" ] || continue
        case $(ls -ldL "$folder") in d????-??-*) echo "$folder" ;; esac
        break
    done
done"""
# The masters' flags with the cluster's own addresses and names, each with its default.
_CLUSTER_FLAGS: Final = {
    "pod-cidr": "10.244.0.0/16",
    "service-cidr": "10.96.0.0/16",
    "cluster-domain": DEFAULT_DOMAIN,
}


def _cluster_hosts(master: Settings) -> Iterator[str]:
    """Yields the entries of NO_PROXY for the machine itself and for the cluster's pods and Services."""
    yield from ("localhost", "127.0.0.1", "::1", ".svc")
    for flag, default in _CLUSTER_FLAGS.items():
        value = master.get(flag) or default
        yield from map(str, value) if isinstance(value, list) else str(value).split(",")


async def keep_environment(remote: RemoteHost, master: Settings) -> bool:
    """Updates a host's file of variables, and returns whether its services need a restart for that.

    `master` has the flags of one of the cluster's masters, if they are known. Raises: OrchestraError.
    """
    result = await remote.shell.run(_READ_SCRIPT, ENVIRONMENT_FILE, SESSION_FILE)
    text, former_session, session, folders = result.out.split("\0")
    stored = environment.parse_environment(text)
    given = dict(line.partition("=")[::2] for line in session.splitlines())
    if not remote.host.is_local:
        former = dict(line.partition("=")[::2] for line in former_session.splitlines())
        given = environment.changed_in_session(stored, former, given)
    wanted = environment.with_changes(stored, given)
    wanted = environment.with_folders(wanted, folders.splitlines())
    wanted = environment.with_direct_hosts(wanted, _cluster_hosts(master))
    if wanted != stored:
        await remote.write_file(ENVIRONMENT_FILE, environment.environment_text(text, wanted))
    if session != former_session and not remote.host.is_local:
        await remote.write_file(SESSION_FILE, session)
    changed = {name for name, _ in wanted.items() ^ stored.items()} - {*environment.MIRRORS}
    if changed:
        # The values are not shown, because they may have a password.
        remote.show_note(
            f"{ENVIRONMENT_FILE} has new settings for its services: {', '.join(sorted(changed))}"
        )
    return bool(changed)
