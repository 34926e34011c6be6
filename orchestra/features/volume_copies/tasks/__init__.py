"""The client's side of copying volumes: requests tasks, and follows them."""
