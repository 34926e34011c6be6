"""The decisions of the Job and CronJob controllers, as pure functions that do no I/O and read no clock."""
