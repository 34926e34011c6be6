"""A master's first start: alone, together with the other masters of a new cluster, or joining an existing
one.
"""

import asyncio
from collections.abc import Awaitable
from pathlib import Path
from typing import TypeVar

from orchestra.aio import notify
from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc import causes
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    NotSupported,
    OrchestraError,
    PreconditionFailed,
    Unauthorized,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.client import Client, Credentials
from orchestra.master.settings import MasterSettings
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.security.access.keys import MasterKeys
from orchestra.security.pki.certificates import pinned_authority
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.identity import load_identity
from orchestra.store.raft.model import Configuration
from orchestra.store.replication import bootstrap
from orchestra.store.replication.bootstrap import Bootstrap
from orchestra.store.replication.hello import ask_hello
from orchestra.store.replication.membership import MemberInfo, encode

log = get_logger("master")

T = TypeVar("T")

HELLO_MS = (50, 1_000)
HELLO_SECONDS = 1.0
# The timeout for reaching the cluster, and for waiting until another learner is promoted.
JOIN_SECONDS = 60.0
JOIN_MS = (200, 2_000)
# After this time without an answer there is a warning.
WARN_SECONDS = 2.0


async def bootstrap_of(settings: MasterSettings, keys: MasterKeys) -> Bootstrap | None:
    """How to make this master's data directory; None if it exists.

    Raises: OrchestraError when the master must not start with an empty disk, or could not join.
    """
    if await asyncio.to_thread(has_run, settings.data_dir):
        return None
    if settings.join:
        return await _join(settings, keys)
    if settings.initial_cluster:
        members = {name: (address,) for name, address in settings.initial_cluster.items()}
        made = bootstrap.several_members(members, settings.name, settings.initial_cluster_token)
        if len(members) > 1:
            await _check_new(settings, made, keys)
        return made
    return bootstrap.single_member(
        settings.name, (settings.peer_advertise,) if settings.peer_advertise else ()
    )


def has_run(data_dir: Path) -> bool:
    """Whether a data directory has a member's identity. Blocks. Raises: OrchestraError."""
    disk = SystemDisk()
    try:
        return data_dir.is_dir() and load_identity(disk, data_dir) is not None
    except OSError as error:
        raise _unusable(data_dir, error) from error


def make_data_dir(data_dir: Path) -> None:
    """Blocks. Raises: OrchestraError."""
    try:
        SystemDisk().make_directory(data_dir)
    except OSError as error:
        raise _unusable(data_dir, error) from error


def _unusable(data_dir: Path, error: OSError) -> OrchestraError:
    return OrchestraError(f"{data_dir}: cannot be used as data directory ({error.strerror})")


async def _check_new(settings: MasterSettings, made: Bootstrap, keys: MasterKeys) -> None:
    """Waits until a majority, which includes this master, confirms that it has never run in this cluster.

    A member that lost its disk has forgotten its votes, so with its old id it could let two masters lead.
    Raises: OrchestraError when a master of the list knows this one, or belongs to another cluster.
    """
    others = {name: at for name, at in settings.initial_cluster.items() if name != settings.name}
    needed = len(settings.initial_cluster) // 2 + 1
    backoff = Backoff(*HELLO_MS)
    logged, untrusted = False, set[str]()
    while True:
        answers = await ask_hello(list(others.values()), timeout_seconds=HELLO_SECONDS, tls=keys.dial_tls)
        known = [answer for answer in answers.values() if not isinstance(answer, ApiError)]
        for address, answer in answers.items():
            if not isinstance(answer, ApiError):
                _check_hello(settings, made, address, answer)
            elif isinstance(answer, Unauthorized):
                raise OrchestraError(
                    f"the master at {address} does not let {settings.name} in. "
                    f"If this one has lost its disk, run `orchestra member remove {settings.name}`, "
                    "and start it with --join and the string of `orchestra token create --role master`"
                )
            elif causes.UNTRUSTED in answer.message and address not in untrusted:
                untrusted.add(address)
                log.warning(
                    "a master has another secret: give all the same --token and names", address=address
                )
        if len(known) + 1 >= needed:
            return
        if not logged:
            logged = True
            silent = [name for name, at in others.items() if isinstance(answers[at], ApiError)]
            log.info("waiting for other masters of the initial cluster", silent=",".join(silent))
            notify.ready("waiting for the other masters")
        await asyncio.sleep(backoff.next_ms() / 1000)


def _check_hello(settings: MasterSettings, made: Bootstrap, address: str, answer: pb.HelloResponse) -> None:
    if not answer.cluster:
        return
    name = settings.name
    join = "start it with --join and the API address of another master in place of --initial-cluster"
    members = pb.Membership.FromString(answer.configuration.context).members
    own = next((member for member in members if member.name == name), None)
    if own is not None and own.started and settings.peer_advertise in own.peer_addresses:
        raise OrchestraError(
            f"{settings.data_dir} is empty, but {name} has run in this cluster, and its votes were stored "
            f"there. If the disk is lost, remove the member with: orchestra member remove {name}; then {join}"
        )
    if answer.cluster != made.cluster_id:
        raise OrchestraError(
            f"the master at {address} belongs to another cluster ({answer.cluster}) than --initial-cluster "
            f"describes ({made.cluster_id}): give all masters the same list, or join a running cluster with "
            "--join"
        )
    if own is None or own.id != made.member_id:
        raise OrchestraError(f"{name} has been removed from the cluster: to add it again, {join}")


