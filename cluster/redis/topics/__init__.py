"""The control topics that read, export and import the keys of ordered databases."""
