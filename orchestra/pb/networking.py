"""networking.k8s.io/v1 messages."""

from orchestra.pb.networking_v1_pb2 import *
from orchestra.pb.networking_v1_traffic_pb2 import *
