"""Stores the results of cached functions that are more than plain values, such as rows and models.

`codec` decides how a result is stored and whether a stored one may be used. `trees` has the stored
format, and `forms` takes the objects of each class apart and builds them again. `shapes` says when
a class has changed, and `annotations` finds the classes that a function is declared to return.
"""
