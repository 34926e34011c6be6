"""Implements `orchestra fleet remove` and `fleet reset`: removes hosts from a cluster, and uninstalls
them.
"""

from collections.abc import Sequence
from posixpath import dirname
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import firewalls
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.cluster_client import SshClusterClient, UnlistedMachine
from orchestra.hosts.fleet.features import FleetFeatures
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.kept.store import Remains, delete_kept_stores, keep_store
from orchestra.hosts.fleet.kept.volumes import MANIFEST_NAME, KeptVolume, record_kept_volumes
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import Installation
from orchestra.hosts.fleet.remote import ADDRESSES_FILE, RECORD_FILES, RemoteHost, settings_path
from orchestra.hosts.fleet.service_environment import SESSION_FILE
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.hosts.services.layout import (
    ACCOUNTS_FILE,
    AGENT,
    DATA_DIRS,
    ENVIRONMENT_FILE,
    MASTER,
    RESTORE_FOLDER,
    ServiceLayout,
)
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.pods.readiness import deletion_warning
from orchestra.objects.volumes import VOLUMES_FOLDER, node_of
from orchestra.objects.volumes.drbd_readiness import claim_text, mirrored_volumes, record_of, volumes_at_risk
from orchestra.objects.volumes.snapshots import is_snapshot_volume
from orchestra.pb import storage

# Prints the folder $1 if it is not empty, and otherwise removes it, unless it is a mount point.
_REMOVE_IF_EMPTY: Final = (
    'if [ -n "$(ls -A "$1" 2>/dev/null)" ]; then echo "$1"; else rmdir "$1" 2>/dev/null || true; fi'
)
# Deletes the entries of the folder $1, except those that are or contain a mount point or one of the further
# arguments. `find -xdev` would not do, because it enters a bind mount from the same file system. In
# /proc/mounts, a space is \040, which printf reads as \0040.
EMPTY_FOLDER: Final = r"""[ -d "$1" ] || exit 0
cd -P "$1" || exit
shift
end='
'
spared=$(
    for path; do [ ! -e "$path" ] || readlink -f "$path"; done
    sed 's/\\/\\0/g' /proc/mounts | while read -r _ point _; do printf '%b\n' "$point"; done
)
for entry in * .[!.]* ..?*; do
    case $end$spared$end in
    *"$end$PWD/$entry$end"* | *"$end$PWD/$entry/"*) ;;
    *) rm -rf -- "$entry" || exit ;;
    esac
done"""
# Prints the paths of the files named $2 below the folder $1, each followed by a NUL.
_FIND_FILES: Final = '[ ! -d "$1" ] || find "$1/" -xdev -name "$2" -print0'
# If `orchestra install` has given the host's own users contexts, the file $1 lists them. The program $2
# removes the contexts and that file.
_REMOVE_CONTEXTS: Final = '[ ! -e "$1" ] || "$2" uninstall --only-contexts || rm "$1"'
_HAS_PODS: Final = '[ -n "$(ls -A "$1/pods" 2>/dev/null)" ]'
# Runs an agent (the program $1, with the settings in $2) that adopts the pods, and stops them at once because
# its standard input is closed. $3 limits their grace periods. It is passed in a variable, so that this works
# with the agent of any release, which would reject an unknown flag.
_STOP_PODS: Final = (
    'true | ORCHESTRA_AGENT_STOP_PODS_GRACE_PERIOD=$3 "$1" agent --config "$2" --stop-pods --with-parent'
)
# How long that agent may take to start and to exit, in addition to the pods' grace periods.
_AGENT_RUN_SECONDS: Final = 120.0


