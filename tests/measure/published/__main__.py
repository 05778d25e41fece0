"""Runs the benchmarks of the manual, and generates its figures from the stored results."""

import argparse
import sys

from tests.measure.markdown import print_head, print_row
from tests.measure.published.pages import updated_pages
from tests.measure.published.registry import BENCHMARKS
from tests.measure.published.running import BenchmarkFailed, run, stored


def run_all(options):
    has_failed = False
    for name in options.names:
        sys.stderr.write(f"{name}: about {BENCHMARKS[name].minutes} min\n")
        try:
            run(name, BENCHMARKS[name], is_busy=options.busy)
        except (BenchmarkFailed, FileNotFoundError) as error:
            sys.stderr.write(f"{name}: {error}\n")
            has_failed = True
    return has_failed


def list_all(_options):
    print_head("benchmark", "minutes", "last measured on")
    for name, benchmark in BENCHMARKS.items():
        print_row(name, benchmark.minutes, stored(name)["version"])


def render(_options):
    for path, text in updated_pages().items():
        path.write_text(text, "utf-8")


def main():
    parser = argparse.ArgumentParser("python -m tests.measure.published", description=__doc__)
    add = parser.add_subparsers(required=True).add_parser
    add("list", help="show the benchmarks and their durations").set_defaults(action=list_all)
    add("render", help="update the manual and the README").set_defaults(action=render)
    running = add("run", help="run benchmarks and store their results")
    running.add_argument("names", nargs="+", choices=BENCHMARKS, metavar="NAME")
    running.add_argument("--busy", action="store_true", help="record that other work is running")
    running.set_defaults(action=run_all)
    options = parser.parse_args()
    return options.action(options)


if __name__ == "__main__":
    sys.exit(main())
