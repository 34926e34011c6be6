"""admissionregistration.k8s.io/v1 messages."""

from orchestra.pb.admissionregistration_v1_pb2 import *
