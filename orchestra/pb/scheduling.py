"""The protobuf messages of the Kubernetes API scheduling.k8s.io/v1, such as PriorityClass."""

from orchestra.pb.scheduling_v1_pb2 import *