async def _join(settings: MasterSettings, keys: MasterKeys) -> Bootstrap:
    """Adds this master to a running cluster, as a learner, unless `orchestra member add` has done so."""
    log.info("joining the cluster", masters=",".join(settings.join))
    if not keys.has_keyring:
        await _fetch_keys(settings, keys)
    tls = keys.server_tls
    credentials = Credentials(tls.authorities, tls.certificate, tls.key) if tls else Credentials()
    async with Client(",".join(settings.join), retry_seconds=JOIN_SECONDS, credentials=credentials) as client:
        answer = await _patiently(client, client.members(timeout=JOIN_SECONDS))
        own = _named(answer, settings.name)
        if own is None:
            answer = await _add(client, settings)
            own = _named(answer, settings.name)
    if own is None:
        raise OrchestraError(f"{settings.name} was added to the cluster and removed at once: try again")
    if own.started:
        raise _name_taken(settings)
    if settings.peer_advertise not in own.peer_addresses:
        raise OrchestraError(
            f"{settings.name} was added with the peer address {','.join(own.peer_addresses)}, but listens at "
            f"{settings.peer_advertise}: set --peer-listen (or --advertise) to that address, or remove the "
            "member and add it again"
        )
    log.info("joined the cluster", cluster=answer.cluster, member=own.id, learner=own.learner)
    return Bootstrap(answer.cluster, int(own.id, 16), settings.name, _configuration(answer))


def _name_taken(settings: MasterSettings) -> OrchestraError:
    return OrchestraError(
        f"the cluster already has a master named {settings.name}, and {settings.data_dir} is empty: "
        "choose another --name, or, if the disk of that master is lost, remove it first with: orchestra "
        f"member remove {settings.name}"
    )


async def _fetch_keys(settings: MasterSettings, keys: MasterKeys) -> None:
    """Gets the cluster's keys, by the join string or else by the peer rule."""
    join = settings.join_string
    credentials = Credentials(pinned_authority(join.pin), token=join.token) if join else Credentials()
    async with Client(",".join(settings.join), retry_seconds=JOIN_SECONDS, credentials=credentials) as client:
        try:
            keys.adopt(
                await _patiently(
                    client, client.join_master(settings.name, keys.public_key, timeout=JOIN_SECONDS)
                )
            )
        except NotSupported:
            keys.stay_open()
        except AlreadyExists:
            raise _name_taken(settings) from None
    # At once: the token may be used up.
    await keys.save()


async def _patiently(client: Client, call: Awaitable[T]) -> T:
    """Warns when no master answers for WARN_SECONDS."""
    asking = asyncio.ensure_future(call)
    try:
        await asyncio.wait((asking,), timeout=WARN_SECONDS)
        if not asking.done():
            notify.ready("waiting for a master to join")
            log.warning(
                "no master answers yet: check that these are API addresses of running masters",
                masters=client.target,
                seconds_max=JOIN_SECONDS,
            )
        return await asking
    finally:
        asking.cancel()


async def _add(client: Client, settings: MasterSettings) -> api.MembersResponse:
    """Adds this master. Waits while the cluster has another learner: it may have one at a time."""
    backoff, logged = Backoff(*JOIN_MS), ""
    try:
        async with asyncio.timeout(JOIN_SECONDS):
            while True:
                try:
                    return await client.add_member(settings.name, (settings.peer_advertise,))
                except PreconditionFailed as error:
                    members = (await client.members()).members
                    if not any(member.learner for member in members):
                        raise
                    why: ApiError = error
                except Unavailable as error:
                    # The request may have been applied.
                    why, answer = error, await client.members()
                    if _named(answer, settings.name) is not None:
                        return answer
                if str(why) != logged:
                    logged = str(why)
                    log.info("waiting to join", why=why, seconds_max=JOIN_SECONDS)
                await asyncio.sleep(backoff.next_ms() / 1000)
    except TimeoutError:
        raise OrchestraError(
            f"could not join the cluster within {JOIN_SECONDS:g} s: {logged or 'no master answers'}; "
            "see orchestra member list"
        ) from None


def _named(answer: api.MembersResponse, name: str) -> api.ClusterMember | None:
    return next((member for member in answer.members if member.name == name), None)


def _configuration(answer: api.MembersResponse) -> Configuration:
    infos = [
        MemberInfo(
            int(member.id, 16),
            member.name,
            tuple(member.peer_addresses),
            member.api_address,
            member.etcd_address,
            member.started,
            is_learner=member.learner,
            is_voter=not member.learner,
        )
        for member in answer.members
    ]
    return Configuration(
        voters=frozenset(info.id for info in infos if info.is_voter),
        learners=frozenset(info.id for info in infos if info.is_learner),
        context=encode(infos),
    )
