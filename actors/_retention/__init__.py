"""The records of decisions and of slow and failed calls, which outlast the ring in memory."""
