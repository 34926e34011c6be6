"""The forms in which the API serves a stored kind.

Most kinds are served as they are stored. A view is another form of the same objects, with a message of its
own: `events.k8s.io/v1` shows the Events of the core group, and `autoscaling/v1` the autoscalers of
`autoscaling/v2`.
"""

from collections.abc import Mapping
from functools import cache, cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar

from orchestra.objects.kinds import (
    EVENT,
    HORIZONTAL_POD_AUTOSCALER,
    KINDS,
    ApiObject,
    Kind,
    ObjectT,
)

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from orchestra.base.errors import Violation


_StoredT = TypeVar("_StoredT", bound=ApiObject)
_ServedT = TypeVar("_ServedT", bound=ApiObject)


class View(Generic[_StoredT, _ServedT]):
    """Converts between a stored kind and another form of it. A conversion returns a new object."""

    message: type[_ServedT]
    # What `explain` says of the view's messages and their fields.
    docs: ClassVar[Mapping[str, Mapping[str, str]]] = {}

    def from_stored(self, obj: _StoredT) -> _ServedT:
        """The stored object in the view's form."""
        raise NotImplementedError

    def to_stored(self, obj: _ServedT) -> _StoredT:
        """An object of the view's form as it is stored."""
        raise NotImplementedError

    def stored_selector(self, text: str) -> str:
        """A field selector of the view, with the paths of the stored kind."""
        return text

    def violations(self, new: _StoredT, old: _StoredT | None) -> "list[Violation]":
        """Checks what holds only for writes through the view. Both objects have the stored form."""
        return []


class Resource:
    """One served form of a stored kind: a resource in one version of one API group.

    view: a View, or the name of the module in `orchestra.objects.views` that has it and loads at first use.
    """

    # What every request for this form is told: that it is deprecated.
    warning = ""
    # Tells the form from all that its kind has had before, for caches. A built-in form never changes.
    serial = 0
    # The fields beside the name and the namespace by which a custom kind's objects are selected.
    selectable: tuple[str, ...] = ()

    def __init__(
        self,
        stored: Kind,
        api_version: str = "",
        view: View[Any, Any] | str | None = None,
        *,
        short_names: tuple[str, ...] = (),
        categories: tuple[str, ...] = (),
    ) -> None:
        self.stored = stored
        self.api_version = api_version or stored.api_version
        self.group, _, self.version = self.api_version.rpartition("/")
        self.is_view = view is not None
        self._view = view
        self.kind = stored.kind
        self.list_kind = f"{stored.kind}List"
        self.plural = stored.plural
        self.singular = stored.singular
        # `deployments.apps`, and `pods` for the core group: the name used in errors.
        self.resource = f"{self.plural}.{self.group}" if self.group else self.plural
        self.namespaced = stored.namespaced
        self.short_names = short_names or stored.short_names
        self.categories = categories or stored.categories
        self.verbs = stored.verbs
        self.scalable = stored.scalable

    def __repr__(self) -> str:
        return f"<Resource {self.api_version} {self.plural}>"

    @cached_property
    def view(self) -> View[Any, Any] | None:
        """The conversions of a view, None for a kind that is served as it is stored."""
        if not isinstance(self._view, str):
            return self._view
        found: View[Any, Any] = import_module(f"orchestra.objects.views.{self._view}").VIEW
        return found

    @property
    def message(self) -> type[ApiObject]:
        """The class of the objects in this form."""
        return self.stored.message if self.view is None else self.view.message

    @property
    def has_status(self) -> bool:
        """Whether the form has the subresource status."""
        return self.stored.has_status

    @property
    def is_slow_to_load(self) -> bool:
        """Whether the next object that is decoded or written has a large schema compiled."""
        return False

    def adopt(self, obj: ObjectT) -> ObjectT:
        """Returns a newly decoded `message`, which knows its kind afterwards. Only a custom one does not."""
        return obj

    def check_applied(self, obj: ApiObject, config: Mapping[str, object], subresource: str) -> None:
        """Raises Invalid for what a server-side apply may not have put into an object, and an update may."""

    def from_stored(self, obj: ApiObject) -> ApiObject:
        """A stored object in this form; `obj` itself unless this is a view."""
        return obj if self.view is None else self.view.from_stored(obj)

    def to_stored(self, obj: ApiObject) -> ApiObject:
        """An object of this form as it is stored; `obj` itself unless this is a view."""
        return obj if self.view is None else self.view.to_stored(obj)

    def stored_selector(self, text: str) -> str:
        """A field selector of this form, with the paths of the stored kind.

        Raises: BadRequest if it is malformed, or names a field that the view does not have.
        """
        return text if self.view is None else self.view.stored_selector(text)


VIEWS = (
    Resource(EVENT, "events.k8s.io/v1", "events"),
    Resource(HORIZONTAL_POD_AUTOSCALER, "autoscaling/v1", "autoscaling_v1"),
)


def view_for(api_version: str, kind: str) -> Resource | None:
    """The built-in view that a manifest names by apiVersion and kind, None if there is none."""
    return next((one for one in VIEWS if (one.api_version, one.kind) == (api_version, kind)), None)


def view_of_message(message: "type[Message]") -> Resource | None:
    """The built-in view whose objects have this class, None if there is none."""
    return next(
        (one for one in VIEWS if one.kind == message.DESCRIPTOR.name and one.message is message), None
    )


def view_named(word: str) -> Resource | None:
    """The built-in view that a user names, as in `hpa.v1.autoscaling` or `events.events.k8s.io`."""
    name, _, where = word.lower().partition(".")
    for one in VIEWS:
        is_own_group = where == one.group != one.stored.group
        if name in (one.plural, one.singular, *one.short_names) and (
            is_own_group or where == f"{one.version}.{one.group}"
        ):
            return one
    return None


@cache
def built_in() -> tuple[Resource, ...]:
    """Every form of the kinds that each cluster has."""
    return (*map(Resource, KINDS), *VIEWS)
