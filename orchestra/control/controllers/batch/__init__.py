"""The controllers of Jobs and CronJobs, and the clean-up of finished Jobs and their pods.

The Job controller creates and deletes its pods with the same code as the controllers of ReplicaSets and other
workloads, which is in `controllers/workloads`.
"""
