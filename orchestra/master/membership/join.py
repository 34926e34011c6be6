"""Adds a new master to a running cluster, for `orchestra master --join`.

The new master fetches the cluster's keyring, and adds itself as a Raft learner. `OwnMember.promote` later
makes it a voter. This module is imported only for `--join`, because importing the API client takes time.
"""

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from orchestra.aio import notify
from orchestra.aio.backoff import Backoff
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    NewerFormat,
    NotSupported,
    OrchestraError,
    PreconditionFailed,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.client import Client, Credentials
from orchestra.master.settings import MasterSettings
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.pki.certificates import pinned_authority
from orchestra.store.mvcc.store_format import STORE_FORMAT
from orchestra.store.raft.model import Configuration
from orchestra.store.replication.membership import MemberInfo, encode_membership
from orchestra.store.replication.storage.bootstrap import Bootstrap

log = get_logger("master")

T = TypeVar("T")

# The timeout for reaching the cluster, and for waiting until another learner is promoted.
JOIN_SECONDS = 60.0
# The first and the longest back-off between attempts to add this master.
JOIN_BACKOFF_MS = (200, 2_000)
# A warning is logged after this time without a response.
WARN_SECONDS = 2.0


async def join_cluster(settings: MasterSettings, keys: MasterKeys) -> Bootstrap:
    """Adds this master to a running cluster, as a learner.

    If an administrator has already registered its name with `orchestra member add`, it uses that member.
    Returns the initial state of the master's store: the cluster's id, its own id, and the Raft members.
    """
    log.info("joining the cluster", masters=",".join(settings.join))
    if not keys.has_keyring:
        await _fetch_keys(settings, keys)
    tls = keys.server_tls
    credentials = Credentials(tls.authorities, tls.certificate, tls.key) if tls else Credentials()
    async with Client(",".join(settings.join), retry_seconds=JOIN_SECONDS, credentials=credentials) as client:
        answer = await _warn_if_slow(client, client.members(timeout=JOIN_SECONDS))
        if answer.store_format > STORE_FORMAT:
            raise NewerFormat(f"the cluster at {client.target}", answer.store_format, STORE_FORMAT)
        own = _find_member(answer, settings.name)
        if own is None:
            answer = await _add(client, settings)
            own = _find_member(answer, settings.name)
    if own is None:
        raise OrchestraError(f"{settings.name} was added to the cluster and removed at once: try again")
    if own.started:
        # A member of this name has started before. Raft forbids it to return with an empty disk, because it
        # would have forgotten its votes.
        raise _name_taken(settings)
    if settings.peer_advertise not in own.peer_addresses:
        raise OrchestraError(
            f"{settings.name} was added with the peer address {','.join(own.peer_addresses)}, but listens at "
            f"{settings.peer_advertise}: set --peer-listen (or --advertise) to that address, or remove the "
            "member and add it again"
        )
    log.info("joined the cluster", cluster=answer.cluster, member=own.id, learner=own.learner)
    return Bootstrap(
        cluster_id=answer.cluster,
        member_id=int(own.id, 16),
        name=settings.name,
        configuration=_configuration(answer),
    )


def _name_taken(settings: MasterSettings) -> OrchestraError:
    return OrchestraError(
        f"the cluster already has a master named {settings.name}, and {settings.data_dir} is empty: "
        "choose another --name, or, if the disk of that master is lost, remove it first with: orchestra "
        f"member remove {settings.name}"
    )


async def _fetch_keys(settings: MasterSettings, keys: MasterKeys) -> None:
    """Fetches the keyring and saves it.

    It authenticates with the join string's token, and verifies the other masters' certificates with its
    `pin`.

    Without a join string it sends no credentials, which a master accepts only from a process on its own
    machine that runs as root or as the master's Unix user.
    """
    join_string = settings.join_string
    credentials = (
        Credentials(pinned_authority(join_string.pin), token=join_string.token)
        if join_string
        else Credentials()
    )
    async with Client(",".join(settings.join), retry_seconds=JOIN_SECONDS, credentials=credentials) as client:
        try:
            keys.adopt(
                await _warn_if_slow(
                    client, client.join_master(settings.name, keys.public_key, timeout=JOIN_SECONDS)
                )
            )
        except NotSupported:
            # The cluster is "open": it runs without TLS and authentication, so it has no keys to share.
            keys.reset_to_open()
        except AlreadyExists:
            raise _name_taken(settings) from None
    # Save them at once. The token may be used up, so they could not be fetched again after a crash.
    await keys.save()


async def _warn_if_slow(client: Client, call: Awaitable[T]) -> T:
    """Returns the result of a call, and logs a warning if it takes longer than WARN_SECONDS."""
    task = asyncio.ensure_future(call)
    try:
        await asyncio.wait((task,), timeout=WARN_SECONDS)
        if not task.done():
            # Report to systemd that the start is complete, so that the machine's boot does not wait.
            notify.report_ready(status="waiting for a master to join")
            log.warning(
                "no master answers yet: check that these are API addresses of running masters",
                masters=client.target,
                seconds_max=JOIN_SECONDS,
            )
        return await task
    finally:
        task.cancel()


async def _add(client: Client, settings: MasterSettings) -> api.MembersResponse:
    """Adds this master as a learner. A cluster may have only one learner, so it waits while there is one."""
    backoff = Backoff(*JOIN_BACKOFF_MS)
    logged = ""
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
                    why = error
                    answer = await client.members()
                    if _find_member(answer, settings.name) is not None:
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


def _find_member(answer: api.MembersResponse, name: str) -> api.ClusterMember | None:
    return next((member for member in answer.members if member.name == name), None)


def _configuration(answer: api.MembersResponse) -> Configuration:
    """Converts the API's list of members into a Raft configuration."""
    infos = [
        MemberInfo(
            int(member.id, 16),
            member.name,
            tuple(member.peer_addresses),
            api_address=member.api_address,
            etcd_address=member.etcd_address,
            started=member.started,
            is_learner=member.learner,
            is_voter=not member.learner,
        )
        for member in answer.members
    ]
    return Configuration(
        voters=frozenset(info.id for info in infos if info.is_voter),
        learners=frozenset(info.id for info in infos if info.is_learner),
        # Raft stores the members' names and addresses as opaque bytes.
        context=encode_membership(infos),
    )
