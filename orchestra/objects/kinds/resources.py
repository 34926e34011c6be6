"""The resources through which the API serves a kind, one for each API group and version.

Most kinds have one resource, whose version is also the stored one. A view is a further resource for the same
objects, with its own protobuf message and conversions: `events.k8s.io/v1` shows the Events of the core group,
and `autoscaling/v1` the HorizontalPodAutoscalers of `autoscaling/v2`. A custom kind has a resource for each
of its versions, which is a subclass of `Resource` in `orchestra.objects.custom`.
"""

from collections.abc import Mapping
from functools import cache, cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar

from orchestra.objects.kinds import EVENT, HORIZONTAL_POD_AUTOSCALER, KINDS, ApiObject, Kind, ObjectT

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from orchestra.base.errors import Violation


_StoredT = TypeVar("_StoredT", bound=ApiObject)
_ServedT = TypeVar("_ServedT", bound=ApiObject)


class View(Generic[_StoredT, _ServedT]):
    """The conversions between a stored kind and a view of it. A conversion returns a new object."""

    message: type[_ServedT]
    # The descriptions for `explain` and OpenAPI, by message name and field name.
    docs: ClassVar[Mapping[str, Mapping[str, str]]] = {}

    def from_stored(self, obj: _StoredT) -> _ServedT:
        """Converts a stored object to the view's version."""
        raise NotImplementedError

    def to_stored(self, obj: _ServedT) -> _StoredT:
        """Converts an object of the view's version to the stored version."""
        raise NotImplementedError

    def stored_selector(self, text: str) -> str:
        """Translates the paths in a field selector from the view's field names to the stored kind's."""
        return text

    def violations(self, new: _StoredT, old: _StoredT | None) -> "list[Violation]":
        """Checks the rules that apply only to writes through the view. Both objects are as stored."""
        return []


class Resource:
    """A stored kind as it is served in one version of one API group.

    `view` is None if the kind is served as it is stored. Otherwise it is a View, or the name of its module in
    `orchestra.objects.views`, which is imported at first use.
    """

    # The deprecation warning that every request for this resource gets, or "".
    warning = ""
    # Identifies a custom version in the keys of caches, and is 0 for a built-in resource. A changed
    # CustomResourceDefinition gets new numbers, so results cached for the old definition are not reused.
    serial = 0
    # A custom kind's `selectableFields`: what field selectors support besides the name and the namespace.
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
        # The name used in errors, such as `deployments.apps`, or `pods` in the core group.
        self.resource = f"{self.plural}.{self.group}" if self.group else self.plural
        self.namespaced = stored.namespaced
        self.short_names = short_names or stored.short_names
        self.categories = categories or stored.categories
        self.verbs = stored.verbs
        # Whether the kind has the subresource scale.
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
        """The class of the objects in this API version."""
        return self.stored.message if self.view is None else self.view.message

    @property
    def has_status(self) -> bool:
        """Whether the resource has the subresource status."""
        return self.stored.has_status

    @property
    def is_slow_to_load(self) -> bool:
        """Whether this is a custom version with a large OpenAPI schema that has not been compiled yet.

        The next decode or write compiles it, so callers run that in a thread, off the event loop.
        """
        return False

    def set_type_fields(self, obj: ObjectT) -> ObjectT:
        """Fills in the type information of a freshly decoded object, in place, and returns the object.

        For a built-in kind the protobuf class tells the type, so nothing is done. All custom kinds share one
        class, so their resources set its fields `apiVersion`, `kind`, `plural` and `namespaced`.
        """
        return obj

    def check_applied(self, obj: ApiObject, config: Mapping[str, object], subresource: str) -> None:
        """Raises Invalid if the manifest of a server-side apply has a null that the schema forbids.

        `config` is the manifest, and `obj` the result of applying it. Only custom resources check this.
        """

    def from_stored(self, obj: ApiObject) -> ApiObject:
        """Converts a stored object to this version. Returns `obj` itself unless this is a view."""
        return obj if self.view is None else self.view.from_stored(obj)

    def to_stored(self, obj: ApiObject) -> ApiObject:
        """Converts an object of this version to the stored one. Returns `obj` unless this is a view."""
        return obj if self.view is None else self.view.to_stored(obj)

    def stored_selector(self, text: str) -> str:
        """Translates the paths in a field selector from this resource's field names to the stored kind's.

        Raises: BadRequest if it is malformed, or names a field that the view does not have.
        """
        return text if self.view is None else self.view.stored_selector(text)


VIEWS = (
    Resource(EVENT, "events.k8s.io/v1", view="events"),
    Resource(HORIZONTAL_POD_AUTOSCALER, "autoscaling/v1", view="autoscaling_v1"),
)


def view_for(api_version: str, kind: str) -> Resource | None:
    """Returns the built-in view with this apiVersion and kind, or None."""
    return next(
        (resource for resource in VIEWS if (resource.api_version, resource.kind) == (api_version, kind)), None
    )


def view_of_message(message: "type[Message]") -> Resource | None:
    """Returns the built-in view whose objects have this class, or None."""
    return next(
        (
            resource
            for resource in VIEWS
            if resource.kind == message.DESCRIPTOR.name and resource.message is message
        ),
        None,
    )


def view_named(word: str) -> Resource | None:
    """Returns the built-in view with a name like `hpa.v1.autoscaling` or `events.events.k8s.io`, or None."""
    name, _, qualifier = word.lower().partition(".")
    for resource in VIEWS:
        # `events.events.k8s.io` names the view, since the stored Events are in the core group. But
        # `hpa.autoscaling` names the stored kind, which is in that group too.
        is_own_group = qualifier == resource.group != resource.stored.group
        if name in (resource.plural, resource.singular, *resource.short_names) and (
            is_own_group or qualifier == f"{resource.version}.{resource.group}"
        ):
            return resource
    return None


@cache
def built_in() -> tuple[Resource, ...]:
    """Returns every resource of the built-in kinds, including the views."""
    return (*map(Resource, KINDS), *VIEWS)
