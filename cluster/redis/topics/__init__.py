"""The control topics that read and export ordered databases, and the one that imports keys."""
