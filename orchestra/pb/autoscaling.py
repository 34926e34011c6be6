"""autoscaling/v1 messages."""

from orchestra.pb.autoscaling_v1_autoscaler_pb2 import *
from orchestra.pb.autoscaling_v1_pb2 import *
