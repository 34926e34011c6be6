"""The fixtures of the first tier's tests of building serve here too."""

from tests.unit.features.registry.conftest import place, said  # noqa: F401 - pytest finds them by name
