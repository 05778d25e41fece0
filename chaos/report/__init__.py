"""The report of a run: one HTML page that shows what happened and what contradicts what.

`write(run, path)` creates a self-contained file: it loads no fonts, scripts or anything else. It
shows the verdict, the violations, a timeline of faults, members and operations, the messages around
the suspicious moments, and the counters.

Python chooses and shapes the data (`data.py`, `selection.py`, `summary.py`) and assembles the page
(`page.py`). The plain JavaScript beside it draws, and judges nothing.
"""
