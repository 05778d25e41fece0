"""The methods of `Cache`, the same for all runtimes: get, set, add, lock, load and others."""
