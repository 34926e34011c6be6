"""The protobuf messages of storage.k8s.io/v1, and core/v1's PersistentVolume and PersistentVolumeClaim.

The messages of storage.k8s.io are imported at their first use, because a node without CSI drivers needs none.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orchestra.pb.core_v1_storage_pb2 import *
    from orchestra.pb.storage_v1_csi_pb2 import *
    from orchestra.pb.storage_v1_pb2 import *
else:
    from importlib import import_module as _import_module

    # `__getattr__` imports these modules in this order, until one has the wanted message.
    _MODULES = (
        "orchestra.pb.core_v1_storage_pb2",
        "orchestra.pb.storage_v1_pb2",
        "orchestra.pb.storage_v1_csi_pb2",
    )

    def __dir__() -> list[str]:
        return list({name for module in _MODULES for name in dir(_import_module(module))})

    def __getattr__(name: str) -> Any:
        # `import *` asks for this name.
        if name == "__all__":
            return [each for each in __dir__() if not each.startswith("_")]
        # Tools probe for names such as `__path__`, which must import nothing.
        if not name.startswith("_"):
            for module in _MODULES:
                message = getattr(_import_module(module), name, None)
                if message is not None:
                    globals()[name] = message
                    return message
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
