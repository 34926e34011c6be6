"""Converts custom objects between the versions of their definition."""

from collections.abc import Sequence

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource


class Converter:
    """Converts for one ObjectStore."""

    async def converted(self, objects: Sequence[ApiObject], form: Resource) -> list[ApiObject]:
        """See `ObjectStore.converted`."""
        return [obj if obj.apiVersion == form.api_version else form.adopt(copy_of(obj)) for obj in objects]
