"""The message of custom objects."""

from orchestra.pb.custom_v1_pb2 import *
