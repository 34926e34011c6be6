"""Queries and changes a cluster for `orchestra fleet`, by running `orchestra` on a master's host over SSH.

So the fleet commands need nothing but SSH: no cluster credentials, and no route to the API server, which may
be behind a jump host.

A host's master and its node have the same name. The parameter `role` is MASTER or AGENT, whereas a
ListedMaster's `role` is its role in Raft, such as "leader" or "learner".
"""

import asyncio
import json
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.plans import ListedMaster, masters_blocking_stop, why_no_external_reboot
from orchestra.hosts.fleet.remote import RemoteHost, poll_until_ok
from orchestra.hosts.fleet.ssh.shell import CommandFailed, Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.codec.manifest import from_manifest
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD, Kind, ObjectT, name_of
from orchestra.objects.nodes import reboots
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes import drbd_readiness
from orchestra.objects.volumes.drbd_support import why_unsupported

if TYPE_CHECKING:
    from orchestra.pb import core

# By default, sshd allows only ten sessions per connection. Each command also takes memory on the host.
_COMMANDS_AT_ONCE: Final = 4
# A newly elected leader may list running masters as unreachable, but for no longer than this.
_ELECTION_SECONDS: Final = 15.0
# How long a command is repeated while the master runs but accepts no connection, as on an overloaded host.
_BUSY_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 0.5
# The command line of every release says this only about a request that it has not sent.
_NOT_SENT: Final = "cannot reach the master"
# A new leader says one of these until it has migrated the store and started its controllers. On a slow host,
# that outlasts a command.
_NOT_READY: Final = ("has just become the leader", "nothing is written or scheduled yet")
# Parts of the errors with which a quota, a policy or a webhook refuses an object.
_REFUSALS: Final = ("(Forbidden)", "denied the request", "denied request")
_BACKUP_STATUS_SECONDS: Final = 20

BackupState = Literal["on", "paused", "off", "unknown"]


def is_busy(message: str) -> bool:
    """Whether a command's error says that nothing was done, and that the master may answer soon."""
    return any(each in message for each in (_NOT_SENT, *_NOT_READY))


class UnlistedMachine(NamedTuple):
    """A machine of the cluster that the fleet's inventory does not name."""

    # Its master, and its Node object. At least one of the two is set.
    member: ListedMaster | None
    node: "core.Node | None"

    @property
    def address(self) -> str:
        """The machine's address as the cluster knows it, or "" if that is unknown."""
        if self.node is not None and self.node.status.addresses:
            return self.node.status.addresses[0].address
        if self.member and self.member.address:
            return host_and_port(self.member.address)[0]
        return ""


