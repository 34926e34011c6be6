"""Checks, bundles and photographs the dashboard's page, and drives it in Chromium."""
