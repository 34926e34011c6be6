"""Admission webhooks: `dispatching` decides which are called and in what order, and `calling` calls one.

Source: Kubernetes, "Dynamic Admission Control", and k8s.io/apiserver/pkg/admission/plugin/webhook.
"""
