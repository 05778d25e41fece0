"""The HTTP port: its endpoints for data and management, and the console."""
