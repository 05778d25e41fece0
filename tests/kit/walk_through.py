"""Plays a page of the manual, and compares the output that it shows with the real one.

* A `python` block whose first line is `# NAME.py` is saved as that file.
* In a `console` block, each line that begins with `$ ` is a command, and the lines below it are its
  output. A line `...` stands for any lines, and `...` within a line for any text.

Commands are `python -m MODULE ...`, and run in this process. Runs are simulated, so ids and times
change only with the code. Then `REWRITE_MANUAL=1 pytest ...` puts the new ones into the page.
`REWRITE_MANUAL=all` also replaces an output without `...` whose words have changed.
"""

import contextlib
import glob
import importlib
import io
import os
import re
import shlex
import sys
import textwrap

BLOCK = re.compile(r"^( *)```(python|console)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
STEP = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
ID = r"\b[0-9a-f]{12,16}\b"
FIGURE = rf"{ID}|\d+(?:\.\d+)?"


def output_of(command):
    """Run `python -m MODULE ...` as a shell would; return what it prints."""
    python, flag, module, *words = shlex.split(command, comments=True)
    assert (python.rpartition("/")[2], flag) == ("python", "-m"), command
    words = [name for word in words for name in sorted(glob.glob(word)) or [word]]  # noqa: PTH207
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed), contextlib.redirect_stderr(printed):
        importlib.import_module(f"{module}.__main__").main(words)
    return printed.getvalue()


def with_real_figures(shown, real):
    """Return the shown output with the real ids and numbers; None if anything else differs."""
    parts = re.split(rf"(^ *\.\.\.\n|\.\.\.|{FIGURE})", shown, flags=re.MULTILINE)
    for is_exact in (True, False):
        patterns = [_pattern(part, is_exact=is_exact) for part in parts]
        if found := re.fullmatch("".join(f"({each})" for each in patterns), real):
            pairs = zip(parts, found.groups(), strict=True)
            return "".join(part if "..." in part else new for part, new in pairs)
    return None


def _pattern(part, *, is_exact):
    if "..." in part:
        return r"(?:.*\n)*?" if part.endswith("\n") else ".*?"
    if is_exact:
        return re.escape(part)
    if re.fullmatch(ID, part):
        return ID
    return (
        r"\d++(?:\.\d++)?"
        if re.fullmatch(FIGURE, part)
        else re.sub(r"(\\ )+", " ++", re.escape(part))
    )


def check_walk_through(page, folder, *, start=""):
    """Play a page in an empty folder; fail if it shows other output than the real one.

    The part of the page before the text `start` is skipped.
    """
    text, ids, commands = page.read_text(), {}, []
    skipped = text[: text.index(start)]

    def play(step):
        command = re.sub(ID, lambda old: ids.get(old[0], old[0]), step[1])
        commands.append(command)
        real = output_of(command)
        new = with_real_figures(step[2], real)
        if new is None and os.environ.get("REWRITE_MANUAL") == "all" and "..." not in step[2]:
            new = real
        assert new is not None, f"{page}: `{command}` prints\n{real}"
        ids.update(zip(re.findall(ID, step[2]), re.findall(ID, new), strict=True))
        return f"$ {command}\n{new}"

    def renew(block):
        indent, language, body = block[1], block[2], textwrap.dedent(block[3])
        if language == "console":
            body = STEP.sub(play, body)
        elif name := re.match(r"# (\w+\.py)\n", body):
            (folder / name[1]).write_text(body)
            sys.modules.pop(name[1].removesuffix(".py"), None)  # as in a new process
        return textwrap.indent(f"```{language}\n{body}```", indent)

    with contextlib.chdir(folder):
        renewed = skipped + BLOCK.sub(renew, text.removeprefix(skipped))
    assert commands, f"{page} has no commands"
    if os.environ.get("REWRITE_MANUAL"):
        page.write_text(renewed)
    else:
        assert renewed == text, "ids or numbers have changed: run this with REWRITE_MANUAL=1"
