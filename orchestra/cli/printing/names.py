"""Names of objects and kinds, as kubectl prints them."""

from orchestra.objects.kinds import ApiObject, Kind, kind_of


def typed_name(kind: Kind, name: str) -> str:
    """Returns a name with its kind, such as `pod/web` or `deployment.apps/web`."""
    return f"{qualified_kind(kind)}/{name}"


def qualified_kind(kind: Kind) -> str:
    """Returns a kind's name with its API group, such as `pod` or `deployment.apps`."""
    return f"{kind.singular}.{kind.group}" if kind.group else kind.singular


def object_name(obj: ApiObject) -> str:
    """Returns an object's name with its kind, such as `deployment.apps/web`."""
    return typed_name(kind_of(obj), obj.metadata.name)