async def check_removable(
    fleet: FleetOperation, features: FleetFeatures, remote: RemoteHost, *, force: bool
) -> None:
    """Raises OrchestraError if removing a host would break the masters' Raft quorum or lose a pod's data.

    It raises for the only master, for a master while another one is down, and, without `force`, for a node
    that stores a bound PersistentVolume or is the only relay between two sites.
    """
    cluster = fleet.cluster
    masters = await cluster.get_members()
    if set(masters) == {remote.name}:
        raise OrchestraError("it is the last master: `orchestra fleet reset` ends the cluster")
    await cluster.check_may_stop(remote.name)
    if features.mesh and remote.facts.is_in_mesh and not force:
        await features.mesh(fleet).check_removable(remote)
    all_volumes = await cluster.get_objects(PERSISTENT_VOLUME)
    await _check_mirrors(cluster, remote, mirrored_volumes(all_volumes), force=force)
    for volume in all_volumes:
        if node_of(volume) == remote.name and volume.status.phase == "Bound" and not force:
            claim = volume.spec.claimRef
            if is_snapshot_volume(volume):
                raise OrchestraError(
                    f"it has the data of a VolumeSnapshot, in persistentvolume/{volume.metadata.name}: "
                    "delete that snapshot first, or add --force"
                )
            raise OrchestraError(
                f"it has the data of a claim: run `orchestra volume move -n {claim.namespace} {claim.name} "
                "--to NODE` first, or add --force"
            )


async def _check_mirrors(
    cluster: SshClusterClient,
    remote: RemoteHost,
    mirrored: Sequence[storage.PersistentVolume],
    *,
    force: bool,
) -> None:
    """Refuses, or with `force` warns, if a host has the only usable copy of a mirrored volume."""
    if not mirrored:
        return
    nodes = list((await cluster.get_nodes()).values())
    at_risk = volumes_at_risk(mirrored, remote.name, nodes)
    for message in at_risk:
        if not force:
            raise OrchestraError(
                f"it has the only usable copy of a volume, as {message}: wait, or add --force"
            )
        remote.show_note(f"warning: it has the only usable copy of a volume, as {message}")
    for volume in mirrored:
        if record_of(volume).peer == remote.name and volume not in at_risk.values():
            remote.show_note(f"warning: {claim_text(volume)} is not redundant until another node has a copy")


async def remove(
    fleet: FleetOperation,
    features: FleetFeatures,
    remote: RemoteHost,
    *,
    is_away: bool,
    force: bool,
    delete_data: bool,
) -> None:
    """Drains a host, takes its master and its node out of the cluster, and uninstalls Orchestra.

    With `is_away`, the host cannot be reached, so it is only removed from the cluster. `force` removes it
    even if it stores a bound PersistentVolume, and is passed to the drain as in `kubectl drain --force`.
    `delete_data` also deletes the host's persistent volumes.

    Raises: OrchestraError.
    """
    cluster = fleet.cluster
    await check_removable(fleet, features, remote, force=force)
    node = await cluster.get_node(remote.name)
    if node is not None and not is_away:
        await cluster.drain(remote, force=force)
    warning = deletion_warning(node) if node is not None and is_away else ""
    if warning:
        remote.show_note(f"warning: {warning}")
    await cluster.remove_from_cluster(remote.name, MASTER)
    if is_away:
        remote.show_note("Orchestra stays on its disk.")
        if MASTER in remote.host.roles:
            remote.show_note(
                f"So do the cluster's keys. To replace them: orchestra revoke master/{remote.name}"
            )
    else:
        await uninstall(remote, delete_data=delete_data)
    await cluster.remove_from_cluster(remote.name, AGENT)
    await cluster.run("delete", "node", remote.name, "--ignore-not-found")
    remote.show_step("removed")


