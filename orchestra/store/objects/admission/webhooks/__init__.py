"""Calls mutating and validating admission webhooks.

Start with `dispatching.py`, which decides which webhooks are called and in what order. `hooks.py` lists the
configured webhooks, `calling.py` makes one call, and `reviews.py` encodes and decodes the AdmissionReview.
`advice.py` writes the messages that tell users what to do when a webhook is down.

Source: Kubernetes, "Dynamic Admission Control", and k8s.io/apiserver/pkg/admission/plugin/webhook.
"""
