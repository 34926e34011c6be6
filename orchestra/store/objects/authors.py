"""Who makes a write, as webhooks and admission policies see it.

A write at a door has its caller. Orchestra's own writes have the author of their task, with the name that the
same component has in Kubernetes, because policies and webhooks test for those names.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.kinds import Kind

NODES: Final = "system:nodes"
_AUTHENTICATED: Final = "system:authenticated"


def _drop(key: str, value: str, quoted: Kind | None) -> None:
    """Orchestra's own writes have no record in the audit log."""


@dataclass(frozen=True, slots=True)
class Author:
    """The user of a write, and how the write is reviewed."""

    name: str
    groups: tuple[str, ...] = (_AUTHENTICATED,)
    uid: str = ""
    extra: Mapping[str, Sequence[str]] | None = None
    # Adds an annotation to the audit log: its key, its value, and the kind of the object that it quotes.
    annotate: Callable[[str, str, Kind | None], None] = _drop
    # Returns how long the caller still waits, None if it has no deadline.
    seconds_left: Callable[[], float | None] = lambda: None
    # No webhook and no policy sees the write. docs/webhooks.md lists these writes.
    is_exempt: bool = False
    # Its updates of a whole object are shown as updates of this subresource.
    subresource: str = ""
    # If set, webhooks have this many seconds together, and one that fails is ignored.
    patience: float | None = None
    # The write is inside this context while it waits for a webhook.
    waiting: Callable[[], AbstractContextManager[object]] = nullcontext


API_SERVER: Final = Author("system:apiserver", (_AUTHENTICATED, "system:masters"))
EXEMPT: Final = Author(API_SERVER.name, API_SERVER.groups, is_exempt=True)
SCHEDULER: Final = Author("system:kube-scheduler")
CONTROLLER_MANAGER: Final = Author("system:kube-controller-manager")

# The author of Orchestra's own writes in this task, and in the tasks that it starts.
AUTHOR: Final[ContextVar[Author]] = ContextVar("author", default=API_SERVER)


def controller(account: str) -> Author:
    """A controller, by the name of its ServiceAccount in Kubernetes, such as `replicaset-controller`."""
    groups = ("system:serviceaccounts", "system:serviceaccounts:kube-system", _AUTHENTICATED)
    return Author(f"system:serviceaccount:kube-system:{account}", groups)


def node(name: str) -> Author:
    """The agent of a node."""
    return Author(f"system:node:{name}", (NODES, _AUTHENTICATED))


@contextmanager
def writing_as(author: Author) -> Iterator[None]:
    """Makes `author` the author of Orchestra's own writes inside this context."""
    token = AUTHOR.set(author)
    try:
        yield
    finally:
        AUTHOR.reset(token)
