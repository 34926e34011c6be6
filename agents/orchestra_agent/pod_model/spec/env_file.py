"""Reads environment files that an init container has written, for fileKeyRef.

    # a comment
    ADDRESS='10.0.0.1'
    NOTE='may have
    several lines'
    PLAIN=up to the end of the line

Source: Kubernetes, "Define Environment Variable Values Using An Init Container".
"""


def env_file_value(text: str, key: str) -> str | None:
    """The last value of a key, or None."""
    found: str | None = None
    at = 0
    while at < len(text):
        end = text.find("\n", at)
        end = len(text) if end < 0 else end
        name, given, value = text[at:end].strip().partition("=")
        if given and not name.startswith("#"):
            if value.startswith("'"):
                opening = text.index("='", at) + 1
                closing = text.find("'", opening + 1)
                closing = len(text) if closing < 0 else closing
                value = text[opening + 1 : closing]
                end = max(end, closing)
                end = text.find("\n", end)
                end = len(text) if end < 0 else end
            if name == key:
                found = value
        at = end + 1
    return found
