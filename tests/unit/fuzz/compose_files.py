"""Fuzz targets for the loader of Compose files. Any exception other than ComposeError is a bug."""

from orchestra.features.compose.loading import PASTED_TEXT_LIMITS, MemoryReader, load_project
from orchestra.features.compose.project import ComposeError
from orchestra.features.compose.rendering import render_json, render_yaml
from orchestra.objects.syntax.compose_files import is_compose
from tests.unit.features.compose.loading.projects import EVERY_KEY, PROJECTS

_SEPARATOR = b"\0"
_NAMES = ("compose.yaml", ".env", "compose.override.yaml", "other.yaml")
# The text of each key of the service `web`. A tab stands for four spaces of a nested line's indentation.
_WEB_KEYS = (
    EVERY_KEY.partition("  web:\n")[2].partition("\n  db:")[0].replace("\n      ", "\n  \t").split("\n    ")
)

# Small seeds, so that a change often leaves the rest valid. Most have one key of a service.
PROJECT_FILES = [
    *(f"services:\n  a:\n    build: .\n    {key.strip()}\n".replace("\t", "    ").encode() for key in _WEB_KEYS),
    _SEPARATOR.join((b"services: {a: {image: '${A:-${B?x}}', env_file: [.env, {path: .env, format: raw}]}}", PROJECTS["variables"].files["app.env"] + b"A=1")),
    _SEPARATOR.join((PROJECTS["overrides"].files["docker-compose.yml"], b"", PROJECTS["overrides"].files["docker-compose.override.yml"])),
    _SEPARATOR.join((b"include: [other.yaml]\nservices: {a: {extends: {file: other.yaml, service: b}}}", b"", b"", b"x-a: &a.b {image: b}\nservices: {b: {<<: *a.b}}")),
]  # fmt: skip


def compose_files(data):
    """Loads up to four files, which zero bytes separate."""
    is_compose(data)
    reader = MemoryReader(dict(zip(_NAMES, data.split(_SEPARATOR), strict=False)))
    try:
        project = load_project(reader=reader, environment={}, limits=PASTED_TEXT_LIMITS)
    except ComposeError:
        return
    # Encoding fails for a lone surrogate.
    render_json(project.model).encode()
    render_yaml(project.model).encode()
