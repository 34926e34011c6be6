"""Bundles everything that an ObjectStore needs for custom objects."""

from collections.abc import Callable

from orchestra.objects.kinds.registry import Registry
from orchestra.store.objects.custom.conversion import Converter
from orchestra.store.objects.custom.reading import CustomReader
from orchestra.store.objects.custom.writing import CustomWriter
from orchestra.store.objects.encoding import ObjectDecoder
from orchestra.store.objects.extension_client import ExtensionClient
from orchestra.store.objects.writes.chain import FieldManagers


class CustomObjects:
    """The version converter for custom objects, and the reader and the writer that use it.

    `new_uid` generates the uid of each ConversionReview.
    """

    def __init__(
        self,
        kinds: Registry,
        decoder: ObjectDecoder,
        managers: FieldManagers,
        remote: ExtensionClient,
        new_uid: Callable[[], str],
    ) -> None:
        self.converter = Converter(remote, new_uid)
        self.reader = CustomReader(self.converter, decoder)
        self.writer = CustomWriter(kinds, self.converter, managers)
