from tests.unit.control.controllers.conftest import settings, world  # noqa: F401 - pytest finds them by name
