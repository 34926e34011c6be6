from tests.unit.store.conftest import clock, objects, store  # noqa: F401 - pytest finds them by name
