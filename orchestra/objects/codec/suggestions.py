"""Suggests fields for one that does not exist."""

from orchestra.objects.codec.schema import Field, Schema

DEPTH_MAX = 3


def unknown_field(schema: Schema, key: str) -> str:
    """The message for an unknown field; suggests a similar name, or the place where the field belongs."""
    similar = nearest(key, list(schema.by_name))
    if similar is not None:
        return f'unknown field, did you mean "{similar}"?'
    path = _nested_path(schema, key)
    if path is not None:
        return f'unknown field here, did you mean "{path}"?'
    return "unknown field"


def nearest(word: str, known: list[str]) -> str | None:
    """The known word that equals the given one but for case, or else the most similar one."""
    from difflib import get_close_matches

    lowered = {name.lower(): name for name in known}
    word = word[:64].lower()
    if word in lowered:
        return lowered[word]
    close = get_close_matches(word, lowered, n=1, cutoff=0.7)
    return lowered[close[0]] if close else None


def _nested_path(schema: Schema, key: str) -> str | None:
    """The path of the nearest field of this name below the object; None if there are several or none."""
    level: list[tuple[str, Schema]] = [("", schema)]
    for _ in range(DEPTH_MAX):
        level = [
            (f"{prefix}{_step(field)}.", field.schema)
            for prefix, parent in level
            for field in parent
            if field.schema is not None and field.name != "status"
        ]
        found = [prefix + key for prefix, inner in level if key in inner.by_name]
        if found:
            return found[0] if len(found) == 1 else None
    return None


def _step(field: Field) -> str:
    return f"{field.name}[]" if field.many or field.mapping else field.name
