"""The author of a write: the user identity that admission webhooks and admission policies see.

The author of an API request is the authenticated caller. Orchestra's own components (controllers, the
scheduler, the hub) call the object store directly, and declare their identity in the context variable
`AUTHOR`. They use the user names that the same components have in Kubernetes, because policies and webhooks
test for those names.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from orchestra.objects.kinds import Kind

NODES_GROUP: Final = "system:nodes"
_AUTHENTICATED: Final = "system:authenticated"


def _discard_annotation(key: str, value: str, quoted: Kind | None) -> None:
    """The default for `Author.annotate`. It does nothing, because Orchestra's own writes are not audited."""


@dataclass(frozen=True, slots=True)
class Author:
    """The user who makes a write, and the settings for reviewing it with webhooks and policies."""

    name: str
    groups: tuple[str, ...] = (_AUTHENTICATED,)
    uid: str = ""
    extra: Mapping[str, Sequence[str]] | None = None
    # `annotate(key, value, quoted)` adds an annotation to the request's audit event. `quoted` is the kind of
    # the object that `value` may quote from, such as Secret, or None. To avoid a leak, an annotation that
    # quotes an object is added only if the audit log also records the bodies of objects of that kind.
    annotate: Callable[[str, str, Kind | None], None] = _discard_annotation
    # Returns the time until the caller's deadline, or None if it has none. It shortens a webhook's timeout.
    seconds_left: Callable[[], float | None] = lambda: None
    # Whether the writes bypass all webhooks and policies. docs/how-to/webhooks.md lists the exempt writes.
    is_exempt: bool = False
    # If set, webhooks and policies see this author's updates of a whole object as updates of this
    # subresource. A controller sets it for a write that Kubernetes' controller makes through a subresource.
    subresource: str = ""
    # If set, the total time for all webhooks of one write. A webhook that fails is then ignored, regardless
    # of its failurePolicy. It is set while a node registers, because a webhook's pod may run on that very
    # node and be unreachable until then.
    webhook_budget_seconds: float | None = None
    # The store wraps each wait for a webhook in `with author.waiting():`. This tells a controller that one of
    # its workers is blocked, so that it can start an extra worker.
    waiting: Callable[[], AbstractContextManager[object]] = nullcontext


API_SERVER: Final = Author("system:apiserver", (_AUTHENTICATED, "system:masters"))
EXEMPT: Final = Author(API_SERVER.name, API_SERVER.groups, is_exempt=True)
SCHEDULER: Final = Author("system:kube-scheduler")
CONTROLLER_MANAGER: Final = Author("system:kube-controller-manager")

# The author of Orchestra's own writes in this task, and in the tasks that it starts.
AUTHOR: Final[ContextVar[Author]] = ContextVar("author", default=API_SERVER)


def controller_author(account: str) -> Author:
    """Returns a controller's identity, given its ServiceAccount in Kubernetes (`replicaset-controller`)."""
    groups = ("system:serviceaccounts", "system:serviceaccounts:kube-system", _AUTHENTICATED)
    return Author(f"system:serviceaccount:kube-system:{account}", groups)


def node_author(name: str) -> Author:
    """Returns the identity of an agent, which is the identity of a kubelet in Kubernetes."""
    return Author(f"system:node:{name}", (NODES_GROUP, _AUTHENTICATED))


@contextmanager
def writing_as(author: Author) -> Iterator[None]:
    """Makes `author` the author of Orchestra's own writes inside this context."""
    token = AUTHOR.set(author)
    try:
        yield
    finally:
        AUTHOR.reset(token)
