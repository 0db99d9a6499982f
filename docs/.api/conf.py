"""Sphinx's settings for the reference of the Python SDK."""

import sys
from pathlib import Path

from sphinx.util import logging

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "entity" / "sdk" / "python"))

project = "meshnode"
extensions = ["sphinx.ext.autodoc"]
default_role = "code"
smartquotes = False  # quoted text is usually a string literal
add_module_names = False
python_use_unqualified_type_names = True
toc_object_entries_show_parents = "hide"

autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
autodoc_default_options = {
    "members": True,
    "undoc-members": True,
    "inherited-members": "BaseException",
}

html_theme = "furo"
html_title = "meshnode for Python"
html_copy_source = False
html_show_copyright = False


def require_docstring(_app, what, name, _object, _options, lines):
    if what in ("class", "exception", "function", "method", "property") and not lines:
        logging.getLogger(__name__).warning("%s is public, so it needs a docstring", name)


def setup(app):
    app.connect("autodoc-process-docstring", require_docstring)
