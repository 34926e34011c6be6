"""The protobuf message classes of the API group coordination.k8s.io/v1, such as Lease."""

from orchestra.pb.coordination_v1_pb2 import *
