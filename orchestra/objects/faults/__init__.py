"""Faults that chaos tests inject, and the traffic that probes measure meanwhile. See `faults_v1.proto`."""
