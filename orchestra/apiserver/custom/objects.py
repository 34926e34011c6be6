"""Bundles everything that an ObjectStore needs for custom objects."""

from collections.abc import Callable

from orchestra.apiserver.custom.conversion import Converter
from orchestra.apiserver.custom.reading import CustomReader
from orchestra.apiserver.custom.writing import CustomWriter
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.extension_client import ExtensionClient
from orchestra.apiserver.writes.chain import FieldManagers
from orchestra.objects.kinds.registry import Registry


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
