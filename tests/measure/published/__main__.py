"""Runs the benchmarks of the manual, and generates its figures from the stored results."""

import argparse
import shutil
import sys

from tests.measure.markdown import print_head, print_row
from tests.measure.published.pages import updated_pages
from tests.measure.published.registry import BENCHMARKS, RELEASE
from tests.measure.published.running import BenchmarkFailed, run, stored

RELEASE_PROGRAMS = "redis-server", "redis-benchmark", "etcd", "haproxy", "sidekiq"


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


def release(options):
    if missing := [name for name in RELEASE_PROGRAMS if not shutil.which(name)]:
        return f"not on the path: {', '.join(missing)}"
    has_failed = run_all(options)
    render(options)
    return has_failed


def main():
    parser = argparse.ArgumentParser("python -m tests.measure.published", description=__doc__)
    add = parser.add_subparsers(required=True).add_parser
    add("list", help="show the benchmarks and their durations").set_defaults(action=list_all)
    add("render", help="update the manual and the README").set_defaults(action=render)
    running = add("run", help="run benchmarks and store their results")
    running.add_argument("names", nargs="+", choices=BENCHMARKS, metavar="NAME")
    running.set_defaults(action=run_all)
    releasing = add("release", help="run the benchmarks of a release, and then render")
    releasing.set_defaults(action=release, names=RELEASE)
    for each in (running, releasing):
        each.add_argument("--busy", action="store_true", help="record that other work is running")
    options = parser.parse_args()
    return options.action(options)


if __name__ == "__main__":
    sys.exit(main())
