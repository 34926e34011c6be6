"""The methods of `orchestra.client.Client`, grouped by subject. Most modules have one base class of it."""
