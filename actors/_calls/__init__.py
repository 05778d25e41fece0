"""Calls in a trace: their records, their structure, and where their time went."""
