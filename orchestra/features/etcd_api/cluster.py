"""etcd's Cluster service: lists and changes the members of the store's Raft group.

A member has "peer addresses" for Raft traffic, and an optional `etcd_address` for etcd clients.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.errors import MEMBER_BAD_URLS, MEMBER_NOT_FOUND, EtcdError
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.pb import etcd_cluster_pb2 as pb
from orchestra.store.replication.membership import MemberInfo

# Our members have addresses of the form HOST:PORT, but etcd's clients expect URLs.
_SCHEME: Final = "http"


class EtcdClusterService:
    """Implements the Cluster service.

    Its methods raise EtcdError for a bad request, MembershipRefused if the Raft group rejects a change of its
    members, and the store's errors. As in etcd, the headers of its responses have the revision 0.
    """

    def __init__(self, backend: Backend, headers: HeaderFactory) -> None:
        self._backend = backend
        self._headers = headers

    async def list(self, request: pb.MemberListRequest) -> pb.MemberListResponse:
        if request.linearizable:
            # Wait until this member has applied every write that was acknowledged before this call.
            await self._backend.store.read_barrier()
        return pb.MemberListResponse(header=self._headers.without_revision(), members=self._members())

    async def add(self, request: pb.MemberAddRequest) -> pb.MemberAddResponse:
        """Adds a member without a name. As in etcd, the member sets its name when it starts."""
        addresses = _peer_addresses(request.peerURLs)
        added = await self._backend.add_member(name="", peer_addresses=addresses, learner=request.isLearner)
        return pb.MemberAddResponse(
            header=self._headers.without_revision(), member=_member_message(added), members=self._members()
        )

    async def remove(self, request: pb.MemberRemoveRequest) -> pb.MemberRemoveResponse:
        await self._backend.remove_member(request.ID)
        return pb.MemberRemoveResponse(header=self._headers.without_revision(), members=self._members())

    async def update(self, request: pb.MemberUpdateRequest) -> pb.MemberUpdateResponse:
        existing = next((each for each in self._backend.membership() if each.id == request.ID), None)
        if existing is None:
            raise EtcdError(MEMBER_NOT_FOUND)
        await self._backend.update_member(replace(existing, peer_addresses=_peer_addresses(request.peerURLs)))
        return pb.MemberUpdateResponse(header=self._headers.without_revision(), members=self._members())

    async def promote(self, request: pb.MemberPromoteRequest) -> pb.MemberPromoteResponse:
        await self._backend.promote_member(request.ID)
        return pb.MemberPromoteResponse(header=self._headers.without_revision(), members=self._members())

    def _members(self) -> Sequence[pb.Member]:
        return [
            _member_message(each) for each in sorted(self._backend.membership(), key=lambda each: each.id)
        ]


def _member_message(member: MemberInfo) -> pb.Member:
    return pb.Member(
        ID=member.id,
        # etcd's clients recognize a member that has never started by its empty name.
        name=member.name if member.started else "",
        peerURLs=[f"{_SCHEME}://{address}" for address in member.peer_addresses],
        clientURLs=[f"{_SCHEME}://{member.etcd_address}"] if member.etcd_address else [],
        isLearner=member.is_learner,
    )


def _peer_addresses(urls: Sequence[str]) -> Sequence[str]:
    """Converts peer URLs to sorted HOST:PORT addresses. Raises: EtcdError for an invalid or empty list."""
    addresses = []
    for url in urls:
        try:
            parts = urlsplit(url)
            port = parts.port
        except ValueError as error:
            raise EtcdError(MEMBER_BAD_URLS) from error
        if parts.scheme not in ("http", "https") or not parts.hostname or port is None or parts.path:
            raise EtcdError(MEMBER_BAD_URLS)
        addresses.append(parts.netloc)
    if not addresses:
        raise EtcdError(MEMBER_BAD_URLS)
    return sorted(addresses)
