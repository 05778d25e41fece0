"""The HTML report of a run.

`write(run, path)` in `page.py` creates one self-contained file that loads nothing else and embeds
the console's stylesheet. It shows the verdict, a timeline of faults, members and operations, the
violations and the messages around them, the causes of failed and slow calls, and the counters.

Python selects and prepares the data (`data.py` and the modules that it calls). The plain JavaScript
in this folder only renders it.
"""
