"""The ServiceAccount tokens of pods: fetches them from a master, writes their files, and renews them."""
