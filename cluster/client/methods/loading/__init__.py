"""Implements `get_or_load`, on which `cached` is built. Start reading at `loads`."""
