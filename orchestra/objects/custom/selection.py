"""Field selectors on custom objects, which may use the `selectableFields` of the requested API version.

Requirements on the metadata can be checked on the stored object. Those on the content are checked after the
object has been converted to the requested version.
"""

from typing import TYPE_CHECKING, Any

from orchestra.base.errors import BadRequest
from orchestra.objects.codec.content import content_of
from orchestra.objects.custom.columns import format_cell_value
from orchestra.objects.custom.version import CustomVersion
from orchestra.objects.field_selectors import FieldSelector

if TYPE_CHECKING:
    from orchestra.pb import custom


def split(
    version: CustomVersion, selector: FieldSelector | None
) -> tuple[FieldSelector | None, FieldSelector]:
    """Splits a selector into its requirements on the metadata and on the content.

    Raises: BadRequest for a field that is not selectable.
    """
    if selector is None:
        return None, FieldSelector()
    on_metadata = tuple(
        requirement for requirement in selector.requirements if requirement.path.startswith("metadata.")
    )
    on_content = [
        requirement for requirement in selector.requirements if not requirement.path.startswith("metadata.")
    ]
    for requirement in on_content:
        if requirement.path not in version.selectable:
            raise BadRequest(f"field label not supported: {requirement.path[:200]}")
    return FieldSelector(on_metadata), FieldSelector(tuple(on_content))


def matches_content(obj: "custom.CustomObject", selector: FieldSelector) -> bool:
    """Whether the content of an object, already in the requested version, meets all requirements."""
    content = content_of(obj)
    # A missing field is compared as "".
    equalities, excluded = selector.grouped
    if any(
        format_cell_value(_value_at(content, requirement.path)) != requirement.value
        for requirement in equalities
    ):
        return False
    return all(format_cell_value(_value_at(content, path)) not in values for path, values in excluded.items())


def _value_at(value: Any, path: str) -> Any:
    for step in path.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return value
