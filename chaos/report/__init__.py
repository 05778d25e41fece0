"""The report of a run: one HTML page that shows what happened and what contradicts what.

`write(run, path)` creates a self-contained file: it loads no fonts, scripts or anything else. It
looks like the console, whose stylesheet it includes. It shows the verdict, a timeline of faults,
members and operations, the violations, the causes of failed and slow calls, the messages around the
suspicious moments, and the counters.

Python chooses and shapes the data (`data.py` and the modules that it calls) and assembles the page
(`page.py`). The plain JavaScript beside it draws, and judges nothing.
"""
