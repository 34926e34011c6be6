"""The decisions of the Job and CronJob controllers, as pure functions that use no store and no clock.

`jobs` plans a Job's next step with the help of `job_pods`, `job_counts` and `job_outcomes`. `cron_jobs`
decides which scheduled run is due.
"""
