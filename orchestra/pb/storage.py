"""The protobuf messages of storage.k8s.io/v1, and core/v1's PersistentVolume and PersistentVolumeClaim.

The messages of storage.k8s.io are imported at their first use, because a node without CSI drivers needs none.
"""

from typing import TYPE_CHECKING, Any

from orchestra.pb.core_v1_storage_pb2 import *

if TYPE_CHECKING:
    from orchestra.pb.storage_v1_csi_pb2 import *
    from orchestra.pb.storage_v1_pb2 import *
else:

    def _load() -> None:
        from orchestra.pb import storage_v1_csi_pb2, storage_v1_pb2

        for module in (storage_v1_csi_pb2, storage_v1_pb2):
            globals().update({key: value for key, value in vars(module).items() if key[0] != "_"})

    def __dir__() -> list[str]:
        _load()
        return list(globals())

    def __getattr__(name: str) -> Any:
        # Tools probe for names such as `__path__`, which must import nothing. `import *` asks for `__all__`.
        if name == "__all__" or not name.startswith("_"):
            _load()
        if name in globals():
            return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
