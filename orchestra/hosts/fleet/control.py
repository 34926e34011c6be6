"""Queries and changes a fleet's cluster by running `orchestra` on the hosts of its masters.

So a fleet needs only SSH: no credentials, and no route to the API from behind a jump host.
"""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.plans import Member, other_masters_away
from orchestra.hosts.fleet.remote import Remote, until
from orchestra.hosts.fleet.ssh.shell import CommandFailed, Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.codec.manifest import from_manifest
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.readiness import is_ready

if TYPE_CHECKING:
    from orchestra.pb import core

# sshd allows ten sessions on a connection, and a small master has little memory to spare.
_COMMANDS_AT_ONCE: Final = 4
# Within this time a new leader has heard from all running masters.
_ELECTION_S: Final = 15.0


class Other(NamedTuple):
    """A machine of the cluster that the fleet's inventory does not name."""

    member: Member | None
    node: "core.Node | None"

    @property
    def address(self) -> str:
        """Where the cluster reaches it, or "" if that is unknown."""
        own = [each.address for each in self.node.status.addresses] if self.node is not None else []
        return (
            own[0]
            if own
            else host_and_port(self.member.address)[0]
            if self.member and self.member.address
            else ""
        )


class Control:
    """A client of the cluster that works over SSH. All methods raise OrchestraError."""

    def __init__(self, remotes: Sequence[Remote], seconds: float) -> None:
        self._remotes = remotes
        self._seconds = seconds
        self._last: Remote | None = None
        self._turns = asyncio.Semaphore(_COMMANDS_AT_ONCE)

    def masters(self) -> list[Remote]:
        """Returns the hosts whose master has joined: the last one that answered first, failed ones last."""
        found = [each for each in self._remotes if each.installed.has_joined(MASTER)]
        return sorted(found, key=lambda each: (each is not self._last, bool(each.failure)))

    async def ask(self, *words: str, stdin: bytes = b"") -> str:
        """Runs an `orchestra` command on the first host whose master runs, and returns its output."""
        why = "no master's host is reachable"
        async with self._turns:
            for master in self.masters():
                try:
                    found = await master.orchestra(*words, stdin=stdin)
                except Unreachable as error:
                    why = f"{master.label}: {error}"
                except CommandFailed:
                    if await master.pid(MASTER):
                        raise
                    why = f"the master of {master.label} does not run: `orchestra fleet up` starts it"
                else:
                    self._last = master
                    return found.out
        raise OrchestraError(why)

    async def objects(self, *words: str) -> list[Any]:
        """Returns the objects that `orchestra get` lists for these arguments."""
        items = json.loads(await self.ask("get", *words, "-o", "json"))["items"]
        return [from_manifest(item, strict=False)[0] for item in items]

    async def node(self, name: str) -> "core.Node | None":
        """Returns the node of this name, or None if there is none."""
        return next(iter(await self.objects("nodes", f"--field-selector=metadata.name={name}")), None)

    async def members(self) -> dict[str, Member]:
        """Returns the masters by name. It asks the leader's host, since only the leader knows who is away."""
        members = await self._members()
        leaders = [name for name, member in members.items() if member.role == "leader"]
        leader = next((each for each in self.masters() if each.name in leaders), self._last)
        if leader is self._last:
            return members
        self._last = leader
        return await self._members()

    async def _members(self) -> dict[str, Member]:
        listed = json.loads(await self.ask("member", "list", "-o", "json"))["members"]
        return {
            each["name"] or each["id"]: Member(each["status"], each["role"], each["apiAddress"])
            for each in listed
        }

    async def check_may_stop(self, name: str) -> None:
        """Raises OrchestraError if stopping this host would leave two masters down at once."""

        async def why_not() -> str:
            away = ", ".join(other_masters_away(name, await self.members()))
            return away and f"its master has to keep running, since that of {away} is still away"

        await until(why_not, min(self._seconds, _ELECTION_S))

    async def until_in_cluster(self, name: str, role: str) -> None:
        """Waits until a master votes, or a node is ready."""

        async def why_not() -> str:
            try:
                if role == AGENT:
                    node = await self.node(name)
                    return "" if node is not None and is_ready(node) else "its node is not ready"
                member = (await self.members()).get(name, Member("missing", "member"))
            except OrchestraError as error:
                return f"the cluster does not answer ({error})"
            return "" if member.is_healthy else f"its master is still {member.status} as a {member.role}"

        await until(why_not, self._seconds)

    async def is_connected(self, name: str) -> bool:
        """Whether a node's agent answers now. A ready status may date from before a restart or a restore."""
        try:
            await self.ask("image", "ls", f"--node={name}")
        except CommandFailed as error:
            if "not connected" not in str(error):
                raise
            return False
        return True

    async def until_connected(self, name: str) -> None:
        """Waits until a node is ready, and its agent answers."""

        async def why_not() -> str:
            return "" if await self.is_connected(name) else "its agent has not reached the masters"

        await self.until_in_cluster(name, AGENT)
        await until(why_not, self._seconds)

    async def others(self) -> dict[str, Other]:
        """Returns the cluster's masters and nodes that are not among the fleet's hosts, by name."""
        nodes = {node.metadata.name: node for node in await self.objects("nodes")}
        members = await self.members()
        names = {each.name for each in self._remotes}
        return {
            name: Other(members.get(name), nodes.get(name)) for name in sorted({*members, *nodes} - names)
        }

    async def user_of(self, token: str) -> str:
        """Returns the user that a token belongs to, or "" if the cluster does not take it."""
        await self.members()
        assert self._last is not None
        return await self._last.user_of(token)

    async def pods(self, node: str) -> dict[str, bool]:
        """Returns, for each pod that is meant to keep running on a node, whether it is ready."""
        found = await self.objects("pods", "-A", f"--field-selector=spec.nodeName={node}")
        return {
            name_of(pod): is_ready(pod)
            for pod in found
            if pod.spec.restartPolicy == "Always" and not pod.metadata.HasField("deletionTimestamp")
        }

    async def try_pod(self, node: str) -> None:
        """Proves that a node works by running a small pod to completion on it."""
        name = f"fleet-check-{secrets.token_hex(4)}"
        spec = {
            "nodeName": node,
            "restartPolicy": "Never",
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "check", "command": ["true"]}],
        }
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}

        async def why_not() -> str:
            for pod in await self.objects("pods", "-nkube-system", f"--field-selector=metadata.name={name}"):
                if pod.status.phase == "Succeeded":
                    return ""
                if pod.status.phase == "Failed":
                    ends = "".join(each.state.terminated.message for each in pod.status.containerStatuses)
                    raise OrchestraError(f"a pod fails there: {pod.status.message or ends or 'no message'}")
            return "no pod has run there"

        await self.ask("create", "-nkube-system", "-f", "-", stdin=json.dumps(manifest).encode())
        try:
            await until(why_not, self._seconds)
        finally:
            await self.ask("delete", "-nkube-system", "pod", name, "--wait=false", "--ignore-not-found")

    async def drain(self, remote: Remote, *, force: bool) -> None:
        """Drains a host's node, and returns when the replacements of its pods are ready elsewhere."""
        remote.step("moving its pods away")
        await self.ask(
            "drain", remote.name, "--ignore-daemonsets", "--delete-emptydir-data", "--wait-for-replacements",
            f"--timeout={self._seconds:g}s", *["--force"] * force,
        )  # fmt: skip

    @asynccontextmanager
    async def drained(self, remote: Remote, *, force: bool) -> AsyncIterator[None]:
        """Drains a host's node for the block, and uncordons it afterwards unless it was cordoned before."""
        node = await self.node(remote.name)
        try:
            if node is not None:
                await self.drain(remote, force=force)
            yield
        finally:
            if node is not None and not node.spec.unschedulable:
                await self.ask("uncordon", remote.name)

    async def forget(self, name: str, role: str) -> None:
        """Removes a master from the cluster's members, or revokes a node's credentials."""
        if role == MASTER:
            members = await self.members()
            if name in members:
                if members[name].role == "leader":
                    await self.ask("member", "move-leader")
                    await self.members()
                await self.ask("member", "remove", name)
            return
        try:
            await self.ask("revoke", f"node/{name}")
        except OrchestraError as error:
            if "(NotFound)" not in str(error):
                raise
