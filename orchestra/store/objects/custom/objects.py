"""All that one ObjectStore needs for custom objects, in one piece that it can load late."""

from collections.abc import Callable

from orchestra.objects.kinds.registry import Registry
from orchestra.store.objects.custom.conversion import Converter
from orchestra.store.objects.custom.reading import CustomReader
from orchestra.store.objects.custom.writing import CustomWriter
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.extension_client import Remote
from orchestra.store.objects.writes.chain import Managers


class CustomObjects:
    """A converter, and the reader and the writer that use it."""

    def __init__(
        self,
        kinds: Registry,
        decoder: Decoder,
        managers: Managers,
        remote: Remote,
        new_uid: Callable[[], str],
    ) -> None:
        self.converter = Converter(remote, new_uid)
        self.reader = CustomReader(self.converter, decoder)
        self.writer = CustomWriter(kinds, self.converter, managers)
