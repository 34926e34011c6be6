"""The protobuf messages of core/v1, except PersistentVolumes and their claims, which are in `pb.storage`.

They are defined in the generated modules `core_v1_*_pb2`, which are imported only when a message is needed.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orchestra.pb.core_v1_cluster_pb2 import *
    from orchestra.pb.core_v1_config_pb2 import *
    from orchestra.pb.core_v1_container_pb2 import *
    from orchestra.pb.core_v1_node_pb2 import *
    from orchestra.pb.core_v1_pod_pb2 import *
    from orchestra.pb.core_v1_quota_pb2 import *
    from orchestra.pb.core_v1_refs_pb2 import *
    from orchestra.pb.core_v1_service_pb2 import *
    from orchestra.pb.core_v1_volume_pb2 import *
    from orchestra.pb.core_v1_workload_pb2 import *
else:
    # `__getattr__` imports the modules `core_v1_NAME_pb2` in this order, until one has the wanted message.
    _FILES = (
        "refs",
        "container",
        "volume",
        "pod",
        "config",
        "service",
        "node",
        "cluster",
        "workload",
        "quota",
    )

    def __getattr__(name: str) -> Any:
        from importlib import import_module

        # Tools probe for names such as `__path__`, which must not import everything.
        if not name.startswith("_"):
            for file in _FILES:
                message = getattr(import_module(f"orchestra.pb.core_v1_{file}_pb2"), name, None)
                if message is not None:
                    globals()[name] = message
                    return message
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