async def remove_unlisted(
    fleet: FleetOperation, features: FleetFeatures, name: str, machine: UnlistedMachine, *, force: bool
) -> None:
    """Takes a lost machine that is not among the fleet's hosts out of the cluster. Raises: OrchestraError."""
    cluster = fleet.cluster
    is_master_running = machine.member is not None and machine.member.is_working
    if is_master_running or (machine.node is not None and await cluster.is_connected(name)):
        raise OrchestraError(
            f"{name} runs, but is not in this computer's fleet: add it first, with `orchestra fleet add`"
        )
    if not force:
        raise OrchestraError(f"{name} does not answer: if it is gone permanently, add --force")
    roles = frozenset([AGENT] if machine.member is None else [AGENT, MASTER])
    remote = fleet.remote_for(InventoryHost(name, name=name, roles=roles))
    await remove(fleet, features, remote, is_away=True, force=True, delete_data=False)


async def uninstall(remote: RemoteHost, *, delete_data: bool, remains: Remains | None = None) -> None:
    """Stops Orchestra and its pods on a host, and deletes Orchestra's files.

    Persistent volumes are kept unless `delete_data` is set. If the whole cluster is being deleted, the caller
    passes its `remains`, which are kept with the volumes.

    Raises: OrchestraError.
    """
    remote.show_step("uninstalling")
    shell = remote.shell
    # A context that stays behind is no reason to keep the host installed.
    contexts = await shell.run(_REMOVE_CONTEXTS, ACCOUNTS_FILE, releases.PROGRAM, check=False)
    remote.show_note(contexts.err)
    if contexts.code:
        remote.show_note(
            "warning: its users may still have contexts for this cluster: "
            "remove them from ~/.orchestra/config.yaml and ~/.kube/config"
        )
    folders = []
    kept: Sequence[KeptVolume] = ()
    agent_dir = remote.installed.settings.get(AGENT, {}).get("data-dir", DATA_DIRS[AGENT])
    volumes_folder = f"{agent_dir}/{VOLUMES_FOLDER}"
    for role in reversed(remote.installed.roles):
        folder = str(remote.installed.settings[role].get("data-dir", DATA_DIRS[role]))
        await remote.run_orchestra("service", "uninstall", role)
        if role == AGENT:
            await _stop_pods(remote, folder)
            kept = await record_kept_volumes(remote, remains.data_objects if remains else ())
            # This kills any remaining pods, and deletes all of the agent's data except persistent volumes.
            await remote.run_orchestra("agent", "--reset", f"--data-dir={folder}")
            await shell.run('rm -f "$1"', ServiceLayout(AGENT).guard_rules.as_posix())
            if remote.facts.is_in_mesh:
                # wireguard-go has created this folder for its control socket.
                await shell.run(_REMOVE_IF_EMPTY, "/var/run/wireguard")
            if delete_data:
                await delete_volumes(remote, folder)
            for owner, path in kept:
                if not (delete_data and path.startswith(f"{folder}/{VOLUMES_FOLDER}/")):
                    remote.show_note(f"the data of the {owner} stays in {path}")
        elif folder == DATA_DIRS[MASTER]:
            # Only the default data directory is emptied. One that the user has chosen may hold other files.
            if delete_data:
                await delete_kept_stores(remote, volumes_folder)
            has_store = remote.installed.has_joined(MASTER)
            keeps_store = remains is not None and (bool(kept) or (has_store and remains.may_have_data))
            await _delete_master_data(remote, kept, volumes_folder, keeps_store=keeps_store)
        # The file ending in .new is left over if a write of the settings was interrupted.
        await shell.run('rm -f "$1" "$1.new"', settings_path(role))
        folders.append(folder)
    # An unfinished restore leaves its copy of the backup in RESTORE_FOLDER.
    records = (ADDRESSES_FILE, SESSION_FILE, *RECORD_FILES.values())
    await shell.run('rm -rf "$@"', RESTORE_FOLDER, ENVIRONMENT_FILE, *records)
    await firewalls.take_back(remote)
    # An interrupted upgrade may have left this record.
    await remote.set_fallback(release="")
    remote.has_releases_to_remove = True
    if not remote.host.is_local:
        await finish(remote)
    remote.installed = Installation()
    for folder in (*folders, dirname(settings_path(AGENT))):
        if (await shell.run(_REMOVE_IF_EMPTY, folder)).out:
            remote.show_note(f"{folder} is kept: it holds volumes, or files that may be yours")
    remote.show_step("uninstalled")