class SshClusterClient:
    """A client of the cluster that works over SSH. Its methods raise OrchestraError when they fail.

    `remotes` are the fleet's hosts, and `timeout_seconds` limits each wait.
    """

    def __init__(self, remotes: Sequence[RemoteHost], timeout_seconds: float) -> None:
        self._remotes = remotes
        self._timeout_seconds = timeout_seconds
        # The host that is tried first: the one that has answered last, or the leader's.
        self._preferred: RemoteHost | None = None
        self._slots = asyncio.Semaphore(_COMMANDS_AT_ONCE)
        self._backup_state: BackupState = "unknown"

    def master_hosts(self) -> list[RemoteHost]:
        """Returns the hosts whose master has joined the cluster, in the order in which to try them."""
        # Hosts on which a step of the current command has failed are tried last.
        found = [each for each in self._remotes if each.installed.has_joined(MASTER)]
        return sorted(found, key=lambda each: (each is not self._preferred, bool(each.failure)))

    async def run(self, *arguments: str, stdin: bytes = b"") -> str:
        """Runs `orchestra` with these arguments on the first host whose master runs. Returns its output."""
        why = "no master's host is reachable"
        async with self._slots:
            for master in self.master_hosts():
                try:
                    output = await self._run_patiently(master, arguments, stdin)
                except Unreachable as error:
                    why = f"{master.display_name}: {error}"
                except CommandFailed as error:
                    name = master.display_name
                    if not await master.pid(MASTER):
                        why = f"the master of {name} does not run: `orchestra fleet up` starts it"
                    elif _NOT_SENT in str(error):
                        why = (
                            f"the master of {name} does not answer: "
                            "on that host, run `orchestra service logs master`"
                        )
                    elif await self._is_cut_off(master, error):
                        why = f"{name}: {error}"
                    else:
                        # The error came from the API, and any other host would get it.
                        raise
                else:
                    self._preferred = master
                    return output
        raise OrchestraError(why)

    async def _run_patiently(self, master: RemoteHost, arguments: Sequence[str], stdin: bytes) -> str:
        """Runs a command on one host, and waits for a busy master, so that no upgrade is rolled back."""
        now = asyncio.get_running_loop().time
        deadline = now() + min(self._timeout_seconds, _BUSY_SECONDS)
        while True:
            try:
                return (await master.run_orchestra(*arguments, stdin=stdin)).out
            except CommandFailed as error:
                if not is_busy(str(error)) or now() > deadline or not await master.pid(MASTER):
                    raise
            await asyncio.sleep(_RETRY_SECONDS)

    async def _is_cut_off(self, master: RemoteHost, error: CommandFailed) -> bool:
        """Whether a command has failed because the master's site has lost the majority of the masters."""
        if not master.facts.is_in_mesh or len(self.master_hosts()) < 2 or error.result.out:
            return False
        return bool((await master.run_orchestra("get", "namespace", "default", check=False)).code)

    async def backup_state(self) -> BackupState:
        """Asks one master about scheduled backups, without retries. An answer is remembered."""
        async with self._slots:
            masters = self.master_hosts()
            if masters and self._backup_state == "unknown":
                # The exit code is 1 if backups fail. Without an answer, nothing is printed.
                with suppress(OrchestraError, ValueError):
                    result = await masters[0].run_orchestra(
                        "backup", "status", "-o", "json", check=False, seconds=_BACKUP_STATUS_SECONDS
                    )
                    report = json.loads(result.out)
                    if report.get("paused"):
                        self._backup_state = "paused"
                    else:
                        self._backup_state = "on" if report.get("destination") else "off"
        return self._backup_state

    async def get_objects(self, kind: Kind[ObjectT], *arguments: str) -> list[ObjectT]:
        """Returns the objects of a kind that `orchestra get` lists, given its further arguments."""
        items = json.loads(await self.run("get", kind.plural, *arguments, "-o", "json"))["items"]
        decoded = (from_manifest(item, strict=False) for item in items)
        return [obj for obj, _unknown_fields in decoded if isinstance(obj, kind.message)]

    async def get_nodes(self) -> "dict[str, core.Node]":
        return {node.metadata.name: node for node in await self.get_objects(NODE)}

    async def get_node(self, name: str) -> "core.Node | None":
        return next(iter(await self.get_objects(NODE, f"--field-selector=metadata.name={name}")), None)

    async def get_members(self) -> dict[str, ListedMaster]:
        """Returns the masters by name.

        Only the leader knows which masters are down, so this prefers to ask on the leader's host.
        """
        members = await self._list_members()
        leaders = [name for name, member in members.items() if member.role == "leader"]
        leader = next((each for each in self.master_hosts() if each.name in leaders), self._preferred)
        if leader is self._preferred:
            return members
        self._preferred = leader
        return await self._list_members()

    async def _list_members(self) -> dict[str, ListedMaster]:
        listed = json.loads(await self.run("member", "list", "-o", "json"))["members"]
        # A master that was added and has never started has no name yet.
        return {
            each["name"] or each["id"]: ListedMaster(each["status"], each["role"], each["apiAddress"])
            for each in listed
        }

    async def check_may_stop(self, name: str) -> None:
        """Raises OrchestraError if the host `name` runs a healthy master while another one is unhealthy."""

        async def why_not() -> str:
            down = ", ".join(masters_blocking_stop(name, await self.get_members()))
            return f"its master has to keep running, since that of {down} is still away" if down else ""

        await poll_until_ok(why_not, min(self._timeout_seconds, _ELECTION_SECONDS))

    async def wait_until_in_cluster(self, name: str, role: str) -> None:
        """Waits until a host's master is healthy, or its node is Ready, depending on `role`."""

        async def why_not() -> str:
            try:
                if role == AGENT:
                    node = await self.get_node(name)
                    return "" if node is not None and is_ready(node) else "its node is not ready"
                member = (await self.get_members()).get(name, ListedMaster(status="missing", role="member"))
            except OrchestraError as error:
                return f"the cluster does not answer ({error})"
            return "" if member.is_healthy else f"its master is still {member.status} as a {member.role}"

        await poll_until_ok(why_not, self._timeout_seconds)

    async def is_connected(self, name: str) -> bool:
        """Whether a node's agent is connected now, which a stale Ready condition would not reveal."""
        # Listing a node's images is only a probe: a master has to ask the node's agent for the list.
        try:
            await self.run("image", "ls", f"--node={name}")
        except CommandFailed as error:
            if "not connected" not in str(error):
                raise
            return False
        return True

    async def wait_until_connected(self, name: str) -> None:
        """Waits until a node is ready, and its agent answers."""

        async def why_not() -> str:
            return "" if await self.is_connected(name) else "its agent has not reached the masters"

        await self.wait_until_in_cluster(name, AGENT)
        await poll_until_ok(why_not, self._timeout_seconds)

    async def unlisted_machines(self) -> dict[str, UnlistedMachine]:
        """Returns the cluster's masters and nodes that are not among the fleet's hosts, by name."""
        nodes = await self.get_nodes()
        members = await self.get_members()
        names = {each.name for each in self._remotes}
        return {
            name: UnlistedMachine(members.get(name), nodes.get(name))
            for name in sorted({*members, *nodes} - names)
        }

    async def user_of_token(self, token: str) -> str:
        """Returns the user that a token belongs to, or "" if the cluster rejects the token."""
        # This call finds a host whose master answers.
        await self.get_members()
        assert self._preferred is not None
        return await self._preferred.user_of_token(token)

    async def pod_readiness(self, node: str) -> dict[str, bool]:
        """Returns, by namespace/name, whether each pod with restartPolicy Always on a node is ready."""
        found = await self.get_objects(POD, "-A", f"--field-selector=spec.nodeName={node}")
        return {
            name_of(pod): is_ready(pod)
            for pod in found
            if pod.spec.restartPolicy == "Always" and not pod.metadata.HasField("deletionTimestamp")
        }

    async def run_test_pod(self, remote: RemoteHost) -> None:
        """Proves that a changed node still works, by running a small pod to completion on it.

        Unlike the pods of `final_check.py`, it runs despite any limitation, so that none causes a rollback.
        """
        name = f"fleet-check-{secrets.token_hex(4)}"
        spec = {
            "nodeName": remote.name,
            "restartPolicy": "Never",
            "tolerations": [{"operator": "Exists"}],
            # Unlike Kubernetes, Orchestra allows a container without an image. It runs the node's own `true`.
            "containers": [{"name": "check", "command": ["true"]}],
        }
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}

        async def why_not() -> str:
            for pod in await self.get_objects(POD, "-nkube-system", f"--field-selector=metadata.name={name}"):
                if pod.status.phase == "Succeeded":
                    return ""
                if pod.status.phase == "Failed":
                    statuses = pod.status.containerStatuses
                    reason = pod.status.message or "".join(each.state.terminated.message for each in statuses)
                    raise OrchestraError(f"a pod fails there: {reason or 'no message'}")
            return "no pod has run there"

        try:
            await self.run("create", "-nkube-system", "-f", "-", stdin=json.dumps(manifest).encode())
        except CommandFailed as error:
            if not any(refusal in str(error) for refusal in _REFUSALS):
                raise
            remote.show_note(f"warning: its health is checked without a test pod: {error}")
            return
        try:
            await poll_until_ok(why_not, self._timeout_seconds)
        finally:
            await self.run("delete", "-nkube-system", "pod", name, "--wait=false", "--ignore-not-found")

    async def wait_for_redundancy(self, remote: RemoteHost) -> None:
        """Waits for the mirrored volumes on a host whose second copies are catching up."""
        shown = ""

        async def why_not() -> str:
            nonlocal shown
            nodes = await self.get_nodes()
            if remote.name not in nodes or why_unsupported(nodes[remote.name]):
                return ""
            all_volumes = await self.get_objects(PERSISTENT_VOLUME)
            why = drbd_readiness.why_wait(all_volumes, remote.name, list(nodes.values()))
            if why and why != shown:
                shown = why
                remote.show_step(f"waiting, because {why}")
            return why

        await poll_until_ok(why_not, self._timeout_seconds)

    async def drain(self, remote: RemoteHost, *, force: bool) -> None:
        """Drains a host's node, and returns when the replacements of its pods are ready elsewhere."""
        # This makes `run` use the leader's host, whose command fits the leader's drain during an upgrade.
        await self.get_members()
        remote.show_step("moving its pods away")
        flags = ["--ignore-daemonsets", "--delete-emptydir-data", "--wait-for-replacements"]
        flags.append(f"--timeout={self._timeout_seconds:g}s")
        if force:
            flags.append("--force")
        await self.run("drain", remote.name, *flags)

    @asynccontextmanager
    async def drained(self, remote: RemoteHost, *, force: bool) -> AsyncIterator[None]:
        """Drains a host's node for the block, and uncordons it afterwards unless it was cordoned before."""
        node = await self.get_node(remote.name)
        try:
            if node is not None:
                await self.drain(remote, force=force)
            yield
        finally:
            if node is not None and not node.spec.unschedulable:
                await self.run("uncordon", remote.name)

    @asynccontextmanager
    async def rebooting(self, remote: RemoteHost, *, force: bool) -> AsyncIterator[None]:
        """Has the masters do what `orchestra node reboot` does, except that the block reboots the host."""
        name = remote.name
        node = await self.get_node(name)
        if node is None or not is_ready(node):
            # No pod could be stopped there, and the reboot may be the repair.
            yield
            return
        if why := why_no_external_reboot({each.name: each.installed.release for each in self.master_hosts()}):
            raise OrchestraError(why)
        earlier = reboots.reboot_of(node)
        if earlier is not None and earlier.stage not in reboots.ENDED:
            raise OrchestraError("it is being rebooted already: see `orchestra node status`")
        request = reboots.Reboot(secrets.token_hex(4), since=int(time.time()), force=force, external=True)

        async def why_not_at(stage: str) -> str:
            found = await self.get_node(name)
            reboot = found and reboots.reboot_of(found)
            if not reboot or reboot.id != request.id:
                return "the record of its reboot is gone"
            return "" if reboot.stage == stage else f"{reboot.stage.lower()}: {reboot.message}"

        remote.show_step("moving its pods away")
        await self.run(
            "annotate", "node", name, "--overwrite", f"{reboots.ANNOTATION}={request.annotation()}"
        )
        try:
            await poll_until_ok(partial(why_not_at, reboots.REBOOTING), self._timeout_seconds)
            yield
            await poll_until_ok(partial(why_not_at, reboots.DONE), self._timeout_seconds)
        finally:
            # This uncordons the node, and does nothing if the reboot is done.
            await self.run("node", "reboot", name, "--cancel", "--force")

    async def remove_from_cluster(self, name: str, role: str) -> None:
        """Removes a master from the Raft group, or revokes an agent's credentials, depending on `role`."""
        if role == MASTER:
            members = await self.get_members()
            if name in members:
                if members[name].role == "leader":
                    await self.run("member", "move-leader")
                    # This makes `run` use the new leader's host, and not that of the master being removed.
                    await self.get_members()
                await self.run("member", "remove", name)
            return
        try:
            await self.run("revoke", f"node/{name}")
        except OrchestraError as error:
            if "(NotFound)" not in str(error):
                raise
