"""rbac.authorization.k8s.io/v1 messages."""

from orchestra.pb.rbac_v1_pb2 import *
