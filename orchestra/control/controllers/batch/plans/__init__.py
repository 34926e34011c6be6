"""The decisions of the Job and CronJob controllers, as pure functions that do no I/O and read no clock.

`jobs` plans a Job's next step with the help of `job_pods`, `job_counts` and `job_outcomes`. `cron_jobs`
decides which scheduled run is due.
"""
