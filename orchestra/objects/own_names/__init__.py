"""The names under `orchestra.dev/`: their list, and the check of an object's annotations and labels against it."""
