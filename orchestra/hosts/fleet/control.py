"""Asks and changes a fleet's cluster, by the command line on its masters' hosts.

So a fleet needs only SSH: no credentials, and no route to the API from behind a jump host.
"""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.plans import Member, other_masters_away
from orchestra.hosts.fleet.remote import Remote, until
from orchestra.hosts.fleet.ssh.shell import CommandFailed, Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.codec.manifest import from_manifest
from orchestra.objects.kinds import ApiObject, name_of
from orchestra.objects.pods.readiness import is_ready

# sshd allows ten sessions on a connection, and a small master has little memory to spare.
_COMMANDS_AT_ONCE: Final = 4
# A new leader has heard from all running masters by then.
_ELECTION_S: Final = 15.0


class Control:
    """All methods raise OrchestraError."""

    def __init__(self, remotes: Sequence[Remote], seconds: float) -> None:
        self._remotes = remotes
        self._seconds = seconds
        self._last: Remote | None = None
        self._turns = asyncio.Semaphore(_COMMANDS_AT_ONCE)

    def masters(self) -> list[Remote]:
        """The hosts that can be asked."""
        found = [each for each in self._remotes if each.installed.has_joined(MASTER)]
        return sorted(found, key=lambda each: (each is not self._last, bool(each.failure)))

    async def ask(self, *words: str, stdin: bytes = b"") -> str:
        """The output of a command, from the first host whose master runs."""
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

    async def objects(self, *words: str) -> list[ApiObject]:
        """What `orchestra get` lists."""
        items = json.loads(await self.ask("get", *words, "-o", "json"))["items"]
        return [from_manifest(item, strict=False)[0] for item in items]

    async def node(self, name: str) -> ApiObject:
        """A node, None if there is none."""
        return next(iter(await self.objects("nodes", f"--field-selector=metadata.name={name}")), None)

    async def members(self) -> dict[str, Member]:
        """The masters by name. Only the leader knows who is away, so its host is asked."""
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
        """Never two masters at once."""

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

    async def pods(self, node: str) -> dict[str, bool]:
        """Whether each pod that is to keep running on a node is ready."""
        found = await self.objects("pods", "-A", f"--field-selector=spec.nodeName={node}")
        return {
            name_of(pod): is_ready(pod)
            for pod in found
            if pod.spec.restartPolicy == "Always" and not pod.metadata.HasField("deletionTimestamp")
        }

    async def try_pod(self, node: str) -> None:
        """Runs a pod to its end on a node."""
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
        """Returns when the host's work is ready elsewhere."""
        remote.step("moving its pods away")
        await self.ask(
            "drain", remote.name, "--ignore-daemonsets", "--delete-emptydir-data", "--wait-for-replacements",
            f"--timeout={self._seconds:g}s", *["--force"] * force,
        )  # fmt: skip

    @asynccontextmanager
    async def drained(self, remote: Remote, *, force: bool) -> AsyncIterator[None]:
        """A node that a person has cordoned stays so."""
        node = await self.node(remote.name)
        try:
            if node is not None:
                await self.drain(remote, force=force)
            yield
        finally:
            if node is not None and not node.spec.unschedulable:
                await self.ask("uncordon", remote.name)

    async def forget(self, name: str, role: str) -> None:
        """Takes a master out of the cluster, or ends a node's credentials."""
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
