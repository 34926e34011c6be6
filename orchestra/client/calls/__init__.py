"""The methods of `orchestra.client.Client`, split by subject into mixins such as `pods.PodCalls`."""
