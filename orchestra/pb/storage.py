"""storage.k8s.io/v1 messages, and core/v1's PersistentVolumes with their claims."""

from orchestra.pb.core_v1_storage_pb2 import *
from orchestra.pb.storage_v1_csi_pb2 import *
from orchestra.pb.storage_v1_pb2 import *
