"""The protobuf messages of networking.k8s.io/v1, re-exported from two generated modules.

`networking_v1_pb2` has IPAddress and ServiceCIDR. `networking_v1_traffic_pb2` has the kinds that route and
restrict traffic: Ingress, IngressClass and NetworkPolicy.
"""

from orchestra.pb.networking_v1_pb2 import *
from orchestra.pb.networking_v1_traffic_pb2 import *
