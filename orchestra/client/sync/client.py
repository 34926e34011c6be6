"""`SyncClient`, the public blocking client of Orchestra's gRPC API."""

from collections.abc import Callable, Generator, Iterable
from functools import partial
from typing import TYPE_CHECKING, Self

from orchestra.aio.rpc.grpcio.process_state import initialize_grpc
from orchestra.client.client import Client
from orchestra.client.connection import RETRY_SECONDS_DEFAULT, OpenChannel
from orchestra.client.credentials import Credentials, find_credentials, find_server
from orchestra.client.sync.loop_thread import LoopThread, current_loop_thread
from orchestra.client.sync.objects import SyncObjectCalls
from orchestra.client.sync.streams import SyncExchange, SyncLogStream, SyncPortForward
from orchestra.client.sync.wrapping import blocking, iterating, read_in_thread, returning
from orchestra.pb.backups_v1_pb2 import ResticOutput, VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult

if TYPE_CHECKING:
    from orchestra.client.sync.services import SyncBackupLedgerCalls, SyncFaultCalls, SyncVpnCalls


class _GrpcioClient(Client):
    """A Client whose channels use grpcio's synchronous API."""

    def _channel_opener(self) -> OpenChannel:
        initialize_grpc()
        from orchestra.aio.rpc.grpcio.threaded_channel import open_threaded_channel

        return open_threaded_channel


class _ClientPerProcess:
    """When called, returns this process's Client. A forked child must not use its parent's connections."""

    def __init__(self, create: Callable[[], Client]) -> None:
        self._create = create
        self._clients: dict[LoopThread, Client] = {current_loop_thread(): create()}

    def __call__(self) -> Client:
        process = current_loop_thread()
        return self._clients.get(process) or self._clients.setdefault(process, self._create())


