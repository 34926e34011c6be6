"""flowcontrol.apiserver.k8s.io/v1 messages."""

from orchestra.pb.flowcontrol_v1_pb2 import *
