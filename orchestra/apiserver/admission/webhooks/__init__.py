"""Calls mutating and validating admission webhooks.

Start with `dispatching.py`, which decides which webhooks are called and in what order.

Source: Kubernetes, "Dynamic Admission Control", and k8s.io/apiserver/pkg/admission/plugin/webhook.
"""
