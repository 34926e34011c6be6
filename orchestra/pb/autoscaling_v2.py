"""autoscaling/v2 messages."""

from orchestra.pb.autoscaling_v2_pb2 import *
