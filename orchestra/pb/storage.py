"""The protobuf messages of storage.k8s.io/v1, and core/v1's PersistentVolume and PersistentVolumeClaim."""

from orchestra.pb.core_v1_storage_pb2 import *
from orchestra.pb.storage_v1_csi_pb2 import *
from orchestra.pb.storage_v1_pb2 import *
