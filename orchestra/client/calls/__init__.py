"""The methods of `orchestra.client.Client`, grouped by subject. Each module has one base class of Client."""
