"""The protobuf messages of resource.k8s.io/v1, the API of dynamic resource allocation."""

from orchestra.pb.resource_v1_pb2 import *
