"""The header that every etcd response has: cluster, member, revision and term."""

from orchestra.api.etcd.backend import Backend
from orchestra.pb import etcd_rpc_pb2 as pb


class Headers:
    """Makes response headers for a member."""

    def __init__(self, backend: Backend) -> None:
        status = backend.status()
        self._backend = backend
        self._store = backend.store
        self.cluster_id = status.cluster
        self.member_id = status.id
        # Every response has its header in the same field.
        self._response = pb.PutResponse(header=self.at(0, 0))
        self._header = self._response.header
        self._encoded = (-1, -1, b"")

    def fill(self, header: pb.ResponseHeader, revision: int) -> None:
        """Fills in a response's header. revision 0: none."""
        header.cluster_id = self.cluster_id
        header.member_id = self.member_id
        header.revision = revision
        header.raft_term = self._backend.term

    def at(self, revision: int, term: int | None = None) -> pb.ResponseHeader:
        """A header at a revision. term None: the current one."""
        return pb.ResponseHeader(
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            revision=revision,
            raft_term=self._backend.term if term is None else term,
        )

    def now(self) -> pb.ResponseHeader:
        """A header at the newest revision applied here."""
        return self.at(self._store.revision)

    def without_revision(self) -> pb.ResponseHeader:
        """A header without a revision, for responses about members."""
        return self.at(0)

    def encoded(self, revision: int) -> bytes:
        """A header at a revision, as the first field of an encoded response. Caches the last one."""
        term = self._backend.term
        known = self._encoded
        if known[0] == revision and known[1] == term:
            return known[2]
        self._header.revision = revision
        if term != known[1]:
            self._header.raft_term = term
        data = self._response.SerializeToString()
        self._encoded = (revision, term, data)
        return data
