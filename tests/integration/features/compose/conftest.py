from tests.integration.access.conftest import master  # noqa: F401 - pytest finds it by name
