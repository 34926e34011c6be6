"""Calls mutating and validating admission webhooks.

Start with `dispatching.py`, which decides which webhooks of `hooks.py` are called and in what order.
`calling.py` makes one call, `reviews.py` encodes and decodes the AdmissionReview, and `advice.py` words the
help for users when a webhook is down.

Source: Kubernetes, "Dynamic Admission Control", and k8s.io/apiserver/pkg/admission/plugin/webhook.
"""
