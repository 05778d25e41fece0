"""Serializes structured results of cached functions, such as rows and models.

`codec` decides how a result is stored and whether a stored one is still usable. `trees` defines the
stored format, and `forms` decomposes and rebuilds the objects of each class. `shapes` detects that
a class has changed, and `annotations` finds the classes in a function's return annotation.
"""
