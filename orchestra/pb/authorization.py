"""authorization.k8s.io/v1 messages."""

from orchestra.pb.authorization_v1_pb2 import *
