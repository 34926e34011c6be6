"""apps/v1 messages. DaemonSet is generated from a .proto file of its own, `apps_v1_daemon.proto`."""

from orchestra.pb.apps_v1_daemon_pb2 import *
from orchestra.pb.apps_v1_pb2 import *
