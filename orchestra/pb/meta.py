"""meta/v1 messages, and value types such as Quantity and IntOrString."""

from orchestra.pb.meta_v1_pb2 import *
