"""Fetches the ServiceAccount tokens of one pod from a master, writes their files, and renews them.

These are the automounted token, and the tokens of projected volumes. A pod never waits long for the
automounted token: if no master answers, it starts with an empty file, which is filled later. A token is
renewed when half of its lifetime has passed since it was requested.

The spawner normally mounts a tmpfs for the automounted token in its own mount namespace. An *open cluster* is
one that runs without TLS and authentication.
"""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import CallError, Code, Tls
from orchestra.aio.waiting import spawn_restarting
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
from orchestra_agent.volumes.sources.contents import VolumeFile, token_file
from orchestra_agent.volumes.sources.empty_dir import follows_kubelet_defaults, fs_group, provide_empty_dir
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens

_CALL_SECONDS: Final = 3.0
_FILE_MODE: Final = 0o644
# The first and the longest delay between retries.
_RETRY_MS: Final = (500, 30_000)


class PodTokens:
    """Fetches and renews the ServiceAccount tokens of one pod.

    changed: called when the tokens of projected volumes have changed.
    warn: records a warning Event for the pod.
    spawner_root: "" if the spawner has no mount namespace of its own, and so cannot mount a tmpfs.
    addresses_for_pod: takes the masters' addresses, and replaces those that the pod cannot reach, such as a
    loopback address of the node. The default leaves them unchanged.
    """

    def __init__(
        self,
        pod: core.Pod,
        node: NodeTokens,
        directory: PodDirectory,
        spawner_root: str,
        changed: Callable[[], None],
        warn: Callable[[str], None],
        addresses_for_pod: Callable[[str], str] = str,
    ) -> None:
        # The folder of the automounted token, as the spawner sees it. None until its files have been written,
        # and if automounting is off.
        self.folder: Path | None = None
        self._pod = pod
        self._node = node
        # The token's folder as the spawner sees it, and as the agent does.
        self._folder_in_spawner = directory.service_account_folder(pod, in_memory=bool(spawner_root))
        self._path = f"{spawner_root}{self._folder_in_spawner}"
        # The folder's mode. Without a tmpfs it is on the node's disk, where other users must not read it.
        self._mode = 0o755 if spawner_root else 0o700
        # Whether the files get exactly the kubelet's modes and layout.
        self._follows_kubelet_defaults = follows_kubelet_defaults(pod, spawner_root)
        self._changed = changed
        self._warn = warn
        self._addresses_for_pod = addresses_for_pod
        self._automounts = pod.spec.automountServiceAccountToken or not pod.spec.HasField(
            "automountServiceAccountToken"
        )
        # The tokens of projected volumes, by audience and expirationSeconds.
        self._projected: dict[tuple[str, int], bytes] = {}
        # The reason to report for a missing token. Each failed fetch replaces it with its error. The initial
        # text is for the pods for which no fetch is ever attempted.
        self._failure_reason = "static pods, and the pods of an open cluster, get none"
        # The `identity.epoch` (certificate authorities, masters and clock) in which the tokens were fetched.
        self._fetched_in_epoch: object = None
        # The time of the next renewal or retry; 0 before the first attempt. Its clock is `boot_time_ns`, the
        # time since the machine booted, including time in suspend.
        self._due_ns = 0
        self._backoff = Backoff(*_RETRY_MS)
        self._refresh_lock = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        # Set once the first attempt has ended, successfully or not. Containers wait for it before they start.
        self.first_attempt_done = asyncio.Event()

    def start(self) -> None:
        """Starts the background task that fetches and renews the tokens, if the pod gets any."""
        needs_tokens = self._automounts or list(projected_tokens(self._pod))
        if self._node.identity is None or is_static(self._pod) or not needs_tokens:
            self.first_attempt_done.set()
        elif self._task is None:
            self._node.pods.add(self)
            self._task = spawn_restarting(self._run, "pod tokens")

    async def _run(self) -> None:
        # Yield, so that the pod's worker first asks the spawner for the pod's sandbox. The spawner then
        # creates it while the token files are written.
        await asyncio.sleep(0)
        while True:
            try:
                await self.refresh()
            finally:
                is_first = not self.first_attempt_done.is_set()
                self.first_attempt_done.set()
            if is_first and list(projected_tokens(self._pod)):
                self._changed()
            # The event loop's clock stops while the machine is suspended, but tokens keep ageing. The sleep
            # is capped so that an overdue renewal is noticed soon after the machine resumes.
            left_s = (self._due_ns - boot_time_ns()) / NS_PER_SECOND if self._due_ns else TOKEN_SECONDS_MIN
            await asyncio.sleep(min(left_s, TOKEN_SECONDS_MIN / 2))

    def projected(self, projection: core.ServiceAccountTokenProjection) -> bytes:
        """Returns the token of a projected volume.

        Raises: NotKnownYet until the first attempt has ended, and then VolumeFailure if there is no token.
        After NotKnownYet, the code that prepares the volume waits for a change, and tries again.
        """
        token = self._projected.get((projection.audience, projection.expirationSeconds))
        if token is None and not self.first_attempt_done.is_set():
            raise NotKnownYet("the token is on its way")
        if token is None:
            raise VolumeFailure(f"serviceAccountToken: {self._failure_reason}")
        return token

    async def refresh(self) -> None:
        """Fetches all tokens of the pod, unless they are current."""
        identity = self._node.identity
        async with self._refresh_lock:
            # `identity.tls` is None until the node has joined the cluster, and in an open cluster.
            if identity is None or identity.tls is None or self not in self._node.pods:
                return
            epoch = identity.epoch
            began_ns = boot_time_ns()
            if epoch == self._fetched_in_epoch and began_ns < self._due_ns:
                return
            try:
                seconds = await self._fetch_all(identity, identity.tls)
            except (CallError, OSError) as error:
                why = error.cause if isinstance(error, CallError) else str(error)  # `cause` is a short text.
                deserves_event = not isinstance(error, CallError) or error.code is Code.NOT_FOUND
                if deserves_event and why != self._failure_reason:
                    self._warn(f"the pod has no token of its ServiceAccount: {why}")
                self._failure_reason = why
                self._fetched_in_epoch = None
                self._due_ns = boot_time_ns() + self._backoff.next_ms() * NS_PER_MS
            else:
                self._backoff.reset()
                self._fetched_in_epoch = epoch
                self._due_ns = began_ns + seconds * NS_PER_SECOND // 2

    async def rewrite(self) -> None:
        """Writes the files again, because the addresses at which the pod reaches the masters have changed."""
        self._fetched_in_epoch = None
        await self.refresh()

    async def _fetch_all(self, identity: NodeIdentity, tls: Tls) -> int:
        """Fetches all tokens. Returns the shortest lifetime among them, in seconds."""
        shortest = TOKEN_SECONDS
        if self._automounts:
            account_decides = not self._pod.spec.HasField("automountServiceAccountToken")
            try:
                # A master may have sent a token along with the pod, which saves a request.
                token = self._node.take_offered(self._pod.metadata.uid, identity.epoch)
                if not token:
                    answer = await self._request_token(identity, account_decides=account_decides)
                    token = answer.token.encode()
            except CallError:
                self._write_automounted_files(identity, tls, self._read(service_account_files.TOKEN) or b"")
                raise
            if token:
                self._write_automounted_files(identity, tls, token)
            else:
                # The master answers with no token if the ServiceAccount has turned automounting off.
                self._automounts = False
                self.folder = None
        for projection in projected_tokens(self._pod):
            seconds = max(projection.expirationSeconds or TOKEN_SECONDS, TOKEN_SECONDS_MIN)
            answer = await self._request_token(
                identity, audiences=filter(None, [projection.audience]), expiration_seconds=seconds
            )
            self._projected[projection.audience, projection.expirationSeconds] = answer.token.encode()
            shortest = min(shortest, answer.expiration_seconds)
        if self._projected and self.first_attempt_done.is_set():
            self._changed()
        return shortest

    async def _request_token(
        self,
        identity: NodeIdentity,
        *,
        account_decides: bool = False,
        audiences: Iterable[str] = (),
        expiration_seconds: int = 0,
    ) -> pb.TokenResponse:
        """Requests a token. With `account_decides`, a ServiceAccount that disables automounting gets none."""
        if identity.calls is None:
            raise CallError(Code.UNAVAILABLE, "no master has been reached")
        metadata = self._pod.metadata
        request = pb.TokenRequest(
            namespace=metadata.namespace,
            service_account=account_of(self._pod),
            pod=metadata.name,
            pod_uid=metadata.uid,
            automatic=account_decides,
            audiences=audiences,
            expiration_seconds=expiration_seconds,
        )
        answer: pb.TokenResponse = await identity.calls.CreateToken(request, timeout=_CALL_SECONDS)
        return answer

    def _write_automounted_files(self, identity: NodeIdentity, tls: Tls, token: bytes) -> None:
        """Writes the automounted token, the CA certificates, the namespace and the masters' addresses."""
        texts = {
            service_account_files.CA_FILE: tls.authorities,
            service_account_files.NAMESPACE: self._pod.metadata.namespace.encode(),
            service_account_files.SERVER: self._addresses_for_pod(identity.state.masters).encode(),
            service_account_files.TOKEN: token,
        }
        folder = Path(self._path)
        token_path = Path(self._path, service_account_files.TOKEN)
        # The kubelet's layout makes each file a symlink into `..data`. A running pod whose token is a plain
        # file keeps its plain files.
        if self._follows_kubelet_defaults and (token_path.is_symlink() or not token_path.exists()):
            files = {name: VolumeFile(text, _FILE_MODE) for name, text in texts.items()}
            # As under the kubelet, `token_file` restricts the token to the pod's runAsUser or fsGroup. Only
            # root can give a file to another uid. A rootless agent may not have that uid mapped.
            if user_ids.host_uid() == 0:
                files[service_account_files.TOKEN] = token_file(token, self._pod.spec)
            # This creates the folder with the mode and the group of an emptyDir volume, plus the sticky bit.
            provide_empty_dir(core.EmptyDirVolumeSource(), folder, fs_group(self._pod), is_sticky=True)
            write_files(folder, files, fs_group(self._pod))
        else:
            folder.mkdir(self._mode, parents=True, exist_ok=True)
            for name, text in texts.items():
                if text != self._read(name):
                    (folder / ".next").write_bytes(text)
                    (folder / ".next").replace(folder / name)
        self.folder = self._folder_in_spawner

    def _read(self, name: str) -> bytes | None:
        try:
            return Path(self._path, name).read_bytes()
        except FileNotFoundError:
            return None

    def stop(self) -> None:
        """Stops renewing the tokens. The files stay, since the pod keeps running when the agent restarts."""
        self._node.pods.discard(self)
        self.first_attempt_done.set()
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def remove(self) -> None:
        """Stops renewing the tokens and removes their files, because the pod has ended."""
        self.stop()
        remove_tree(Path(self._path))
