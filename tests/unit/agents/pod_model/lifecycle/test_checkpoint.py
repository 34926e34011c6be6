"""The stored form of checkpoints, which other releases of the agent write and read."""

import json

from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan

# A pod with the container "a", which has a readiness probe. No field has its default value.
STORED = """{
  "version": 2,
  "pod": "EgkSBwoBYVoCMAM=",
  "machine": {
    "stage": {"Stage": "stopping"}, "begun_ns": 1, "begun_monotonic_ns": 2, "deleted": true, "grace_ns": 3,
    "stop_at_ns": 4, "failed": {"tuple": ["Evicted", "no memory"]}, "opening_message": "no volume",
    "again_at_ns": 5, "resize": {"tuple": ["PodResizePending", "Deferred", "no room"]},
    "resize_generation": 6, "resize_error": "busy", "pod_limits": {"tuple": [7, 8, 9]},
    "addresses": {"tuple": ["10.0.0.2"]}, "was_selected": true, "in_host_namespace": true,
    "replaces_sandbox": true, "predates_pod_network": true
  },
  "ports": {"a": [["http", 80, 8080, "TCP", "10.0.0.2", true]]},
  "containers": {"a": {
    "allocated": {"tuple": [{"tuple": ["limits", "cpu", "2"]}]}, "anew": true, "applied": {"tuple": []},
    "attempt_ns": 10, "backoff_ns": 11, "config_refused": true,
    "current": {"Termination": [1, 0, "Error", "", 12, 13, 2]}, "image": "web",
    "image_ids": {"tuple": [{"tuple": ["", "web@sha256:0"]}]}, "image_signal": 3, "initialized": true,
    "last": {"Termination": [137, 9, "OOMKilled", "", 14, 15, 1]}, "message": "back-off",
    "must_restart": true, "phase": {"Phase": "hooked"}, "post_started": true, "pull_backoff_ns": 16,
    "ready": true, "reason": "ErrImagePull", "retry_at_ns": 17, "run": 3, "started_ns": 18,
    "started_up": true, "stop_at_ns": 19, "user": {"tuple": [0, 0]}, "results": [["readiness", false, 2]]
  }}
}"""


def test_every_stored_field_is_read_and_written_under_its_released_key() -> None:
    machine, pod, ports = checkpoint.load(STORED, BackoffPlan())
    assert json.loads(checkpoint.dump(machine.state, pod, ports)) == json.loads(STORED)
