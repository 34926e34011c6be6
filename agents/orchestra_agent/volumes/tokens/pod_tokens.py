"""The tokens of a pod's ServiceAccount: fetches them, writes the mounted files, and renews them.

A pod never waits long for the token that it gets unasked: without a master it starts with an empty file,
which is filled later. No clock of the node matters: tokens are renewed when half of their time is over.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import CallError, Code, Tls
from orchestra.base import service_account_files
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.service_accounts import (
    TOKEN_SECONDS,
    TOKEN_SECONDS_MIN,
    account_of,
    projected_tokens,
)
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import core
from orchestra.pb import identity_v1_pb2 as pb
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.registration import boot_time_ns
from orchestra_agent.node import user_ids
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.atomic_writer import write_files
from orchestra_agent.volumes.sources.contents import File, token_file
from orchestra_agent.volumes.sources.empty_dir import fs_group, is_like_kubelet, provide_empty_dir
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens

_CALL_SECONDS: Final = 3.0
_FILE_MODE: Final = 0o644
_RETRY_MS: Final = (500, 30_000)


class PodTokens:
    """Fetches and renews the ServiceAccount tokens of one pod.

    `changed` is called when a projected token is new, and `warn` records an event. `spawner_root` is the path
    through which the agent sees the spawner's mounts. `masters` turns the agent's list of masters into the
    pod's.
    """

    def __init__(
        self,
        pod: core.Pod,
        node: NodeTokens,
        directory: PodDirectory,
        spawner_root: str,
        changed: Callable[[], None],
        warn: Callable[[str], None],
        masters: Callable[[str], str] = str,
    ) -> None:
        # The folder to mount, as the spawner sees it; None if the pod gets none.
        self.folder: Path | None = None
        self._pod = pod
        self._node = node
        self._place = directory.account(pod, in_memory=bool(spawner_root))
        self._path = f"{spawner_root}{self._place}"
        # On a disk other users of the node could read it.
        self._mode = 0o755 if spawner_root else 0o700
        self._is_like_kubelet = is_like_kubelet(pod, spawner_root)
        self._changed = changed
        self._warn = warn
        self._masters = masters
        self._is_automatic = pod.spec.automountServiceAccountToken or not pod.spec.HasField(
            "automountServiceAccountToken"
        )
        self._projected: dict[tuple[str, int], bytes] = {}
        self._why = "static pods, and the pods of an open cluster, get none"
        self._made_for: object = None
        self._due_ns = 0
        self._backoff = Backoff(*_RETRY_MS)
        self._working = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self.tried = asyncio.Event()

    def start(self) -> None:
        """Begins to fetch. `tried` is set once containers need not wait any more."""
        wants = self._is_automatic or list(projected_tokens(self._pod))
        if self._node.identity is None or is_static(self._pod) or not wants:
            self.tried.set()
        elif self._task is None:
            self._node.pods.add(self)
            self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        # The pod first asks for its sandbox, so that the spawner works while the files are written.
        await asyncio.sleep(0)
        while True:
            try:
                await self.refresh()
            finally:
                is_first = not self.tried.is_set()
                self.tried.set()
            if is_first and list(projected_tokens(self._pod)):
                self._changed()
            # Not longer: the loop's clock stands still while the machine sleeps.
            left_s = (self._due_ns - boot_time_ns()) / NS_PER_SECOND if self._due_ns else TOKEN_SECONDS_MIN
            await asyncio.sleep(min(left_s, TOKEN_SECONDS_MIN / 2))

    def projected(self, wanted: core.ServiceAccountTokenProjection) -> bytes:
        """The token of a projected volume. Raises: VolumeFailure, NotKnownYet."""
        token = self._projected.get((wanted.audience, wanted.expirationSeconds))
        if token is None and not self.tried.is_set():
            raise NotKnownYet("the token is on its way")
        if token is None:
            raise VolumeFailure(f"serviceAccountToken: {self._why}")
        return token

    async def refresh(self) -> None:
        """Fetches all tokens of the pod, unless they are current."""
        identity = self._node.identity
        async with self._working:
            if identity is None or identity.tls is None or self not in self._node.pods:
                return
            state = identity.state
            began_ns = boot_time_ns()
            if state == self._made_for and began_ns < self._due_ns:
                return
            try:
                seconds = await self._fetch_all(identity, identity.tls)
            except (CallError, OSError) as error:
                why = error.cause if isinstance(error, CallError) else str(error)
                if why != self._why and (not isinstance(error, CallError) or error.code is Code.NOT_FOUND):
                    self._warn(f"the pod has no token of its ServiceAccount: {why}")
                self._why = why
                self._made_for = None
                self._due_ns = boot_time_ns() + self._backoff.next_ms() * NS_PER_MS
            else:
                self._backoff.reset()
                self._made_for, self._due_ns = state, began_ns + seconds * 500_000_000

    async def _fetch_all(self, identity: NodeIdentity, tls: Tls) -> int:
        """Returns the seconds that the shortest token lasts."""
        shortest = TOKEN_SECONDS
        if self._is_automatic:
            is_unasked = not self._pod.spec.HasField("automountServiceAccountToken")
            try:
                token = self._node.take_offered(self._pod.metadata.uid, identity.state)
                token = token or (await self._ask(identity, automatic=is_unasked)).token.encode()
            except CallError:
                self._provide(identity, tls, self._read(service_account_files.TOKEN) or b"")
                raise
            if token:
                self._provide(identity, tls, token)
            else:
                self._is_automatic = False
                self.folder = None
        for wanted in projected_tokens(self._pod):
            seconds = max(wanted.expirationSeconds or TOKEN_SECONDS, TOKEN_SECONDS_MIN)
            answer = await self._ask(
                identity, audiences=filter(None, [wanted.audience]), expiration_seconds=seconds
            )
            self._projected[wanted.audience, wanted.expirationSeconds] = answer.token.encode()
            shortest = min(shortest, answer.expiration_seconds)
        if self._projected and self.tried.is_set():
            self._changed()
        return shortest

    async def _ask(self, identity: NodeIdentity, **more: Any) -> pb.TokenResponse:
        if identity.calls is None:
            raise CallError(Code.UNAVAILABLE, "no master has been reached")
        metadata = self._pod.metadata
        request = pb.TokenRequest(
            namespace=metadata.namespace,
            service_account=account_of(self._pod),
            pod=metadata.name,
            pod_uid=metadata.uid,
            **more,
        )
        answer: pb.TokenResponse = await identity.calls.CreateToken(request, timeout=_CALL_SECONDS)
        return answer

    def _provide(self, identity: NodeIdentity, tls: Tls, token: bytes) -> None:
        texts = {
            service_account_files.AUTHORITIES: tls.authorities,
            service_account_files.NAMESPACE: self._pod.metadata.namespace.encode(),
            service_account_files.SERVER: self._masters(identity.state.masters).encode(),
            service_account_files.TOKEN: token,
        }
        folder = Path(self._path)
        own = Path(self._path, service_account_files.TOKEN)
        # A pod of version 0.4.0 keeps its plain files.
        if self._is_like_kubelet and (own.is_symlink() or not own.exists()):
            files = {name: File(text, _FILE_MODE) for name, text in texts.items()}
            # An ordinary user may lack the ids of the token's owner.
            if not user_ids.machine_user():
                files[service_account_files.TOKEN] = token_file(token, self._pod.spec)
            provide_empty_dir(core.EmptyDirVolumeSource(), folder, fs_group(self._pod), is_sticky=True)
            write_files(folder, files, fs_group(self._pod))
        else:
            folder.mkdir(self._mode, parents=True, exist_ok=True)
            for name, text in texts.items():
                if text != self._read(name):
                    (folder / ".next").write_bytes(text)
                    (folder / ".next").replace(folder / name)
        self.folder = self._place

    def _read(self, name: str) -> bytes | None:
        try:
            return Path(self._path, name).read_bytes()
        except FileNotFoundError:
            return None

    def stop(self) -> None:
        """Renews no more. The files stay, for the pod and the next agent."""
        self._node.pods.discard(self)
        self.tried.set()
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def remove(self) -> None:
        """The pod has ended."""
        self.stop()
        remove_tree(Path(self._path))
