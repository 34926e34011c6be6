"""Finds the "did you mean" suggestions for misspelt or misplaced names, such as the fields of a manifest."""

from orchestra.objects.codec.schema import Field, Schema

# How many levels below an object are searched for a misplaced field.
DEPTH_MAX = 3


def unknown_field(schema: Schema, key: str) -> str:
    """Returns the message for an unknown field, with a similar name or the place where the field belongs."""
    similar = nearest(key, list(schema.by_name))
    if similar is not None:
        return f'unknown field, did you mean "{similar}"?'
    path = _nested_path(schema, key)
    if path is not None:
        return f'unknown field here, did you mean "{path}"?'
    return "unknown field"


def nearest(word: str, known: list[str]) -> str | None:
    """Returns the known word that equals `word` except for case, else the most similar one, else None."""
    from difflib import get_close_matches

    lowered = {name.lower(): name for name in known}
    # Shortening the word bounds the cost of the comparison.
    word = word[:64].lower()
    if word in lowered:
        return lowered[word]
    close = get_close_matches(word, lowered, n=1, cutoff=0.7)
    return lowered[close[0]] if close else None


def _nested_path(schema: Schema, key: str) -> str | None:
    """Returns the path of the shallowest nested field named `key`, or None if there are several or none.

    It does not search below `status`, which users do not write.
    """
    level: list[tuple[str, Schema]] = [("", schema)]
    for _ in range(DEPTH_MAX):
        level = [
            (f"{prefix}{_path_segment(field)}.", field.schema)
            for prefix, parent in level
            for field in parent
            if field.schema is not None and field.name != "status"
        ]
        found = [prefix + key for prefix, inner in level if key in inner.by_name]
        if found:
            return found[0] if len(found) == 1 else None
    return None


def _path_segment(field: Field) -> str:
    return f"{field.name}[]" if field.is_list or field.is_map else field.name