class SyncClient(SyncObjectCalls):
    """A `Client` for programs without asyncio. It has the same arguments, methods, retries and errors.

        with SyncClient("a:7070,b:7070") as client:
            for event in client.watch("pods", "default"):
                print(event.type, event.obj.metadata.name)

    Where `Client` needs `await`, `async for` or `async with`, this class needs nothing, `for` or `with`.

    One client can serve all threads of a program, and the processes that it forks, which connect again.
    Ctrl-C cancels a call. A program may exit without `close()`.

    Callbacks such as `on_warning` run in a background thread, and must neither block nor make calls.
    """

    def __init__(
        self,
        target: str | None = None,
        *,
        deadline_seconds: float | None = None,
        retry_seconds: float = RETRY_SECONDS_DEFAULT,
        field_manager: str = "orchestra",
        credentials: Credentials | None = None,
        on_warning: Callable[[str], None] | None = None,
    ) -> None:
        # These are found only once, because a forked worker may have become a user who cannot read them.
        target = find_server() if target is None else target
        credentials = find_credentials(target) if credentials is None else credentials
        create = partial(
            _GrpcioClient,
            target,
            deadline_seconds=deadline_seconds,
            retry_seconds=retry_seconds,
            field_manager=field_manager,
            credentials=credentials,
            on_warning=on_warning,
        )
        super().__init__(_ClientPerProcess(create))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all calls and watches of this process, also those of other threads. Safe to call twice."""
        current_loop_thread().release(self._wrapped().close)

    @property
    def target(self) -> str:
        """The masters' addresses, separated by commas."""
        return self._wrapped().target

    @property
    def backups(self) -> "SyncBackupLedgerCalls":
        """The calls that control scheduled backups, and report on them."""
        from orchestra.client.sync.services import SyncBackupLedgerCalls

        return SyncBackupLedgerCalls(lambda: self._wrapped().backups)

    @property
    def faults(self) -> "SyncFaultCalls":
        """The calls that inject faults and probe Services."""
        from orchestra.client.sync.services import SyncFaultCalls

        return SyncFaultCalls(lambda: self._wrapped().faults)

    @property
    def vpn(self) -> "SyncVpnCalls":
        """The calls that manage the VPN for laptops and phones."""
        from orchestra.client.sync.services import SyncVpnCalls

        return SyncVpnCalls(lambda: self._wrapped().vpn)

    def now_ns(self) -> int:
        """The wall time of the master that answered last, in nanoseconds since the Unix epoch."""
        return self._wrapped().now_ns()

    def put_volume(self, volume: str, snapshot: str, chunks: Iterable[bytes]) -> None:
        """Uploads a volume's contents from a backup. See `Client.put_volume`."""
        blocking(Client.put_volume)(self, volume, snapshot, read_in_thread(chunks))

    def put_folder(self, target: VolumeInput, chunks: Iterable[bytes]) -> CopyResult:
        """Replaces a host folder with a backup's item. See `Client.put_folder`."""
        return blocking(Client.put_folder)(self, target, read_in_thread(chunks))

    def run_restic(
        self, volume: str, snapshot: str, chunks: Iterable[bytes]
    ) -> Generator[ResticOutput, None, None]:
        """Runs restic on a volume's node, and yields its output. See `Client.run_restic`."""
        return iterating(Client.run_restic)(self, volume, snapshot, read_in_thread(chunks))

    def run_restic_for(
        self, target: VolumeInput, chunks: Iterable[bytes]
    ) -> Generator[ResticOutput, None, None]:
        """Like `run_restic`, for the volume or the host folder in the call's first message."""
        return iterating(Client.run_restic_for)(self, target, read_in_thread(chunks))

    # client.py
    delete_collection = blocking(Client.delete_collection)
    get_scale = blocking(Client.get_scale)
    update_scale = blocking(Client.update_scale)
    explain = blocking(Client.explain)
    explain_url = blocking(Client.explain_url)
    exposure = blocking(Client.exposure)
    notification_destinations = blocking(Client.notification_destinations)
    summary = blocking(Client.summary)
    overview = blocking(Client.overview)
    version = blocking(Client.version)

    # calls/backups.py
    has_volume = blocking(Client.has_volume)
    has_folder = blocking(Client.has_folder)
    create_files = blocking(Client.create_files)
    backup_items = iterating(Client.backup_items)

    # calls/images.py
    node_images = blocking(Client.node_images)
    remove_image = blocking(Client.remove_image)
    prune_images = blocking(Client.prune_images)
    pull_image = blocking(Client.pull_image)

    # calls/masters.py
    status = blocking(Client.status)
    actors = blocking(Client.actors)
    check_extensions = blocking(Client.check_extensions)
    home_root = blocking(Client.home_root)
    members = blocking(Client.members)
    add_member = blocking(Client.add_member)
    remove_member = blocking(Client.remove_member)
    promote_member = blocking(Client.promote_member)
    move_leader = blocking(Client.move_leader)
    snapshot = iterating(Client.snapshot)

    # calls/pods.py
    evict = blocking(Client.evict)
    drain_step = blocking(Client.drain_step)
    send_signal = blocking(Client.send_signal)
    deleted_pods = blocking(Client.deleted_pods)
    exec = returning(SyncExchange, Client.exec)
    attach = returning(SyncExchange, Client.attach)
    connect = returning(SyncExchange, Client.connect)
    use_service = returning(SyncExchange, Client.use_service)
    port_forward = returning(SyncPortForward, Client.port_forward)
    logs = returning(SyncLogStream, Client.logs)

    # calls/security.py
    whoami = blocking(Client.whoami)
    create_session = blocking(Client.create_session)
    end_session = blocking(Client.end_session)
    can_i = blocking(Client.can_i)
    review_access = blocking(Client.review_access)
    rules = blocking(Client.rules)
    review_token = blocking(Client.review_token)
    authorities = blocking(Client.authorities)
    create_token = blocking(Client.create_token)
    create_join_token = blocking(Client.create_join_token)
    create_user = blocking(Client.create_user)
    list_credentials = blocking(Client.list_credentials)
    revoke = blocking(Client.revoke)
    revoke_access = blocking(Client.revoke_access)
    admit_user = blocking(Client.admit_user)
    security_status = blocking(Client.security_status)
    secure = blocking(Client.secure)
    rotate_authority = blocking(Client.rotate_authority)
    rotate_secret_key = blocking(Client.rotate_secret_key)
    encrypt = blocking(Client.encrypt)
    export_keyring = blocking(Client.export_keyring)
    join_master = blocking(Client.join_master)
    enable_sign_in = blocking(Client.enable_sign_in)
    disable_sign_in = blocking(Client.disable_sign_in)
    sign_in_status = blocking(Client.sign_in_status)
    begin_login = blocking(Client.begin_login)
    finish_login = blocking(Client.finish_login)
    refresh_login = blocking(Client.refresh_login)
    logout = blocking(Client.logout)

    # calls/sites.py
    mesh_status = blocking(Client.mesh_status)
    set_encryption = blocking(Client.set_encryption)
    rotate_mesh_keys = blocking(Client.rotate_mesh_keys)
    invite_to_mesh = blocking(Client.invite_to_mesh)
    revoke_mesh_invitation = blocking(Client.revoke_mesh_invitation)

    # calls/usage.py
    node_usage = blocking(Client.node_usage)
    pod_usage = blocking(Client.pod_usage)
    route_traffic = blocking(Client.route_traffic)
    access_log = blocking(Client.access_log)

    # calls/kinds.py
    kinds = blocking(Client.kinds)
    kind = blocking(Client.kind)
