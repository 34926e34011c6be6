"""Sends requests to Services during chaos tests, and counts which fail. See `faults_v1.proto`."""
