"""The views of trace files that `python -m actors` prints."""
