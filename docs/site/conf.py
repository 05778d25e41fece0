"""Sphinx settings for the manual. To build it, run this in the top folder.

    sphinx-build -W -c docs/site . build/manual

MyST reads links and headings as GitHub does, so the same files serve both, and Sphinx's search
needs no server. MkDocs was ruled out because its Material theme has reached its end of life.
"""

import sys
from pathlib import Path

import cluster

sys.path.insert(0, str(Path(__file__).parent))

project = "HyperCache"
release = cluster.__version__
extensions = ["myst_parser", "landing", "navigation"]

root_doc = "docs/README"
source_suffix = {".md": "markdown"}
include_patterns = ["*.md", "docs/**.md", "tests/README.md"]
exclude_patterns = [".*", "actors", "build", "chaos", "cluster", "dist"]  # not searched

myst_heading_anchors = 4
myst_enable_extensions = ["html_image"]
nitpick_ignore = [("myst", "../../security/advisories/new")]  # a page of the repository's host
highlight_language = "text"
smartquotes = False  # they would turn the beginning of a flag into a dash

html_theme = "furo"
html_title = project
templates_path = ["."]
html_additional_pages = {"index": "index.html"}
html_static_path = ["style.css", "../images/console.png"]
html_css_files = ["style.css"]
html_copy_source = False
html_show_search_summary = False  # excerpts need a server
html_show_copyright = False
html_show_sphinx = False
html_theme_options = {"top_of_page_buttons": []}