async def stop_agent_and_pods(remote: RemoteHost) -> None:
    """Does the first step of `uninstall` in advance, if a host has mirrored volumes. Raises: OrchestraError.

    When all hosts are uninstalled at once, a pod must stop while the second copy of its volume is still
    connected. Otherwise its last writes would be blocked.
    """
    if AGENT in remote.installed.roles and remote.facts.has_mirrored_volumes:
        await remote.run_orchestra("service", "stop", AGENT)
        await _stop_pods(remote, str(remote.installed.settings[AGENT].get("data-dir", DATA_DIRS[AGENT])))


async def _stop_pods(remote: RemoteHost, data_dir: str) -> None:
    """Stops the pods of an agent that is not running, each with its stop signal and its grace period.

    `orchestra agent --reset` would kill them, and a database could then lose data in a volume or a hostPath.
    """
    if (await remote.shell.run(_HAS_PODS, data_dir, check=False)).code:
        return
    if why := await stop_pods_and_spawner(remote):
        remote.show_note(f"warning: its pods are killed without a stop signal: {why}")


async def stop_pods_and_spawner(remote: RemoteHost) -> str:
    """Ends what a stopped agent has left running. Returns why that has failed, or ""."""
    remote.show_step("stopping its pods")
    seconds = remote.timeout_seconds
    arguments = releases.PROGRAM, settings_path(AGENT), f"{seconds:g}s"
    result = await remote.shell.run(_STOP_PODS, *arguments, check=False, seconds=seconds + _AGENT_RUN_SECONDS)
    if not result.code:
        return ""
    return result.err.strip().rpartition("\n")[2] or f"exit code {result.code}"


async def _delete_master_data(
    remote: RemoteHost, kept: Sequence[KeptVolume], volumes_folder: str, *, keeps_store: bool
) -> None:
    """Empties the master's default data directory, except for volumes that a user has placed inside it."""
    folder = DATA_DIRS[MASTER]
    spared = [each.path for each in kept]
    if keeps_store:
        key_file = str(remote.installed.settings[MASTER].get("key-file", f"{folder}/master.keys"))
        try:
            spared.append(await keep_store(remote, folder, key_file, volumes_folder))
        except CommandFailed as error:
            remote.show_note(f"warning: {folder} stays, because its Secrets cannot be saved: {error}")
            return
    # A manifest also reveals the volumes that an earlier or interrupted command has kept.
    manifests = (await remote.shell.run(_FIND_FILES, folder, MANIFEST_NAME)).out.split("\0")[:-1]
    await remote.shell.run(EMPTY_FOLDER, folder, *manifests, *spared)


async def delete_volumes(remote: RemoteHost, data_dir: str) -> None:
    """Deletes the persistent volumes in an agent's data directory, and that directory if it is then empty."""
    folder = f"{data_dir}/{VOLUMES_FOLDER}"
    await remote.shell.run(EMPTY_FOLDER, folder)
    if (await remote.shell.run(_REMOVE_IF_EMPTY, folder)).out:
        remote.show_note(
            f"warning: what is left in {folder} has a mount point: unmount it, and delete the rest"
        )
    # A reset keeps the directory's format number together with its volumes.
    await remote.shell.run('rm -f "$1"/format-[0-9]*', data_dir)
    await remote.shell.run(_REMOVE_IF_EMPTY, data_dir)


async def finish(remote: RemoteHost) -> None:
    """Deletes the releases of a host that `uninstall` has worked on. Raises: OrchestraError.

    If the host is this machine, the command probably runs from one of these releases, and can import no
    module afterwards. So `uninstall` leaves this step out there, and the command takes it last.
    """
    if remote.has_releases_to_remove:
        await releases.remove_all(remote.shell)
        remote.has_releases_to_remove = False
