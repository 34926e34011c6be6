"""Builds the header of the responses of etcd's API: the cluster's and member's IDs, revision and term."""

from orchestra.features.etcd_api.backend import Backend
from orchestra.pb import etcd_rpc_pb2 as pb


class HeaderFactory:
    def __init__(self, backend: Backend) -> None:
        status = backend.status()
        self._backend = backend
        self._store = backend.store
        self.cluster_id = status.cluster
        self.member_id = status.id
        # A message that is reused to encode headers. Any response type would do, because all of them have
        # their header in field 1.
        self._response = pb.PutResponse(header=self.at_revision(revision=0, term=0))
        # This is a reference into `_response`, so assigning to its fields changes that message.
        self._header = self._response.header
        # The cache of `encoded`: the revision, the term and the result of its last call.
        self._encoded = (-1, -1, b"")

    def fill(self, header: pb.ResponseHeader, revision: int) -> None:
        header.cluster_id = self.cluster_id
        header.member_id = self.member_id
        header.revision = revision
        header.raft_term = self._backend.term

    def at_revision(self, revision: int, term: int | None = None) -> pb.ResponseHeader:
        """Returns a header with the given revision. The term defaults to the current Raft term."""
        return pb.ResponseHeader(
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            revision=revision,
            raft_term=self._backend.term if term is None else term,
        )

    def at_current_revision(self) -> pb.ResponseHeader:
        """Returns a header with the newest revision that this member has applied."""
        return self.at_revision(self._store.revision)

    def without_revision(self) -> pb.ResponseHeader:
        """Returns a header with revision 0, which etcd sends in some responses, such as MemberList's."""
        return self.at_revision(0)

    def encoded(self, revision: int) -> bytes:
        """Returns a serialized response that has only a header. The last result is cached.

        The caller can append the bytes of the response's other fields, as protobuf's wire format allows.
        """
        term = self._backend.term
        cached_revision, cached_term, cached_data = self._encoded
        if cached_revision == revision and cached_term == term:
            return cached_data
        self._header.revision = revision
        if term != cached_term:
            self._header.raft_term = term
        data = self._response.SerializeToString()
        self._encoded = (revision, term, data)
        return data
