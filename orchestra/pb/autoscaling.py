"""Re-exports the generated protobuf messages of Kubernetes' API group autoscaling/v1."""

from orchestra.pb.autoscaling_v1_autoscaler_pb2 import *
from orchestra.pb.autoscaling_v1_pb2 import *
