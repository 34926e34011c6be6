"""apiregistration.k8s.io/v1 messages."""

from orchestra.pb.apiregistration_v1_pb2 import *
