"""events.k8s.io/v1 messages."""

from orchestra.pb.events_v1_pb2 import *
