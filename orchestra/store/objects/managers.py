"""The chain's step that records who manages which field."""

from orchestra.store.objects.admission.contract import Request


def record_managers(request: Request) -> None:
    """Sets the managed fields of `request.obj`, which has its defaults and nothing yet of admission."""
    if request.old is None:
        request.obj.metadata.ClearField("managedFields")
