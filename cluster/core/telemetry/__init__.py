"""A node's telemetry: metrics, spans, events and samples."""
