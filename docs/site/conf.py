"""Settings of Sphinx for the manual. In the top folder, this builds it.

    sphinx-build -W -c docs/site . build/manual

Sphinx and not MkDocs, whose theme Material has reached its end of life: MyST reads links and
headings as GitHub does, so the same files serve both, and the search needs no server.
"""

import sys
from pathlib import Path

import cluster

sys.path.insert(0, str(Path(__file__).parent))

project = "HyperCache"
release = cluster.__version__
extensions = ["myst_parser", "navigation", "old_anchors"]

root_doc = "docs/README"
source_suffix = {".md": "markdown"}
include_patterns = ["*.md", "docs/**.md"]
exclude_patterns = [".*", "actors", "build", "chaos", "cluster", "dist", "tests"]  # not searched

myst_heading_anchors = 4
myst_enable_extensions = ["html_image"]
nitpick_ignore = [("myst", "../../security/advisories/new")]  # a page of the repository's host
highlight_language = "text"
smartquotes = False  # they would turn the beginning of a flag into a dash

html_theme = "furo"
html_title = project
html_extra_path = ["index.html"]
html_static_path = ["style.css"]
html_css_files = ["style.css"]
html_copy_source = False
html_show_search_summary = False  # excerpts need a server
html_show_copyright = False
html_show_sphinx = False
html_theme_options = {"top_of_page_buttons": []}
