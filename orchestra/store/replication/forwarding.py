"""Forwards proposals to the leader, and takes those of other members while this one leads."""

from collections.abc import Callable, Sequence

from orchestra.base.log import get_logger
from orchestra.store.mvcc.commands import check_known
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotLeader, TooManyPending
from orchestra.store.raft.model import Role
from orchestra.store.replication.network.messages import PeerMessage, Propose, ProposeRefused
from orchestra.store.replication.requests.proposals import Proposals, TakenSequences, stamped

# The leader appends up to this many batches at once: they share one sync.
_BATCHES = 4

log = get_logger("cluster.forwarding")


class Forwarding:
    """Called by the driver only."""

    def __init__(
        self,
        core: RaftCore,
        proposals: Proposals,
        send: Callable[[Sequence[PeerMessage]], None],
        applied_term: Callable[[], int],
    ) -> None:
        """Creates the forwarder. `applied_term` returns the term of the last applied entry."""
        self._core = core
        self._applied_term = applied_term
        self._proposals = proposals
        self._send = send
        self._taken = TakenSequences()

    def send(self) -> None:
        """Appends unsent proposals to this leader's log, or sends them to the leader. Without one
        they wait.
        """
        core = self._core
        proposals = self._proposals
        if core.role is Role.LEADER:
            for _ in range(_BATCHES):
                batch = proposals.take()
                if not batch:
                    return
                try:
                    core.propose([proposal.entry for proposal in batch])
                except (NotLeader, TooManyPending):
                    proposals.give_back(batch)
                    return
                term = core.term
                for proposal in batch:
                    proposal.term = term
        elif core.leader and self._applied_term() == core.term:
            # A member that is behind does not send: a snapshot would hide what became of its proposals.
            while batch := proposals.take():
                self._send((proposals.propose(batch, core.leader, core.term),))

    def resend(self, older_than: float) -> None:
        """Sends proposals to the leader again that were sent before a time and are not applied yet."""
        core = self._core
        proposals = self._proposals
        if core.role is Role.LEADER or not core.leader:
            return
        oldest = proposals.oldest_sent_at()
        if oldest is not None and oldest <= older_than:
            for batch in proposals.to_resend(core.term, older_than):
                self._send((proposals.propose(batch, core.leader, core.term),))

    def take(self, propose: Propose) -> None:
        """Appends another member's proposals, each once.

        No answer if this member does not lead that term: the first entry of a later term tells the sender.
        """
        core = self._core
        if core.role is not Role.LEADER or core.term != propose.term:
            return
        self._taken.begin(core.term)
        new = [at for at in self._taken.new(propose) if self._is_known(propose, at)]
        if not new:
            return
        try:
            core.propose([stamped(propose.frm, propose.sequences[at]) + propose.commands[at] for at in new])
        except NotLeader:
            return
        except TooManyPending:
            sequences = [propose.sequences[at] for at in new]
            self._send((ProposeRefused(core.node, propose.frm, core.term, sequences, busy=True),))
        else:
            self._taken.took(propose, new)

    def _is_known(self, propose: Propose, at: int) -> bool:
        """Whether this version can apply a command.

        An unknown one in the log would stop every member of this version for good. So the proposal of a newer
        member times out, until that member leads.
        """
        try:
            check_known(propose.commands[at])
        except ValueError as error:
            log.error("dropped a command of a newer version", member=f"{propose.frm:x}", why=error)
            return False
        return True
