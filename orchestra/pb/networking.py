"""networking.k8s.io/v1 messages.

`networking_v1_pb2` has IPAddress and ServiceCIDR. `networking_v1_traffic_pb2` has Ingress, IngressClass and
NetworkPolicy.
"""

from orchestra.pb.networking_v1_pb2 import *
from orchestra.pb.networking_v1_traffic_pb2 import *
