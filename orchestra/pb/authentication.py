"""authentication.k8s.io/v1 messages."""

from orchestra.pb.authentication_v1_pb2 import *
