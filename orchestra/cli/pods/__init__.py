"""The code that the commands `logs`, `exec`, `attach` and `cp` share to work with a pod's containers."""
