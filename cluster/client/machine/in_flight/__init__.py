"""Requests that wait for their answers: bundles, retries, refusals and deadlines."""
