"""Field selectors of custom objects, which may name the `selectableFields` of the requested version."""

from typing import TYPE_CHECKING, Any

from orchestra.base.errors import BadRequest
from orchestra.objects.codec.content import content_of
from orchestra.objects.custom.columns import text_of
from orchestra.objects.custom.version import Version
from orchestra.objects.field_selectors import FieldSelector

if TYPE_CHECKING:
    from orchestra.pb import custom


def split(form: Version, selector: FieldSelector | None) -> tuple[FieldSelector | None, FieldSelector]:
    """What a selector requires of the metadata, and what of the content. Raises: BadRequest."""
    if selector is None:
        return None, FieldSelector()
    of_metadata = tuple(one for one in selector.requirements if one.path.startswith("metadata."))
    of_content = [one for one in selector.requirements if not one.path.startswith("metadata.")]
    for one in of_content:
        if one.path not in form.selectable:
            raise BadRequest(f"field label not supported: {one.path[:200]}")
    return FieldSelector(of_metadata), FieldSelector(tuple(of_content))


def meets(obj: "custom.CustomObject", selector: FieldSelector) -> bool:
    """Whether the content of an object, in the version that is asked for, meets all requirements."""
    content = content_of(obj)
    equalities, excluded = selector.grouped
    if any(text_of(_at(content, one.path)) != one.value for one in equalities):
        return False
    return all(text_of(_at(content, path)) not in values for path, values in excluded.items())


def _at(value: Any, path: str) -> Any:
    for step in path.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return value
