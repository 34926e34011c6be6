"""Decides how a master with an empty data directory becomes a Raft member.

It founds a cluster alone, founds one together with the other masters of --initial-cluster, or joins a running
cluster (--join).
"""

import asyncio
from pathlib import Path

from orchestra.aio import notify
from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc import causes
from orchestra.base.errors import ApiError, OrchestraError, Unauthorized
from orchestra.base.log import get_logger
from orchestra.master.settings import MasterSettings
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.identity import load_identity
from orchestra.store.replication.network.hello import ask_hello
from orchestra.store.replication.storage import bootstrap
from orchestra.store.replication.storage.bootstrap import Bootstrap

log = get_logger("master")


# The first and the longest back-off between rounds of Hello calls.
HELLO_BACKOFF_MS = (50, 1_000)
# The timeout of a Hello call.
HELLO_SECONDS = 1.0


async def prepare_bootstrap(settings: MasterSettings, keys: MasterKeys) -> Bootstrap | None:
    """Returns the ids and the initial members for a new data directory, or None if the directory is not new.

    The ids are those of the cluster and of this member.

    Raises: OrchestraError when the master must not start with an empty disk, or could not join.
    """
    if await asyncio.to_thread(has_run, settings.data_dir):
        return None
    if settings.join:
        from orchestra.master.membership.join import join_cluster

        return await join_cluster(settings, keys)
    if settings.initial_cluster:
        members = {name: (address,) for name, address in settings.initial_cluster.items()}
        # As in etcd, the ids are hashes of the members and --initial-cluster-token, so all masters compute
        # the same ones.
        planned = bootstrap.several_members(members, settings.name, settings.initial_cluster_token)
        if len(members) > 1:
            await _confirm_is_new(settings, planned, keys)
        return planned
    return bootstrap.single_member(
        settings.name, (settings.peer_advertise,) if settings.peer_advertise else ()
    )


def has_run(data_dir: Path) -> bool:
    """Returns whether a member has run on a data directory before. Blocks. Raises: OrchestraError."""
    disk = SystemDisk()
    try:
        return data_dir.is_dir() and load_identity(disk, data_dir) is not None
    except OSError as error:
        raise _unusable(data_dir, error) from error


def make_data_dir(data_dir: Path) -> None:
    """Creates the data directory. Blocks. Raises: OrchestraError."""
    try:
        SystemDisk().make_directory(data_dir)
    except OSError as error:
        raise _unusable(data_dir, error) from error


def _unusable(data_dir: Path, error: OSError) -> OrchestraError:
    return OrchestraError(f"{data_dir}: cannot be used as data directory ({error.strerror})")


async def _confirm_is_new(settings: MasterSettings, planned: Bootstrap, keys: MasterKeys) -> None:
    """Waits until a majority of the masters, counting this one, has no record that this master ran before.

    A member that lost its disk has forgotten its Raft votes. Under its old id it could vote twice in one
    term, and so help to elect two leaders.

    Raises: OrchestraError if this master has run in the cluster before, or another master belongs to a
    different cluster.
    """
    others = {name: at for name, at in settings.initial_cluster.items() if name != settings.name}
    needed = len(settings.initial_cluster) // 2 + 1
    backoff = Backoff(*HELLO_BACKOFF_MS)
    logged = False
    untrusted = set[str]()
    while True:
        answers = await ask_hello(list(others.values()), timeout_seconds=HELLO_SECONDS, tls=keys.dial_tls)
        responses = [answer for answer in answers.values() if not isinstance(answer, ApiError)]
        for address, answer in answers.items():
            if not isinstance(answer, ApiError):
                _check_hello(settings, planned, address, answer)
            elif isinstance(answer, Unauthorized):
                raise OrchestraError(
                    f"the master at {address} does not let {settings.name} in. "
                    f"If this master has lost its disk, run `orchestra member remove {settings.name}`, "
                    "and start it with --join and the string of `orchestra token create --role master`"
                )
            elif causes.UNTRUSTED in answer.message and address not in untrusted:
                # The other master's TLS certificate is not trusted. Each master of a new cluster derives the
                # certificate authority from --token, so this suggests that the two have different tokens.
                untrusted.add(address)
                log.warning(
                    "a master has another secret: give all the same --token and names", address=address
                )
        if len(responses) + 1 >= needed:
            return
        if not logged:
            logged = True
            silent = [name for name, at in others.items() if isinstance(answers[at], ApiError)]
            log.info("waiting for other masters of the initial cluster", silent=",".join(silent))
            # Report readiness to the service manager, so that the machine's boot does not wait for other
            # machines.
            notify.report_ready("waiting for the other masters")
        await asyncio.sleep(backoff.next_ms() / 1000)


def _check_hello(
    settings: MasterSettings, planned: Bootstrap, address: str, answer: pb.HelloResponse
) -> None:
    """Raises OrchestraError if another master's answer shows that this master must not start as new."""
    # The cluster id is empty if the other master is new too.
    if not answer.cluster:
        return
    name = settings.name
    advice = "start it with --join and the API address of another master in place of --initial-cluster"
    members = pb.Membership.FromString(answer.configuration.context).members
    own_entry = next((member for member in members if member.name == name), None)
    # `started` means that the member has run at least once, and so may have voted.
    if own_entry is not None and own_entry.started and settings.peer_advertise in own_entry.peer_addresses:
        raise OrchestraError(
            f"{settings.data_dir} is empty, but {name} has run in this cluster, and its votes were stored "
            f"there. If the disk is lost, remove the member with: orchestra member remove {name}; "
            f"then {advice}"
        )
    if answer.cluster != planned.cluster_id:
        raise OrchestraError(
            f"the master at {address} belongs to another cluster ({answer.cluster}) than --initial-cluster "
            f"describes ({planned.cluster_id}): give all masters the same list, or join a running cluster "
            "with --join"
        )
    if own_entry is None or own_entry.id != planned.member_id:
        raise OrchestraError(f"{name} has been removed from the cluster: to add it again, {advice}")
