"""The controllers of Jobs and CronJobs, and the clean-up of finished Jobs and their pods.

The Job controller creates and deletes its pods with the shared parts of `controllers/workloads`.
"""
